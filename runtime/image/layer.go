package image

import (
	"archive/tar"
	"errors"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// validator checks each entry of a layer before it is unpacked.
type validator struct {
	limits Limits
	root   string // target directory
	n      int
	names  int64 // total bytes of names, links and attributes
	bytes  int64 // total file size, including holes
}

const (
	whiteout  = ".wh."
	paxXattr  = "SCHILY.xattr."
	maxXattrs = 64
)

// entry rejects entries that are unsafe or exceed the limits. h.Name has already been cleaned. A
// name or link that points outside the root is harmless: archive.Apply resolves names and links
// within the root, and the confined process cannot see the host's files.
func (i *validator) entry(h *tar.Header) (bool, error) {
	i.n++
	i.names += int64(len(h.Name) + len(h.Linkname))
	for k, v := range h.PAXRecords {
		i.names += int64(len(k) + len(v))
	}
	switch {
	case i.n > i.limits.Entries:
		return false, invalid("layer has more than %d entries", i.limits.Entries)
	case i.names > i.limits.NameBytes:
		return false, invalid("layer has more than %d bytes of names and attributes", i.limits.NameBytes)
	case h.Typeflag == tar.TypeXGlobalHeader:
		return false, nil // metadata about the tar itself
	case len(h.Name) > i.limits.PathBytes || len(h.Linkname) > i.limits.PathBytes:
		return false, invalid("name is longer than %d bytes", i.limits.PathBytes)
	case strings.ContainsRune(h.Name+h.Linkname, 0):
		return false, invalid("%.200q: name contains a NUL byte", h.Name)
	case h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock:
		return false, invalid("%.200q: device nodes are not allowed", h.Name)
	case h.Uid < 0 || h.Gid < 0 || int64(h.Uid) > 1<<31 || int64(h.Gid) > 1<<31:
		return false, invalid("%.200q: invalid owner %d:%d", h.Name, h.Uid, h.Gid)
	}
	if err := checkWhiteout(path.Base(h.Name)); err != nil {
		return false, err
	}
	if err := checkXattrs(h); err != nil {
		return false, err
	}
	return true, i.checkSize(h)
}

// checkWhiteout rejects a whiteout of "", "." or "..", which could delete the parent of the root.
func checkWhiteout(base string) error {
	if target, ok := strings.CutPrefix(base, whiteout); ok && (target == "" || target == "." || target == "..") {
		return invalid("%q: invalid whiteout", base)
	}
	return nil
}

// checkXattrs rejects extended attributes that overlayfs interprets, because they can redirect a
// directory or a file's contents.
func checkXattrs(h *tar.Header) error {
	n := 0
	for k := range h.PAXRecords {
		name, ok := strings.CutPrefix(k, paxXattr)
		if !ok {
			continue
		}

		n++
		if n > maxXattrs {
			return invalid("%.200q: more than %d extended attributes", h.Name, maxXattrs)
		}
		if strings.HasPrefix(name, "trusted.") || strings.HasPrefix(name, "user.overlay.") {
			return invalid("%.200q: extended attribute %.80q is not allowed", h.Name, name)
		}
	}
	return nil
}

// checkSize checks that a file fits within the limits and on the disk. It uses the size in the
// header, because a sparse file expands to more bytes than the tar contains.
func (i *validator) checkSize(h *tar.Header) error {
	if h.Size < 0 || h.Size > i.limits.UnpackedBytes-i.bytes {
		return invalid("unpacked size exceeds the limit of %d bytes", i.limits.UnpackedBytes)
	}
	i.bytes += h.Size
	return i.limits.checkSpace(i.root, h.Size)
}

// classifyError wraps err in an InvalidError unless it is caused by the host rather than the layer.
func classifyError(err error) error {
	var invalidErr *InvalidError
	var spaceErr *SpaceError
	switch {
	case errors.As(err, &invalidErr), errors.As(err, &spaceErr):
		return err
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT), errors.Is(err, unix.EIO),
		errors.Is(err, unix.EROFS), errors.Is(err, unix.ENOMEM), errors.Is(err, unix.EMFILE):
		return err
	}
	return &InvalidError{Err: err}
}
