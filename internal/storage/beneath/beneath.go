// Package beneath opens and names the files below a directory whose contents are not trusted. It
// needs Linux.
package beneath

import (
	"errors"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// maxResolveAttempts limits the attempts of Openat2.
const maxResolveAttempts = 1000

// Openat2 is like unix.Openat2, but repeats an interrupted call. With RESOLVE_BENEATH or
// RESOLVE_IN_ROOT, a rename or a mount anywhere on the host interrupts the resolution of "..".
func Openat2(dir int, path string, how *unix.OpenHow) (fd int, err error) {
	for range maxResolveAttempts {
		fd, err = unix.Openat2(dir, path, how) //nolint:forbidigo // this is the wrapper
		interrupted := errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR)
		if !interrupted {
			break
		}
	}
	return fd, err
}

// Open opens a path of any length below the directory root, without following symlinks.
func Open(root int, path string, flags uint64) (int, error) {
	for from := root; ; {
		part := path
		rest := ""
		how := unix.OpenHow{Flags: flags | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS}
		if len(path) >= unix.PathMax {
			if cut := strings.LastIndexByte(path[:unix.PathMax], '/'); cut > 0 {
				part, rest = path[:cut], path[cut+1:]
				how.Flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC
			}
		}
		fd, err := Openat2(from, part, &how)
		if from != root {
			_ = unix.Close(from)
		}
		if err != nil || rest == "" {
			return fd, err
		}
		from = fd
		path = rest
	}
}

// PathAt returns a short path for a name in an open directory, for system calls that have no "at"
// variant.
func PathAt(dir int, name string) string { return "/proc/self/fd/" + strconv.Itoa(dir) + "/" + name }

// QuotePath formats a user's file name for a message. The result is short, printable UTF-8, as the
// API requires: a name with special characters is quoted, and the middle of a long path is omitted.
func QuotePath(path string) string {
	const head, tail = 50, 110
	if len(path) > head+tail+3 {
		path = path[:head] + "..." + path[len(path)-tail:]
	}
	if quoted := strconv.Quote(path); quoted[1:len(quoted)-1] != path {
		return quoted
	}
	return path
}
