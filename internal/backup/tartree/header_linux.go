package tartree

import (
	"archive/tar"
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// ErrSocket means that a file is a socket, which a tar archive cannot hold.
var ErrSocket = errors.New("the file is a socket")

// HeaderAt returns the header of a file in an open directory, without its name and extended
// attributes. It is for trees in which no path can be trusted. If name is empty, dir is the file.
func HeaderAt(dir int, name string, st *unix.Stat_t) (*tar.Header, error) {
	h := &tar.Header{
		Mode: int64(st.Mode & 0o7777), Uid: int(st.Uid), Gid: int(st.Gid), ModTime: time.Unix(st.Mtim.Unix()), Format: tar.FormatPAX,
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		h.Typeflag = tar.TypeReg
		h.Size = st.Size
	case unix.S_IFDIR:
		h.Typeflag = tar.TypeDir
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(dir, name, target)
		if err != nil {
			return nil, err
		}
		if n == len(target) {
			return nil, unix.ENAMETOOLONG
		}
		h.Linkname = string(target[:n])
	case unix.S_IFIFO:
		h.Typeflag = tar.TypeFifo
	case unix.S_IFCHR, unix.S_IFBLK:
		h.Typeflag = tar.TypeChar
		if st.Mode&unix.S_IFMT == unix.S_IFBLK {
			h.Typeflag = tar.TypeBlock
		}
		h.Devmajor = int64(unix.Major(st.Rdev))
		h.Devminor = int64(unix.Minor(st.Rdev))
	default:
		return nil, ErrSocket
	}
	return h, nil
}
