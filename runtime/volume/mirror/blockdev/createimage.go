package blockdev

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// CreateImage is like EditImage, but first formats the file as [Loop.FormatThin] does. The file must
// consist of one hole. CreateImage is meant for large amounts of data, which it keeps out of the file's
// page cache.
func CreateImage(ctx context.Context, path string, fill func(Mount) error) error {
	loop, err := attachOrdinary(path)
	if err != nil {
		return err
	}

	err = loop.formatAndFill(ctx, fill)
	loop.Close()
	if err != nil {
		return err
	}
	return awaitDetached(ctx, path)
}

// attachOrdinary is like Attach, but also works on a file system without direct I/O.
func attachOrdinary(path string) (Loop, error) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return Loop{}, err
	}
	defer file.Close()

	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return Loop{}, &fs.PathError{Op: "lock", Path: path, Err: err}
	}
	return attachFreeLoop(file)
}

func (l Loop) formatAndFill(ctx context.Context, fill func(Mount) error) error {
	if err := l.formatThin(ctx, keepJournal); err != nil {
		return err
	}
	root, err := l.mountPathless(0, "noinit_itable")
	if err != nil {
		return err
	}

	mount := Mount(disk.PathAt(int(root.Fd()), ""))
	err = fill(mount)
	if err == nil {
		err = mount.Sync()
	}
	root.Close()
	if err != nil {
		return err
	}

	if err := l.awaitUnmounted(); err != nil {
		return err
	}
	return l.checkClean()
}

// checkClean returns an error if any write of the file system's metadata has failed since the device
// was opened. An unmount does not report that.
func (l Loop) checkClean() error {
	if err := l.Sync(); err != nil {
		return err
	}

	var incompat [4]byte
	if _, err := l.ReadAt(incompat[:], incompatFeaturesOffset); err != nil {
		return err
	}
	needsRecovery := binary.LittleEndian.Uint32(incompat[:])&featureNeedsRecovery != 0

	hasErrors, err := l.hasErrors()
	if hasErrors || needsRecovery {
		return errors.New("the file system was not unmounted cleanly")
	}
	return err
}
