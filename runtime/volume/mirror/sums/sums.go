// Package sums stores a checksum for each block of an image that is written in place, without a sync
// for each write. It also keeps the list of the blocks that did not match. DESIGN.md describes the
// rules and the formats.
package sums

import (
	"encoding/binary"
	"io"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// These sizes are part of the stored format and of the mirror protocol.
const (
	BlockSize       = mirrorstate.SumSize
	RegionSize      = 4 << 20
	BlocksPerRegion = RegionSize / BlockSize
)

// A Sum is the checksum of a block. Its lowest bit is always clear.
type Sum uint32

// These values are not the checksum of any block.
const (
	Unknown Sum = 0
	// Unreadable stands for the content of a block that the disk cannot read.
	Unreadable Sum = 2
	// Lost is expected of a block that is damaged, and whose correct content has no known checksum.
	Lost Sum = 4

	minSum Sum = 6
)

// Zeros is the checksum of a block of zeros.
var Zeros = Of(make([]byte, BlockSize))

// Of returns the checksum of a block.
func Of(block []byte) Sum { return max(Sum(xxh3.Hash(block))&^1, minSum) }

// IsContent reports whether s is the checksum of a block, and not one of the special values.
func (s Sum) IsContent() bool { return s >= minSum }

// A File holds pages, seals or replaced blocks. Its changes are durable after Sync.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Punch fills a range with zeros and frees its space.
	Punch(off, n int64) error
	Sync() error
	// Size returns the size of the file when it was opened.
	Size() int64
}

// A Page has the checksum of each block of a region.
type Page [BlocksPerRegion]Sum

const (
	sumSize  = 4
	pageSize = BlocksPerRegion * sumSize
	// checkBits is the length of a stored page's own checksum. A page fills a disk block, so these
	// bits are stored in the lowest bits of its first sums.
	checkBits = 64
)

func (p *Page) encode(region int) []byte {
	buf := make([]byte, 0, pageSize)
	for _, sum := range p {
		buf = binary.LittleEndian.AppendUint32(buf, uint32(sum&^1))
	}

	check := xxh3.HashSeed(buf, uint64(region))
	for i := range checkBits {
		buf[i*sumSize] |= byte(check >> i & 1)
	}
	return buf
}

// decode leaves p unchanged unless buf is an intact page of the region. It modifies buf.
func (p *Page) decode(buf *[pageSize]byte, region int) {
	var check uint64
	for i := range checkBits {
		check |= uint64(buf[i*sumSize]&1) << i
		buf[i*sumSize] &^= 1
	}
	if check != xxh3.HashSeed(buf[:], uint64(region)) {
		return
	}

	for i := range p {
		p[i] = Sum(binary.LittleEndian.Uint32(buf[i*sumSize:]))
	}
}
