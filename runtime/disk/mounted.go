package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// mounted is the Medium of a directory that may be a mount point.
type mounted struct{ dir string }

// Mounted returns the Medium for a directory on which a separate disk may be mounted, now or later.
// While nothing is mounted, the Medium reports no problems, because the disk of the parent
// directory is monitored separately. A full disk is not reported either, because it holds only user
// data and the agent can work without it.
func Mounted(dir string) Medium { return mounted{dir} }

func (m mounted) Touch() error {
	isMount, err := m.isMountPoint()
	if err != nil || !isMount {
		return err
	}
	if err := touch(filepath.Join(m.dir, touchFile)); !isNoSpace(err) {
		return err
	}
	return nil
}

// Probe only touches the disk, because the speed of this disk does not matter.
func (m mounted) Probe() error { return m.Touch() }

func (m mounted) isMountPoint() (bool, error) {
	var self, parent unix.Stat_t
	err := unix.Stat(m.dir, &self)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err := errors.Join(err, unix.Stat(filepath.Dir(m.dir), &parent)); err != nil {
		return false, fmt.Errorf("stat %s: %w", m.dir, err)
	}
	return self.Dev != parent.Dev, nil
}

// Space returns zeros, because statfs can hang on a network file system.
func (mounted) Space() (uint64, bool, error) { return 0, false, nil }
func (mounted) Reserve() (uint64, uint64)    { return 0, 0 }
func (mounted) CreateReserve() error         { return nil }
func (mounted) FreeReserve() error           { return nil }
