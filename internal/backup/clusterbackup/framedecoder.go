package clusterbackup

import (
	"fmt"
	"runtime"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// A frameDecoder decompresses and checks the frames of packs. It is safe for concurrent use.
type frameDecoder struct {
	zstd    *zstd.Decoder
	key     blocks.Key
	checked *checkedFrames
	// idle has the buffers that are not in use. Their number limits the concurrency.
	idle chan *frameBuffers
}

type frameBuffers struct{ stored, data []byte }

func (b *Backup) newFrameDecoder() (*frameDecoder, error) {
	workers := min(runtime.GOMAXPROCS(0), parallel)
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(4*maxFrameData), zstd.WithDecoderConcurrency(workers))
	if err != nil {
		return nil, err
	}

	d := &frameDecoder{zstd: decoder, checked: b.checked, idle: make(chan *frameBuffers, 2*workers)}
	copy(d.key[:], b.Contents.BlockKey)
	for range cap(d.idle) {
		d.idle <- new(frameBuffers)
	}
	return d, nil
}

// decode checks the blocks of the frame in buf.stored against their IDs, and fills its pieces.
func (d *frameDecoder) decode(f frame, buf *frameBuffers, pieces []piece) error {
	tag, checked := d.checked.lookUp(buf.stored, f.blocks)
	needsData := slices.ContainsFunc(pieces, func(p piece) bool { return !p.compressed })
	if needsData || !checked {
		if err := d.decompress(f, buf); err != nil {
			return err
		}
	}

	if !checked {
		if err := d.checkBlocks(f, buf.data); err != nil {
			return err
		}
		d.checked.add(tag)
	}

	for _, p := range pieces {
		if p.compressed {
			copy(p.to, buf.stored)
		} else {
			copy(p.to, buf.data[p.offset:])
		}
	}
	return nil
}

func (d *frameDecoder) decompress(f frame, buf *frameBuffers) (err error) {
	buf.data, err = d.zstd.DecodeAll(buf.stored, buf.data[:0])
	if err == nil && int64(len(buf.data)) != f.dataEnd-f.data {
		return errTable
	}
	return err
}

func (d *frameDecoder) checkBlocks(f frame, data []byte) error {
	hasher := d.key.NewHasher()
	for _, ref := range f.blocks {
		if hasher.Sum(data[:ref.Size]) != ref.ID {
			return fmt.Errorf("block %s does not match its checksum", ref.ID)
		}
		data = data[ref.Size:]
	}
	return nil
}
