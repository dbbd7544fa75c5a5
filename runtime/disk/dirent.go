package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

const direntBufferSize = 8 << 10

// A dirent is an entry of a directory. Unlike an os.DirEntry, it has the inode number.
type dirent struct {
	name    string
	inode   uint64
	regular bool // false if the file system does not report the type
}

// readDirents returns the entries of an open directory, sorted by name. It overwrites buf.
func readDirents(fd int, buf []byte) ([]dirent, error) {
	var dirents []dirent
	for {
		n, err := unix.Getdents(fd, buf)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, os.NewSyscallError("getdents", err)
		}
		if n == 0 {
			break
		}
		dirents = appendDirents(dirents, buf[:n])
	}

	slices.SortFunc(dirents, func(a, b dirent) int { return strings.Compare(a.name, b.name) })
	return dirents, nil
}

// appendDirents parses the result of getdents64(2).
func appendDirents(dirents []dirent, records []byte) []dirent {
	const (
		inodeOffset  = unsafe.Offsetof(unix.Dirent{}.Ino)
		lengthOffset = unsafe.Offsetof(unix.Dirent{}.Reclen)
		typeOffset   = unsafe.Offsetof(unix.Dirent{}.Type)
		nameOffset   = unsafe.Offsetof(unix.Dirent{}.Name)
	)

	for len(records) > 0 {
		record := records[:binary.NativeEndian.Uint16(records[lengthOffset:])]
		records = records[len(record):]

		name, _, _ := bytes.Cut(record[nameOffset:], []byte{0})
		if string(name) == "." || string(name) == ".." {
			continue
		}
		dirents = append(dirents, dirent{
			name:    string(name),
			inode:   binary.NativeEndian.Uint64(record[inodeOffset:]),
			regular: record[typeOffset] == unix.DT_REG,
		})
	}
	return dirents
}
