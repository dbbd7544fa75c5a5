package archive

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// ForgetIfRead handles a file in dir that is damaged on the device, after the backup that fills c. If
// that backup has reused the content of an earlier one, it is unaffected, and reused is true.
// Otherwise the next backup reads the file again, instead of reusing the damage unnoticed.
func (c *Cache) ForgetIfRead(dir, path string) (reused bool, err error) {
	root, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(root)

	fd, err := disk.OpenBeneath(root, path, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return false, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return false, os.NewSyscallError("fstat", err)
	}

	for key, content := range c.files {
		if content.inode != st.Ino {
			continue
		}
		if !content.read {
			return true, nil
		}
		delete(c.files, key)
	}
	return false, nil
}
