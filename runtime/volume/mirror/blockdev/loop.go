package blockdev

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// ErrBusy means that an exported file is still attached to a loop device, or locked by a user.
var ErrBusy = errors.New("the device is in use")

// A Loop is a loop device. It is detached once it is closed and no longer mounted.
type Loop struct{ *os.File }

// Attach attaches a loop device to an exported file. The device holds a flock(2) on the file, so
// that the file system is never mounted twice.
func Attach(path string) (Loop, error) {
	file, err := os.OpenFile(path, os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		return Loop{}, err
	}
	defer file.Close()
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return Loop{}, ErrBusy
	} else if err != nil {
		return Loop{}, &fs.PathError{Op: "lock", Path: path, Err: err}
	}
	if _, err := file.Stat(); err != nil { // makes the kernel read the size
		return Loop{}, err
	}
	control, err := unix.Open("/dev/loop-control", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return Loop{}, fmt.Errorf("open /dev/loop-control: %w", err)
	}
	defer unix.Close(control)
	config := unix.LoopConfig{Fd: uint32(file.Fd()), Size: 512, Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO}}
	for range 100 { // another process may take the free device first
		number, err := unix.IoctlRetInt(control, unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return Loop{}, fmt.Errorf("find a free loop device: %w", err)
		}
		loop, err := os.OpenFile("/dev/loop"+strconv.Itoa(number), os.O_RDWR, 0)
		if errors.Is(err, unix.ENXIO) { // it is being detached
			continue
		}
		if err != nil {
			return Loop{}, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return Loop{loop}, nil
		}

		loop.Close()
		if !errors.Is(err, unix.EBUSY) {
			return Loop{}, fmt.Errorf("configure %s: %w", loop.Name(), err)
		}
	}
	return Loop{}, errors.New("no loop device is free")
}

// Supported returns an error that says what this host lacks for mirrored volumes.
func Supported() error {
	for _, driver := range [][2]string{{"fuse", "/dev/fuse"}, {"loop", "/dev/loop-control"}} {
		fd, err := unix.Open(driver[1], unix.O_RDWR|unix.O_CLOEXEC, 0) // loads the module
		if err != nil {
			return fmt.Errorf(`mirrored volumes need the kernel module %s: open %s: %w; run "modprobe %[1]s" on the node`, driver[0], driver[1], err)
		}
		unix.Close(fd)
	}
	_, err := findTool("mke2fs")
	return err
}

// Unmount detaches the mount at path, if there is one, and removes the mount point.
func Unmount(path string) error {
	if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return &fs.PathError{Op: "unmount", Path: path, Err: err}
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
