package archive

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

type sum [sha256.Size]byte

// An entry is what an Index knows of one file.
type entry struct {
	kind byte // as tar has it
	// meta is a sum of all but the content: type, mode, owner, size, time, attributes, target.
	meta sum
	data sum // of a regular file
	// sparse is set if data is a sparseChecksum. It is not stored: sums of different kinds never
	// match, so a file whose kind changes is written again.
	sparse bool
}

// An Index is what a full archive holds, to find by it what has changed since.
type Index struct {
	ID      string // of the backup
	entries map[string]entry
}

// An indexLine is how an entry is written. Names are bytes: not all of them are text.
type indexLine struct {
	Name []byte `json:"n"`
	Kind byte   `json:"k"`
	Meta []byte `json:"m"`
	Data []byte `json:"d,omitempty"`
}

const indexFormat = 1

type indexHead struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
	Count  int    `json:"count"`
}

// Write writes an index, for ReadIndex.
func (x *Index) Write(w io.Writer) error {
	packed, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	out := json.NewEncoder(packed)
	err = out.Encode(indexHead{indexFormat, x.ID, len(x.entries)})
	for name, e := range x.entries {
		if err != nil {
			break
		}
		line := indexLine{Name: []byte(name), Kind: e.kind, Meta: e.meta[:]}
		if e.data != (sum{}) {
			line.Data = e.data[:]
		}
		err = out.Encode(line)
	}
	return errors.Join(err, packed.Close())
}

// ReadIndex reads what Write has written.
func ReadIndex(r io.Reader) (*Index, error) {
	packed, err := decompress(r)
	if err != nil {
		return nil, err
	}
	defer packed.Close()
	in := json.NewDecoder(bufio.NewReader(packed))
	var head indexHead
	if err := in.Decode(&head); err != nil {
		return nil, fmt.Errorf("read the index of a backup: %w", err)
	}
	if head.Format != indexFormat || head.ID == "" {
		return nil, errors.New("the index of a backup is of another build")
	}
	x := &Index{ID: head.ID, entries: map[string]entry{}}
	for range head.Count {
		var line indexLine
		if err := in.Decode(&line); err != nil {
			return nil, fmt.Errorf("read the index of a backup: %w", err)
		}
		e := entry{kind: line.Kind}
		if len(line.Meta) != len(e.meta) || len(line.Data) != 0 && len(line.Data) != len(e.data) {
			return nil, errors.New("the index of a backup is damaged")
		}
		copy(e.meta[:], line.Meta)
		copy(e.data[:], line.Data)
		x.entries[string(line.Name)] = e
	}
	return x, nil
}

// maxWindow bounds what a compressed file can make its reader keep in memory, in bytes.
const maxWindow = 128 << 20

func decompress(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
}
