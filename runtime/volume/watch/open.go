package watch

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// OpenInodes returns the inode numbers of the files that any process has open for writing, or has mapped
// as shared memory. They are from all file systems, because not all report the same device everywhere.
func OpenInodes() (map[uint64]bool, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}

	inodes := map[uint64]bool{}
	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err != nil {
			continue
		}

		// In this order, a file that is mapped and then closed meanwhile is found.
		dir := "/proc/" + entry.Name()
		err := addDescriptors(inodes, dir)
		if err == nil {
			err = addMappings(inodes, dir)
		}
		hasExited := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH)
		isOutside := errors.Is(err, fs.ErrPermission) // it has more privileges than any container
		if err != nil && !hasExited && !isOutside {
			return nil, err
		}
	}
	return inodes, nil
}

func addDescriptors(inodes map[uint64]bool, process string) error {
	entries, err := os.ReadDir(process + "/fd")
	if err != nil {
		return err
	}

	for _, entry := range entries {
		link := process + "/fd/" + entry.Name()
		info, err := os.Lstat(link)
		if err != nil || info.Mode()&0o200 == 0 { // it was closed, or is read-only
			continue
		}

		var st unix.Statx_t
		err = unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE|unix.STATX_INO, &st)
		if err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG {
			inodes[st.Ino] = true
		}
	}
	return nil
}

func addMappings(inodes map[uint64]bool, process string) error {
	text, err := os.ReadFile(process + "/maps")
	if err != nil {
		return err
	}

	for line := range bytes.Lines(text) {
		fields := bytes.SplitN(line, []byte{' '}, 6) // address, permissions, offset, device, inode, path
		if len(fields) < 6 || !bytes.HasSuffix(fields[1], []byte{'s'}) {
			continue
		}
		if inode, err := strconv.ParseUint(string(fields[4]), 10, 64); err == nil {
			inodes[inode] = true
		}
	}
	return nil
}
