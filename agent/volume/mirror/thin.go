package mirror

import (
	"fmt"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// tightPercent is the free space of a disk below which thin volumes are trimmed at once. By default,
// unused images are deleted from there on too, well before thin writes stop.
const tightPercent = 15

// errDiskFull is the problem of a conversion whose thin volume has no room.
var errDiskFull = fmt.Errorf("%w on the node's disk", volume.ErrNoSpace)

// noteDisk records whether the disk is nearly full. disk may be nil.
func (s *Supervisor) noteDisk(disk *skeinv1.DiskSpace) {
	tight := disk.GetFreeBytes() < disk.GetSizeBytes()/100*tightPercent

	s.mu.Lock()
	defer s.mu.Unlock()

	if tight && !s.diskTight {
		s.wake.Notify()
	}
	s.diskTight = tight
}

func (s *Supervisor) isDiskTight() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.diskTight
}

// checkRoom returns an error unless the thin copy of a volume can hold that many bytes of data. Without
// the check, a conversion that cannot succeed would first stop the node's other thin volumes.
func (s *Supervisor) checkRoom(id string, data int64) error {
	if s.cfg.DiskSpace == nil {
		return nil
	}
	size, free, err := s.cfg.DiskSpace()
	if err != nil {
		return err
	}

	// The image may have the data of an earlier attempt, which is deleted.
	allocated, err := mirror.Dir(s.copyDir(id)).Allocated()
	if err != nil {
		return err
	}

	kept := headroom.ForWrites(size)
	s.mu.Lock()
	if s.assigned[id].Room.Preview {
		kept = headroom.ForPreviews(size)
	}
	s.mu.Unlock()

	if room := max(free-kept+allocated, 0); data > room {
		return fmt.Errorf("%w: the data has %s, and %s are available", errDiskFull, bytesize.Binary(data), bytesize.Binary(room))
	}
	return nil
}

// warnUnlessReserving warns if the file system of the copies cannot set space aside. It checks once.
func (s *Supervisor) warnUnlessReserving() {
	if s.reserveChecked || s.cfg.CanReserve == nil {
		return
	}
	s.reserveChecked = true

	if ok, fsType := s.cfg.CanReserve(); !ok {
		s.cannotReserve = true
		s.log.Warn("the file system cannot reserve space for mirrored volumes", "type", fsType, "path", s.cfg.Images)
		s.cfg.Warn("CannotReserveSpace", "the file system of the mirrored volumes ("+fsType+") cannot reserve space, "+
			"so a copy fails if the disk fills up; keep the disk below 90%, or use ext4 or XFS")
	}
}
