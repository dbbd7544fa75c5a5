package process

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// maxUnreadable is the number of unreadable blocks after which a read gives up on the disk.
const maxUnreadable = 1024

// A verifiedSource is a snapshot that lists the damaged blocks that it has returned, like
// mirror.SnapshotReader.
type verifiedSource interface {
	blockdev.Source
	Damaged() []int64
}

// A sectorSkipper returns zeros for the blocks that neither the disk nor a mirror can read, and lists
// them as damaged. One bad sector would otherwise fail every backup of its volume.
type sectorSkipper struct {
	verifiedSource

	mu         sync.Mutex
	unreadable map[int64]bool // by offset
}

func skipBadSectors(source verifiedSource) *sectorSkipper {
	return &sectorSkipper{verifiedSource: source, unreadable: map[int64]bool{}}
}

// isBadSector reports whether err concerns the image. An error of an undo file ends the snapshot.
func isBadSector(err error) bool {
	return errors.Is(err, syscall.EIO) && !errors.Is(err, undo.ErrDamaged)
}

// ReadAt implements io.ReaderAt.
func (s *sectorSkipper) ReadAt(p []byte, off int64) (int, error) {
	n, err := s.verifiedSource.ReadAt(p, off)
	if !isBadSector(err) {
		return n, err
	}

	for done := 0; done < len(p); {
		at := off + int64(done)
		block := at - at%mirrorstate.SumSize
		part := p[done:min(len(p), int(block+mirrorstate.SumSize-off))]

		n, err := s.verifiedSource.ReadAt(part, at)
		if isBadSector(err) && s.noteUnreadable(block) {
			clear(part)
		} else if err != nil {
			return done + n, err
		}
		done += len(part)
	}
	return len(p), nil
}

// noteUnreadable adds a block. It returns false if there are too many.
func (s *sectorSkipper) noteUnreadable(off int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.unreadable[off] = true
	return len(s.unreadable) <= maxUnreadable
}

// Damaged returns the sorted offsets of the damaged and the unreadable blocks.
func (s *sectorSkipper) Damaged() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	offsets := slices.AppendSeq(s.verifiedSource.Damaged(), maps.Keys(s.unreadable))
	slices.Sort(offsets)
	return slices.Compact(offsets)
}
