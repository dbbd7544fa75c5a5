package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// mountPointMode is that of folders which MountPoint makes. It tells them from one that was made
// for a subPath, which gives way to a file of its name.
const mountPointMode = 0o555

// MountPoint makes a place at name, in a volume of files, where source can be mounted. Containers
// have that volume read-only, so that the runtime cannot make it.
func MountPoint(volume, name, source string) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	root, err := unix.Open(volume, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return &fs.PathError{Op: "open volume", Path: volume, Err: err}
	}
	defer unix.Close(root)
	if info.IsDir() {
		err = makeBeneath(root, name, mountPointMode)
	} else if err = makeBeneath(root, path.Dir(name), mountPointMode); err == nil {
		err = touchBeneath(root, name)
	}
	if err != nil {
		return fmt.Errorf("make the mount point %q: %w", name, err)
	}
	return nil
}

// touchBeneath makes an empty file, unless something has its name.
func touchBeneath(root int, name string) error {
	in, err := openBeneath(root, path.Dir(name), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(in)
	if err := unix.Mknodat(in, path.Base(name), unix.S_IFREG|0o444, 0); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}
