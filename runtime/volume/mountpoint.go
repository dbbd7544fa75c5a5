package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// mountPointMode is the mode of directories created by MountPoint. The mode tells tidyFiles to keep
// them. In contrast, a directory created for a subPath is replaced when the volume gets a file of
// the same name.
const mountPointMode = 0o555

// MountPoint creates a mount point for source at name within a file volume. The container runtime
// cannot create the mount point, because containers mount file volumes read-only.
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
		return fmt.Errorf("create mount point %q: %w", name, err)
	}
	return nil
}

// touchBeneath creates an empty file unless the name already exists.
func touchBeneath(root int, name string) error {
	parent, err := openBeneath(root, path.Dir(name), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(parent)
	if err := unix.Mknodat(parent, path.Base(name), unix.S_IFREG|0o444, 0); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}
