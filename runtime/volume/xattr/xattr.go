// Package xattr reads and writes the extended attributes of files in volumes. It distinguishes an
// attribute that a file system cannot store from a full disk. No function follows a symlink in
// the last element of a path.
package xattr

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// FSGroup is set on the root of a volume. Its value is the last fsGroup that was applied to the
// files, or "0". Containers cannot see the trusted namespace.
const FSGroup = "trusted.skein.fsgroup"

// Attr is one extended attribute. Both fields are arbitrary bytes.
type Attr struct{ Name, Value string }

// List returns the attributes of a file, sorted by name. They include ACLs and capabilities.
func List(path string) ([]Attr, error) {
	list, err := read(func(b []byte) (int, error) { return unix.Llistxattr(path, b) })
	return withValues(list, err, func(name string) (string, error) { return Get(path, name) })
}

// ListOpen is like List for an open file. It is faster, because it resolves no path.
func ListOpen(fd int) ([]Attr, error) {
	list, err := read(func(b []byte) (int, error) { return unix.Flistxattr(fd, b) })
	return withValues(list, err, func(name string) (string, error) {
		return read(func(b []byte) (int, error) { return unix.Fgetxattr(fd, name, b) })
	})
}

// withValues returns the attributes for the result of a call to listxattr.
func withValues(list string, err error, get func(name string) (string, error)) ([]Attr, error) {
	if errors.Is(err, unix.ENOTSUP) || err == nil && list == "" {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list extended attributes: %w", err)
	}
	names := strings.Split(strings.TrimSuffix(list, "\x00"), "\x00")
	slices.Sort(names)
	attrs := make([]Attr, 0, len(names))
	for _, name := range names {
		value, err := get(name)
		if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read extended attribute %q: %w", name, err)
		}
		attrs = append(attrs, Attr{name, value})
	}
	return attrs, nil
}

// Get returns the value of an attribute.
func Get(path, name string) (string, error) {
	return read(func(b []byte) (int, error) { return unix.Lgetxattr(path, name, b) })
}

// read repeats call with a larger buffer until the result fits.
func read(call func([]byte) (int, error)) (string, error) {
	const limit = 64 << 10 // XATTR_SIZE_MAX and XATTR_LIST_MAX
	for size := 256; ; size *= 16 {
		buf := make([]byte, size)
		n, err := call(buf)
		if !errors.Is(err, unix.ERANGE) || size >= limit {
			return string(buf[:max(n, 0)]), err
		}
	}
}

// UnsupportedError reports an attribute that the file system cannot store. It does not wrap the
// kernel's error, because that error is often ENOSPC even though the disk is not full.
type UnsupportedError struct {
	Name   string
	Reason string
}

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("the file system cannot store extended attribute %q (%s)", e.Name, e.Reason)
}

// Set writes an attribute. It returns an *UnsupportedError if the file system cannot store it.
func Set(path string, a Attr) error {
	err := unix.Lsetxattr(path, a.Name, []byte(a.Value), 0)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.E2BIG), errors.Is(err, unix.ERANGE), errors.Is(err, unix.ENOSPC) && hasRoom(filepath.Dir(path)):
		// ext4 and btrfs return ENOSPC when the attributes of one file exceed a block.
		return &UnsupportedError{a.Name, fmt.Sprintf("no room in the inode for %d bytes", len(a.Value))}
	case errors.Is(err, unix.ENOTSUP), errors.Is(err, unix.EPERM), errors.Is(err, unix.EINVAL):
		return &UnsupportedError{a.Name, err.Error()}
	}
	return fmt.Errorf("set extended attribute %q: %w", a.Name, err)
}

// hasRoom reports whether the file system of dir has space for the largest possible attribute.
func hasRoom(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && int64(st.Bavail)*st.Bsize >= 1<<20 && (st.Files == 0 || st.Ffree > 0)
}

// Essential reports whether a file is unsafe to use without the named attribute. Essential
// attributes control access (ACLs and capabilities), or decide which files an overlay mount shows.
func Essential(name string) bool {
	return name == "security.capability" || strings.HasPrefix(name, "system.") ||
		strings.HasPrefix(name, "trusted.overlay.") || strings.HasPrefix(name, "user.overlay.")
}

// EssentialFirst returns the attributes in the order in which to set them, so that optional ones do
// not use up the space for essential ones.
func EssentialFirst(attrs []Attr) []Attr {
	var essential, optional []Attr
	for _, a := range attrs {
		if Essential(a.Name) {
			essential = append(essential, a)
		} else {
			optional = append(optional, a)
		}
	}
	return append(essential, optional...)
}
