package blockdev

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/loopdev"
)

// sectorSize is the logical block size of a loop device, and the unit of a file's block count.
const sectorSize = loopdev.SectorSize

// ErrBusy means that an exported file is still attached to a loop device, or locked by a user.
var ErrBusy = errors.New("the device is in use")

// A Loop is a loop device. It is detached once it is closed and no longer mounted.
type Loop struct{ *os.File }

// Attach attaches a loop device to an exported file. The device holds a flock(2) on the file, so
// that the file system is never mounted twice.
func Attach(path string) (Loop, error) {
	file, err := Lock(path)
	if err != nil {
		return Loop{}, err
	}
	defer file.Close()

	if _, err := file.Stat(); err != nil { // makes the kernel read the size
		return Loop{}, err
	}
	return attachFreeLoop(file)
}

// Lock opens an exported file, and keeps it from being attached until it is closed.
func Lock(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		return nil, err
	}

	err = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err == nil {
		return file, nil
	}

	file.Close()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, ErrBusy
	}
	return nil, &fs.PathError{Op: "lock", Path: path, Err: err}
}

// attachFreeLoop finds an unused loop device and attaches it to file.
func attachFreeLoop(file *os.File) (Loop, error) {
	device, err := loopdev.Attach(file, unix.LO_FLAGS_DIRECT_IO)
	return Loop{File: device}, err
}

// Supported returns an error that says what this host lacks for mirrored volumes.
func Supported() error {
	if err := checkModule("fuse", "/dev/fuse"); err != nil {
		return err
	}
	if err := checkModule("loop", loopdev.Control); err != nil {
		return err
	}

	_, err := findTool("mke2fs")
	return err
}

// checkModule opens the device of a kernel module, which also loads the module.
func checkModule(module, device string) error {
	fd, err := unix.Open(device, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf(
			`mirrored volumes need the kernel module %s: open %s: %w; run "modprobe %[1]s" on the node`,
			module, device, err)
	}

	unix.Close(fd)
	return nil
}

// Unmount detaches the mount at path, if there is one, and removes the mount point.
func Unmount(path string) error {
	err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	notMounted := errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT)
	if err != nil && !notMounted {
		return &fs.PathError{Op: "unmount", Path: path, Err: err}
	}

	err = os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
