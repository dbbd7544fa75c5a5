package sparsetar

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"
)

// SumsFile is the entry of an archive that lists each Checksum.
const SumsFile = "SPARSESUMS"

// SumBlock is the unit of a Checksum. It is part of the archive format.
const SumBlock = 4 << 10

// A Checksum is the SHA-256 of "SPARSESUMS", the offset and content of each block that is not
// all zeros, and the file's size. Numbers are 64-bit big-endian, and the last block is padded. The
// sum depends only on the content, not on where a file system has put the holes.
type Checksum struct {
	hash   hash.Hash
	offset int64 // file offset of block
	block  [SumBlock]byte
}

// NewChecksum returns the Checksum of a file without data.
func NewChecksum() *Checksum {
	c := &Checksum{hash: sha256.New()}
	c.hash.Write([]byte(SumsFile))
	return c
}

// Add adds data, which must follow all earlier data.
func (c *Checksum) Add(offset int64, data []byte) {
	for len(data) > 0 {
		if start := offset - offset%SumBlock; start != c.offset {
			c.flush()
			c.offset = start
		}
		n := copy(c.block[offset-c.offset:], data)
		offset += int64(n)
		data = data[n:]
	}
}

func (c *Checksum) flush() {
	if c.block != [SumBlock]byte{} {
		c.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(c.offset)))
		c.hash.Write(c.block[:])
		clear(c.block[:])
	}
}

// Finish returns the sum for a file of the given size.
func (c *Checksum) Finish(size int64) [sha256.Size]byte {
	c.flush()
	c.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(size)))
	return [sha256.Size]byte(c.hash.Sum(nil))
}
