// Package loopdev attaches loop devices to files.
package loopdev

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// Control is the device that allocates loop devices.
	Control = "/dev/loop-control"
	// SectorSize is the logical block size of a loop device.
	SectorSize = 512

	// maxAttempts limits the retries when another process takes a free device first.
	maxAttempts = 100
)

// Attach attaches an unused loop device to file, with the given LO_FLAGS. The device is detached
// once it is closed and no longer mounted.
//
// The device is writable, but the result is open only for reading. With bdev_allow_write_mounted=0,
// the kernel refuses to mount a device that is open for writing.
func Attach(file *os.File, flags uint32) (*os.File, error) { return attach("/dev", file, flags) }

func attach(devDir string, file *os.File, flags uint32) (*os.File, error) {
	control, err := unix.Open(Control, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", Control, err)
	}
	defer unix.Close(control)

	config := unix.LoopConfig{
		Fd:   uint32(file.Fd()),
		Size: SectorSize,
		Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR | flags},
	}
	for attempt := range maxAttempts {
		number, err := candidates.take(control)
		if err != nil {
			return nil, fmt.Errorf("find a free loop device: %w", err)
		}
		defer candidates.release(number) // only at the end, so that the next attempt takes another

		device, err := open(devDir, deviceName(number))
		if errors.Is(err, unix.ENXIO) || errors.Is(err, unix.EBUSY) { // being detached, or mounted meanwhile
			continue
		}
		if errors.Is(err, fs.ErrNotExist) && attempt < maxAttempts-1 { // another caller is still creating it
			continue
		}
		if err != nil {
			return nil, err
		}

		err = unix.IoctlLoopConfigure(int(device.Fd()), &config)
		if err == nil {
			reader, err := os.Open(device.Name())
			device.Close()
			return reader, err
		}

		device.Close()
		if !errors.Is(err, unix.EBUSY) {
			return nil, fmt.Errorf("configure %s: %w", device.Name(), err)
		}
	}
	return nil, errors.New("no loop device is free")
}

// open opens a block device, and creates its file if necessary. The /dev of a container has only
// the devices that existed when the container started.
func open(devDir, name string) (*os.File, error) {
	path := filepath.Join(devDir, name)
	device, err := os.OpenFile(path, os.O_RDWR, 0)
	if !errors.Is(err, fs.ErrNotExist) {
		return device, err
	}

	// The minor number differs from the device's number if the module has the parameter max_part.
	numbers, err := os.ReadFile(filepath.Join("/sys/block", name, "dev"))
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	var major, minor uint32
	if _, err := fmt.Sscanf(string(numbers), "%d:%d", &major, &minor); err != nil {
		return nil, fmt.Errorf("create %s: parse device number %q: %w", path, numbers, err)
	}

	err = unix.Mknod(path, unix.S_IFBLK|0o600, int(unix.Mkdev(major, minor)))
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}
