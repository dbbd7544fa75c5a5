package clusterbackup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sort"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/blocks"
)

const (
	// age encrypts chunks of ageChunk bytes, and adds ageOverhead bytes to each.
	ageChunk    = 64 << 10
	ageOverhead = 16
	// maxGap is the number of unneeded bytes that are downloaded to save a request.
	maxGap = 256 << 10
)

// A packReader reads ranges of one pack.
type packReader struct {
	id      string // of the backup
	file    *rangeReader
	plain   io.ReaderAt
	payload int64 // the offset of the first chunk in the file
	frames  []frame

	// The frame that was read last, still compressed. The next read often starts in it.
	last      int
	lastFrame []byte
}

func (b *Backup) openPack(ctx context.Context, p packUse) (*packReader, error) {
	r := &packReader{id: b.Record.ID, last: -1}
	r.file = &rangeReader{ctx: ctx, store: b.store, path: packPath(b.Record.Packs.Set, p.name+packSuffix), size: p.size}
	defer r.file.release()
	plain, size, err := age.DecryptReaderAt(r.file, p.size, b.key...)
	if err != nil {
		return nil, r.explain(err)
	}
	r.plain = plain
	r.payload = p.size - size - (size+ageChunk-1)/ageChunk*ageOverhead
	trailer, err := r.readAt(nil, size-4, size)
	if err != nil {
		return nil, err
	}
	r.expect(size)
	table, err := r.readAt(nil, size-4-int64(binary.BigEndian.Uint32(trailer)), size-4)
	if err != nil {
		return nil, err
	}
	if r.frames, err = parseTable(table); err != nil {
		return nil, r.explain(err)
	}
	return r, nil
}

// explain returns the store's error if there was one, and otherwise reports err as damage.
func (r *packReader) explain(err error) error {
	switch failure := r.file.err; {
	case errors.Is(failure, fs.ErrNotExist):
		return damaged(r.id, "%s is missing", r.file.path)
	case failure != nil:
		return fmt.Errorf("read %s: %w", r.file.path, failure)
	}
	return damaged(r.id, "%s: %v", r.file.path, err)
}

// expect announces that the decrypted pack is about to be read up to end.
func (r *packReader) expect(end int64) {
	r.file.expected = r.payload + (end+ageChunk-1)/ageChunk*(ageChunk+ageOverhead)
}

// readAt reads a range of the decrypted pack, reusing buf.
func (r *packReader) readAt(buf []byte, start, end int64) ([]byte, error) {
	if start < 0 {
		return nil, r.explain(errTable)
	}
	buf = append(buf[:0], make([]byte, end-start)...)
	if n, err := r.plain.ReadAt(buf, start); n < len(buf) {
		return nil, r.explain(err)
	}
	return buf, nil
}

// frameAt returns the number of the frame that contains an offset of the decompressed pack.
func (r *packReader) frameAt(offset int64) int {
	return sort.Search(len(r.frames), func(i int) bool { return r.frames[i].dataEnd > offset })
}

// A piece is the destination of data from one frame.
type piece struct {
	frame, offset int
	to            []byte
}

// fill copies the pieces, which are sorted by frame. It reads each frame once, and nearby frames in
// one request.
func (r *packReader) fill(pieces []piece, decoder *zstd.Decoder, key *blocks.Key) (err error) {
	defer r.file.release()
	var data []byte
	requested := 0 // the number of pieces that the current request covers
	for i, p := range pieces {
		if i == requested {
			for requested++; requested < len(pieces); requested++ {
				if r.frames[pieces[requested].frame].stored-r.frames[pieces[requested-1].frame].storedEnd > maxGap {
					break
				}
			}
			r.expect(r.frames[pieces[requested-1].frame].storedEnd)
		}
		if i == 0 || p.frame != pieces[i-1].frame {
			if data, err = r.readFrame(data[:0], p.frame, decoder, key); err != nil {
				return err
			}
		}
		copy(p.to, data[p.offset:])
	}
	return nil
}

// readFrame appends the blocks of a frame to data, and checks each against its ID.
func (r *packReader) readFrame(data []byte, number int, decoder *zstd.Decoder, key *blocks.Key) (_ []byte, err error) {
	f := r.frames[number]
	if r.last != number {
		r.last = -1
		if r.lastFrame, err = r.readAt(r.lastFrame, f.stored, f.storedEnd); err != nil {
			return nil, err
		}
		r.last = number
	}
	if data, err = decoder.DecodeAll(r.lastFrame, data); err != nil {
		return nil, r.explain(err)
	}
	if int64(len(data)) != f.dataEnd-f.data {
		return nil, r.explain(errTable)
	}
	rest := data
	for _, ref := range f.blocks {
		if key.Sum(rest[:ref.Size]) != ref.ID {
			return nil, r.explain(fmt.Errorf("block %s does not match its checksum", ref.ID))
		}
		rest = rest[ref.Size:]
	}
	return data, nil
}

// A rangeReader is an io.ReaderAt for a stored file. It serves ascending reads up to the offset
// expected from one request. It is not safe for concurrent use.
type rangeReader struct {
	ctx      context.Context // io.ReaderAt has no parameter for it
	store    Store
	path     string
	size     int64
	expected int64
	err      error // a failure of the store

	body     io.ReadCloser
	pos, end int64 // the unread range of body
}

func (r *rangeReader) ReadAt(b []byte, offset int64) (n int, err error) {
	r.err = r.ctx.Err()
	if r.err != nil {
		return 0, r.err
	}
	if end := offset + int64(len(b)); r.body == nil || offset < r.pos || end > r.end {
		r.release()
		r.pos = offset
		r.end = min(max(end, r.expected), r.size)
		r.body, r.err = r.store.OpenRange(r.ctx, r.path, r.pos, r.end-r.pos)
		if r.err != nil {
			r.body = nil
			return 0, r.err
		}
	}
	if _, err = io.CopyN(io.Discard, r.body, offset-r.pos); err == nil {
		n, err = io.ReadFull(r.body, b)
	}
	r.pos = offset + int64(n)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF { //nolint:errorlint // the store wraps its failures; these mean a short file
		r.err = err
	}
	return n, err
}

// release ends the current request.
func (r *rangeReader) release() {
	if r.body != nil {
		_ = r.body.Close()
		r.body = nil
	}
}
