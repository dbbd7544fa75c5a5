package image

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// checksumVersion prefixes each checksum, so that the algorithm can change.
const checksumVersion = "1:"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksumDir returns a checksum of a directory tree. It covers names, file types, modes, owners,
// sizes, links, extended attributes and the CRC-32C of file contents. It detects data loss on disk
// but not tampering; only root can write to the directory.
func checksumDir(dir string) (string, error) {
	out := dirHasher{digest: sha256.New(), buf: make([]byte, 128<<10)}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return out.add(path, path[len(dir):])
	})
	if err != nil {
		return "", err
	}
	return checksumVersion + hex.EncodeToString(out.digest.Sum(nil)), nil
}

type dirHasher struct {
	digest hash.Hash
	buf    []byte
}

func (s *dirHasher) add(path, name string) error {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	kind := st.Mode & unix.S_IFMT
	size := st.Size
	links := st.Nlink
	if kind == unix.S_IFDIR {
		// These depend on the filesystem.
		size = 0
		links = 0
	}
	fmt.Fprintf(s.digest, "%q %o %d %d %d %d %d", name, st.Mode, st.Uid, st.Gid, size, links, st.Rdev)
	switch kind {
	case unix.S_IFLNK:
		target, err := os.Readlink(path)
		if err != nil {
			return err
		}
		fmt.Fprintf(s.digest, " %q", target)
	case unix.S_IFREG:
		sum, err := s.content(path)
		if err != nil {
			return err
		}
		fmt.Fprintf(s.digest, " %08x", sum)
	}
	if err := s.attributes(path); err != nil {
		return err
	}
	s.digest.Write([]byte{'\n'})
	return nil
}

func (s *dirHasher) content(path string) (uint32, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NOATIME, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	sum := uint32(0)
	for {
		n, err := f.Read(s.buf)
		sum = crc32.Update(sum, castagnoli, s.buf[:n])
		if err == io.EOF {
			return sum, nil
		}
		if err != nil {
			return 0, err
		}
	}
}

// attributes adds the sorted extended attributes, except those that the host's security modules may
// change.
func (s *dirHasher) attributes(path string) error {
	n, err := unix.Llistxattr(path, s.buf)
	if err == unix.ENOTSUP {
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "llistxattr", Path: path, Err: err}
	}
	if n == 0 {
		return nil
	}
	var names []string
	for name := range bytes.SplitSeq(bytes.TrimRight(s.buf[:n], "\x00"), []byte{0}) {
		if text := string(name); text != "security.selinux" && text != "security.evm" && text != "security.ima" {
			names = append(names, text)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		n, err := unix.Lgetxattr(path, name, s.buf)
		if err != nil {
			return &fs.PathError{Op: "lgetxattr", Path: path, Err: err}
		}
		fmt.Fprintf(s.digest, " %q=%x", name, s.buf[:n])
	}
	return nil
}
