package openapi

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
)

// A document is an immutable response.
type document struct {
	contentType string
	hash        string
	blocks      []block
	trailer     []byte // of the gzip format
}

// A block is a part of a DEFLATE stream that ends at a byte boundary and refers to no other part.
// Blocks can therefore be joined in any order. Whole gzip files could be too, but some clients read
// only the first.
type block []byte

var (
	gzipHeader = []byte{0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff} // RFC 1952, without optional fields
	finalBlock = block{1, 0, 0, 0xff, 0xff}                    // RFC 1951: stored, last and empty
)

// A compressor creates blocks. The zero value is ready to use.
type compressor struct{ w *flate.Writer }

func (c *compressor) compress(data []byte) block {
	if len(data) == 0 {
		return nil
	}
	var buf bytes.Buffer
	if c.w == nil {
		c.w, _ = flate.NewWriter(nil, flate.DefaultCompression) // the level is valid
	}
	c.w.Reset(&buf)
	_, _ = c.w.Write(data) // writing to memory cannot fail
	_ = c.w.Flush()        // as above
	return bytes.Clone(buf.Bytes())
}

// join returns the document whose body is the content of blocks.
func join(contentType string, blocks ...block) (*document, error) {
	d := &document{contentType: contentType, blocks: append(blocks, finalBlock)}
	hash := sha256.New()
	checksum := crc32.NewIEEE()
	size, err := io.Copy(io.MultiWriter(hash, checksum), d.plain())
	if err != nil {
		return nil, err
	}
	d.hash = fmt.Sprintf("%X", hash.Sum(nil))
	d.trailer = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, checksum.Sum32()), uint32(size))
	return d, nil
}

func packJSON(body []byte) (*document, error) { return join(typeJSON, new(compressor).compress(body)) }

func (d *document) deflated() io.Reader {
	readers := make([]io.Reader, len(d.blocks))
	for i, b := range d.blocks {
		readers[i] = bytes.NewReader(b)
	}
	return io.MultiReader(readers...)
}

func (d *document) plain() io.Reader { return flate.NewReader(d.deflated()) }

func (d *document) gzipped() io.Reader {
	return io.MultiReader(bytes.NewReader(gzipHeader), d.deflated(), bytes.NewReader(d.trailer))
}
