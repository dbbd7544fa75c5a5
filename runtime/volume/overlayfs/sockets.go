package overlayfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxSocketSearch limits the entries of a directory among which sockets are searched.
const maxSocketSearch = 1000

// liveSockets returns the Unix sockets below a part on which a server listens. They need mounts of their
// own, because a connection cannot pass through an overlay. It finds those of the host's programs, and
// those that are directly in the part or in a protected directory.
func liveSockets(top part, protected []part) (sockets []part) {
	table, _ := os.ReadFile("/proc/net/unix") // the search is best effort
	paths := append(boundPaths(string(table)), socketsIn(top.path)...)
	for _, p := range protected {
		if p.path != top.path && within(p.path, top.path) {
			paths = append(paths, socketsIn(p.path)...)
		}
	}

	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		if within(path, top.path) && isListening(path) {
			sockets = append(sockets, part{path: path, kind: unix.S_IFSOCK, mount: top.mount})
		}
	}
	return sockets
}

// boundPaths returns the absolute paths in the text of /proc/net/unix.
func boundPaths(table string) (paths []string) {
	for line := range strings.SplitSeq(table, "\n") {
		if _, path, ok := strings.Cut(line, " /"); ok {
			paths = append(paths, filepath.Clean("/"+path))
		}
	}
	return paths
}

func socketsIn(path string) (paths []string) {
	dir, err := os.OpenFile(path, unix.O_DIRECTORY|unix.O_NOATIME, 0)
	if err != nil {
		return nil
	}
	defer dir.Close()

	entries, _ := dir.ReadDir(maxSocketSearch)
	for _, e := range entries {
		if e.Type() == fs.ModeSocket {
			paths = append(paths, filepath.Join(path, e.Name()))
		}
	}
	return paths
}

// isListening distinguishes a socket in use from a stale one, which a program must be able to replace. It
// connects a datagram socket, so that the server notices nothing.
func isListening(path string) bool {
	if resolved, _ := filepath.EvalSymlinks(path); resolved != path {
		return false
	}
	file, err := os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer file.Close()

	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)

	err = unix.Connect(fd, &unix.SockaddrUnix{Name: procPath(file)})
	return err == nil || errors.Is(err, unix.EPROTOTYPE)
}
