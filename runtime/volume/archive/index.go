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

// entry is the Index record for one file.
type entry struct {
	kind byte // tar type flag
	// meta is a hash of the metadata: type, mode, owner, size, time, attributes and link target.
	meta sum
	data sum // checksum of a regular file's content
	// sparse is set if data is a sparseChecksum. The flag is not stored. A sparse and a plain
	// checksum never match, so a file whose kind of checksum changes is simply written again.
	sparse bool
}

// Index lists the contents of a full archive. It is used to find the changes since that archive.
type Index struct {
	ID      string // backup ID
	entries map[string]entry
}

// indexLine is the stored form of an entry. Names are bytes because they need not be valid UTF-8.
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

// Write writes the index in the format that ReadIndex reads.
func (x *Index) Write(w io.Writer) error {
	zstream, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	out := json.NewEncoder(zstream)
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
	return errors.Join(err, zstream.Close())
}

// ReadIndex reads an index written by Index.Write.
func ReadIndex(r io.Reader) (*Index, error) {
	zstream, err := decompress(r)
	if err != nil {
		return nil, err
	}
	defer zstream.Close()
	in := json.NewDecoder(bufio.NewReader(zstream))
	var head indexHead
	if err := in.Decode(&head); err != nil {
		return nil, fmt.Errorf("read backup index: %w", err)
	}
	if head.Format != indexFormat || head.ID == "" {
		return nil, errors.New("backup index has an unsupported format")
	}
	x := &Index{ID: head.ID, entries: map[string]entry{}}
	for range head.Count {
		var line indexLine
		if err := in.Decode(&line); err != nil {
			return nil, fmt.Errorf("read backup index: %w", err)
		}
		e := entry{kind: line.Kind}
		if len(line.Meta) != len(e.meta) || len(line.Data) != 0 && len(line.Data) != len(e.data) {
			return nil, errors.New("backup index is corrupt")
		}
		copy(e.meta[:], line.Meta)
		copy(e.data[:], line.Data)
		x.entries[string(line.Name)] = e
	}
	return x, nil
}

// maxWindow limits the memory that a compressed file can make its reader allocate, in bytes.
const maxWindow = 128 << 20

func decompress(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
}
