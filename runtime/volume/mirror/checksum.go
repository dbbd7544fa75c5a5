package mirror

import (
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

const (
	// blockSize is the unit in which copies are compared. It is part of the protocol.
	blockSize = mirrorstate.BlockSize
	// chunkSize is the largest write in a stream.
	chunkSize = 256 << 10

	blocksPerRegion = regionSize / blockSize
	blocksPerChunk  = chunkSize / blockSize
	// sumsPerBlock is the number of stored sums for one block of a comparison.
	sumsPerBlock = blockSize / sums.BlockSize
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

// A survey describes one copy's content of a region. It is the data of an opSums.
type survey struct {
	Blocks regionSums
	// Found has the sums of the content, and Stored those that it should have. Both are all Unknown for
	// a mirror process without stored sums.
	Found, Stored sums.Page
}

// damage returns the blocks of the survey that contradict their stored sums.
func (v *survey) damage(region int) []sums.Block {
	return findDamage(regionStart(region), v.Stored[:], v.Found[:])
}

// blockStart rounds an offset down to the start of its block.
func blockStart(off int64) int64 { return off / blockSize * blockSize }

// blockIndex returns the position of an offset's block in its region.
func blockIndex(off int64) int { return int(off % regionSize / blockSize) }

// sumIndex is like blockIndex for the block of a stored sum.
func sumIndex(off int64) int { return int(off % regionSize / sums.BlockSize) }

func checksum(block []byte) uint64 {
	if isZero(block) {
		return sumOfZeros
	}
	return xxh3.Hash(block) | 1
}

// survey reads and verifies a region, within a volume of the given size. The copy has reported any
// damage in the result. Unless fromDisk is true, the data may come from the page cache.
func (img *image) survey(region int, size int64, fromDisk bool) (*survey, error) {
	start := regionStart(region)
	end := min(start+regionSize, size)
	if fromDisk {
		img.file.DropCache(start, regionSize)
	}

	v := new(survey)
	if err := img.hashRegion(v, start, end); err != nil {
		return nil, err
	}
	v.Stored = *img.sums.Page(region)

	listed := img.damage.Load().In(start, sumStart(end))
	blocks, err := img.lockAndConfirm(offsetsOf(slices.Concat(v.damage(region), listed)))
	for _, b := range blocks {
		v.Stored[sumIndex(b.Offset)] = b.Want
		v.Found[sumIndex(b.Offset)] = b.Found
	}
	return v, err
}

// hashRegion sets Blocks and Found. It does not read holes.
func (img *image) hashRegion(v *survey, start, end int64) error {
	buf := chunkPool.Get().(*[chunkSize]byte)
	defer chunkPool.Put(buf)

	for i := range (end - start) / sums.BlockSize {
		v.Found[i] = sums.Zeros
	}

	nextData := func(off int64) int64 { return blockStart(img.data.NextData(off)) }
	for off := nextData(start); off < end; off = nextData(off + chunkSize) {
		chunk := buf[:min(chunkSize, end-off)]
		if err := img.readBlocks(chunk, off, v.Found[sumIndex(off):]); err != nil {
			return err
		}

		for i := 0; i < len(chunk); i += blockSize {
			index := blockIndex(off + int64(i))
			v.Blocks[index] = checksum(chunk[i:min(i+blockSize, len(chunk))])
			if slices.Contains(v.Found[index*sumsPerBlock:][:sumsPerBlock], sums.Unreadable) {
				v.Blocks[index] = sumUnreadable
			}
		}
	}
	return nil
}
