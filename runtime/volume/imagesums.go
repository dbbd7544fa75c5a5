package volume

import (
	"context"
	"math"
	"os"
	"sort"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/ext4"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// imageSums stores the checksums of an image while a replication.Copy writes to its file system, so that
// the last pass need not read the whole image. ext4 never moves the data of a file, so a block keeps its sum
// until the Copy changes that part of the file. All other blocks are read each time.
type imageSums struct {
	staged  mirror.StagedSums
	current []uint64                 // a bit for each block with a valid sum
	extents map[string][]ext4.Extent // of the files, when their sums were stored
	written map[string]bool          // the files that have got data since
}

// changed implements replication.Copy.Changed.
func (s *imageSums) changed(path string, from, to int64) {
	extents := s.extents[path]
	first := sort.Search(len(extents), func(i int) bool { return extents[i].Logical+extents[i].Length > uint64(from) })
	for _, e := range extents[first:] {
		if e.Logical >= uint64(to) {
			break
		}
		start := max(e.Logical, uint64(from)) - e.Logical
		end := min(e.Logical+e.Length, uint64(to)) - e.Logical
		s.mark(e.Physical+start, e.Physical+end, false)
	}

	switch {
	case to != math.MaxInt64:
		s.written[path] = true
	case from == 0:
		delete(s.extents, path)
		delete(s.written, path)
	}
}

// mark sets the bits of all blocks that a range of the image touches.
func (s *imageSums) mark(start, end uint64, isCurrent bool) {
	for block := start / ext4.BlockSize; block*ext4.BlockSize < end; block++ {
		for uint64(len(s.current)) <= block/64 {
			s.current = append(s.current, 0)
		}
		if isCurrent {
			s.current[block/64] |= 1 << (block % 64)
		} else {
			s.current[block/64] &^= 1 << (block % 64)
		}
	}
}

func (s *imageSums) store(ctx context.Context) error {
	return s.staged.Store(ctx, func(off int64) bool {
		block := off / ext4.BlockSize
		return block/64 < int64(len(s.current)) && s.current[block/64]&(1<<(block%64)) != 0
	})
}

// storeAhead is like store between two passes. dir is the synced destination of the Copy.
func (s *imageSums) storeAhead(ctx context.Context, dir string) error {
	if err := s.store(ctx); err != nil {
		return err
	}
	root, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	for path := range s.written {
		s.extents[path] = extentsOf(root, path)
		for _, e := range s.extents[path] {
			s.mark(e.Physical, e.Physical+e.Length, true)
		}
	}
	clear(s.written)
	return nil
}

// extentsOf returns nil after an error. The file's blocks are then read again.
func extentsOf(root *os.File, path string) []ext4.Extent {
	fd, err := disk.OpenBeneath(int(root.Fd()), path, unix.O_RDONLY|unix.O_NOATIME)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil {
		return nil
	}
	return archive.WrittenExtents(fd, st.Size)
}
