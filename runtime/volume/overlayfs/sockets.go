package overlayfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// checkSockets refuses a writable path through which a project may talk to the host's programs. A closure
// blocks only the network, so the rehearsal could serve real visitors, or migrate a real database.
func checkSockets(top part) error {
	const remedy = `; set "trial: {isolate: false}" to update without a trial`

	if top.kind == unix.S_IFSOCK {
		return fmt.Errorf("a trial cannot close the socket %s"+remedy, top.path)
	}
	if top.kind == unix.S_IFDIR && within(top.path, "/run") && !top.holdsData() {
		return fmt.Errorf("a trial cannot close the sockets in %s"+remedy, top.path)
	}

	table, err := os.ReadFile("/proc/net/unix") // it omits the sockets of Pods
	if err != nil {
		return err
	}
	for _, path := range boundPaths(string(table)) {
		if within(path, top.path) && isListening(path) {
			return fmt.Errorf("a trial cannot close the socket %s"+remedy, path)
		}
	}
	return nil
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

// isListening distinguishes a socket in use from a stale one. It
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
