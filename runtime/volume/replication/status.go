package replication

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// status is the result of statx.
type status struct {
	stamp
	mode, uid, gid, links uint32
	rdev, device          uint64
	sparse                bool
	mountRoot             bool // the file is the root of a mount, or the kernel cannot tell
}

func statAt(fd int, name string, flags int) (status, error) {
	var st unix.Statx_t
	for {
		err := unix.Statx(fd, name, flags|unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &st)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return status{}, err
		}
		return status{
			stamp: stamp{
				inode: st.Ino, size: int64(st.Size),
				ctime: timestamp{st.Ctime.Sec, st.Ctime.Nsec}, mtime: timestamp{st.Mtime.Sec, st.Mtime.Nsec},
			},
			mode: uint32(st.Mode), uid: st.Uid, gid: st.Gid, links: st.Nlink,
			rdev: unix.Mkdev(st.Rdev_major, st.Rdev_minor), device: unix.Mkdev(st.Dev_major, st.Dev_minor),
			sparse:    st.Blocks*512 < st.Size,
			mountRoot: st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 || st.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT == 0,
		}, nil
	}
}

// isVanished reports whether err means that a file was removed or changed type after it was
// statted.
func isVanished(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ENXIO)
}

// clockTick is an upper bound on the resolution of the kernel's clock for file times.
const clockTick = 20 * time.Millisecond

// coarse reports whether the time may come from a file system that stores whole seconds, such as
// ext4 with 128-byte inodes.
func (m timestamp) coarse() bool { return m.nsec == 0 }

// settledAt reports whether every change after t gives the file a different stamp. Otherwise the
// stamp is what git calls racily clean: a second write within the same timestamp would go
// unnoticed.
func (s stamp) settledAt(t time.Time) bool {
	granularity := clockTick
	if s.ctime.coarse() {
		granularity += time.Second
	}
	return time.Unix(s.ctime.sec, int64(s.ctime.nsec)).Add(granularity).Before(t)
}

// storedAs reports whether a file system with less precision or range could have turned the time m
// into the time stored.
func (m timestamp) storedAs(stored timestamp) bool {
	clamped := math.MaxInt32 <= stored.sec && stored.sec < m.sec || m.sec < stored.sec && stored.sec <= math.MinInt32
	return m == stored || stored.coarse() && (stored.sec == m.sec || clamped)
}

// pathError returns an error for a path in a volume. The path is quoted, so that the error is safe
// to send through the API.
func pathError(op, path string, err error) error {
	return &fs.PathError{Op: op, Path: disk.QuotePath(cmp.Or(path, ".")), Err: err}
}

// pathAt returns a path to name in the directory fd, for calls that do not accept a directory
// descriptor.
func pathAt(fd int, name string) string {
	if name == "" {
		return fmt.Sprintf("/proc/self/fd/%d/.", fd)
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", fd, name)
}

func readLink(fd int, name string) (string, error) {
	for size := 256; ; size *= 2 {
		buf := make([]byte, size)
		n, err := unix.Readlinkat(fd, name, buf)
		if err != nil || n < size {
			return string(buf[:max(n, 0)]), err
		}
	}
}
