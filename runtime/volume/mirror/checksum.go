package mirror

import (
	"errors"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/mirrorstate"
)

const (
	// blockSize is the unit in which copies are compared. It is part of the protocol.
	blockSize = mirrorstate.BlockSize
	// chunkSize is the largest write in a stream.
	chunkSize = 256 << 10

	blocksPerRegion = regionSize / blockSize
	blocksPerChunk  = chunkSize / blockSize
)

// These checksums have a special meaning. The checksums of all other blocks are odd.
const (
	sumOfZeros    = 0
	sumUnreadable = 2
)

var (
	chunkPool = sync.Pool{New: func() any { return new([chunkSize]byte) }}
	zeros     [blockSize]byte
)

// regionSums holds the checksum of each block of a region.
type regionSums [blocksPerRegion]uint64

// blockStart rounds an offset down to the start of its block.
func blockStart(off int64) int64 { return off / blockSize * blockSize }

func checksum(block []byte) uint64 {
	if isZero(block) {
		return sumOfZeros
	}
	return xxh3.Hash(block) | 1
}

// sums returns the checksums of a region's blocks, within a volume of the given size. If it returns
// an error, the sums of the blocks that could not be read are sumUnreadable.
func (img *image) sums(region int, size int64) (*regionSums, error) {
	sums := new(regionSums) // blocks that are skipped keep sumOfZeros
	buf := chunkPool.Get().(*[chunkSize]byte)
	defer chunkPool.Put(buf)

	start := regionStart(region)
	end := min(start+regionSize, size)
	nextData := func(off int64) int64 { return blockStart(img.data.NextData(off)) }

	var readErrs error
	for off := nextData(start); off < end; off = nextData(off + chunkSize) {
		chunk := buf[:min(chunkSize, end-off)]
		_, err := img.data.ReadAt(chunk, off)
		readErrs = errors.Join(readErrs, err)

		for i := 0; i < len(chunk); i += blockSize {
			block := chunk[i:min(i+blockSize, len(chunk))]
			index := (int(off-start) + i) / blockSize
			if err != nil {
				sums[index] = sumUnreadable
			} else {
				sums[index] = checksum(block)
			}
		}
	}
	return sums, readErrs
}
