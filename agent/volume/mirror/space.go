package mirror

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// measureDisk returns the state of the disk for the leader's ledger, or nil if it cannot be
// measured. The images come first: one that is allocated in between then counts twice until the
// next report, instead of not at all.
func (s *Supervisor) measureDisk() *skeinv1.DiskSpace {
	if s.cfg.DiskSpace == nil || s.cfg.DiskPresent() != nil {
		return nil
	}
	entries, err := os.ReadDir(s.cfg.Images)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil // scan reports the error
	}

	images := map[string]int64{}
	for _, entry := range entries {
		id := entry.Name()
		if strings.HasPrefix(id, ".") {
			continue // a retired copy reserves nothing
		}
		if bytes, err := mirror.Dir(s.copyDir(id)).Allocated(); err == nil {
			images[id] = bytes
		}
	}

	size, free, err := s.cfg.DiskSpace()
	if err != nil {
		return nil
	}
	return &skeinv1.DiskSpace{SizeBytes: size, FreeBytes: free, ImageBytes: images}
}

// releaseReservation makes a copy that no process runs keep only its data. A failure costs only
// disk space.
func (s *Supervisor) releaseReservation(dir string) {
	if err := mirror.Dir(dir).ReleaseReservation(); err != nil {
		s.log.Warn("cannot release the space that a retired copy has reserved", "path", dir, "err", err)
	}
}
