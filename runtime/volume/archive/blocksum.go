package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"slices"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// A file with a blockChecksum has this PAX comment, followed by the size of its blocks.
const blockComment = "checksum in " + blockSumsFile + ", block size "

// commentBlockSize returns the block size in a PAX comment, or 0 if it has none.
func commentBlockSize(comment string) int {
	text, ok := strings.CutPrefix(comment, blockComment)
	size, err := strconv.Atoi(text)
	if !ok || err != nil || size < sparsetar.SumBlock || size > blocks.MaxSize {
		return 0
	}
	return size
}

// A blockDigest is the SHA-256 of "BLOCKSUMS", the offset and XXH3-128 of each block that is not all
// zeros, and the file's size. Numbers are big-endian. Unlike the SHA-256 of a file, it can be computed
// when only the changed blocks have been read again.
type blockDigest struct{ hash hash.Hash }

func newBlockDigest() blockDigest {
	d := blockDigest{sha256.New()}
	d.hash.Write([]byte(blockSumsFile))
	return d
}

func (d blockDigest) add(offset int64, block [16]byte) {
	d.hash.Write(append(binary.BigEndian.AppendUint64(nil, uint64(offset)), block[:]...))
}

func (d blockDigest) finish(size int64) sum {
	d.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(size)))
	return sum(d.hash.Sum(nil))
}

// blockChecksum computes a blockDigest from the data of a file.
type blockChecksum struct {
	digest blockDigest
	offset int64 // file offset of block
	block  []byte
	used   bool // data has been copied to block since the last flush
}

func (c *blockChecksum) add(offset int64, data []byte) error {
	for len(data) > 0 {
		if start := offset - offset%int64(len(c.block)); start != c.offset {
			c.flush(c.block)
			c.offset = start
		}

		n := len(c.block)
		if offset == c.offset && len(data) >= n {
			c.addBlock(data[:n])
		} else {
			n = copy(c.block[offset-c.offset:], data)
			c.used = true
		}
		offset += int64(n)
		data = data[n:]
	}
	return nil
}

func (c *blockChecksum) flush(block []byte) {
	if c.used {
		c.addBlock(block)
		clear(block)
		c.used = false
	}
}

func (c *blockChecksum) addBlock(block []byte) {
	if slices.ContainsFunc(block, func(b byte) bool { return b != 0 }) {
		c.digest.add(c.offset, xxh3.Hash128(block).Bytes())
	}
}

func (c *blockChecksum) finish(size int64) (sum, error) {
	c.flush(c.block[:min(size-c.offset, int64(len(c.block)))])
	return c.digest.finish(size), nil
}
