package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// HostType is the required type of a host path, as in Kubernetes. The empty type accepts anything,
// and creates a directory if the path does not exist.
type HostType string

// Host path types.
const (
	HostAny               HostType = ""
	HostDirectory         HostType = "Directory"
	HostDirectoryOrCreate HostType = "DirectoryOrCreate"
	HostFile              HostType = "File"
	HostFileOrCreate      HostType = "FileOrCreate"
	HostSocket            HostType = "Socket"
	HostCharDevice        HostType = "CharDevice"
	HostBlockDevice       HostType = "BlockDevice"
)

var hostModes = map[HostType]uint32{
	HostDirectory: unix.S_IFDIR, HostDirectoryOrCreate: unix.S_IFDIR, HostFile: unix.S_IFREG, HostFileOrCreate: unix.S_IFREG,
	HostSocket: unix.S_IFSOCK, HostCharDevice: unix.S_IFCHR, HostBlockDevice: unix.S_IFBLK,
}

// Host mounts a host path, or the subPath sub within it, at a per-container mount point and returns
// that mount point. It checks and mounts the same descriptor, so the path cannot be swapped in
// between.
func (s *Store) Host(pod, container string, number int, path string, kind HostType, sub string) (string, error) {
	return s.host(hostDir, pod, container, number, hostSource{name: path, path: path, kind: kind}, sub)
}

// A hostSource is a host path to mount.
type hostSource struct {
	name string // as the user wrote it
	path string // differs from name in an overlay
	kind HostType
}

// host is like Host, but mounts under the directory named by mountDir. Only Pods that may mount any
// host path may have mounts under hostDir.
func (s *Store) host(mountDir, pod, container string, number int, source hostSource, sub string) (string, error) {
	fd, err := source.open()
	if err != nil {
		return "", err
	}
	defer func() { _ = unix.Close(fd) }()
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return "", err
	}
	if want, typed := hostModes[source.kind]; typed && st.Mode&unix.S_IFMT != want {
		return "", fmt.Errorf("hostPath %s is not a %s", source.name, source.kind)
	}
	if sub != "" {
		subFD, err := openSub(fd, sub)
		if err != nil {
			return "", fmt.Errorf("open subPath %q of hostPath %s: %w", sub, source.name, err)
		}
		_ = unix.Close(fd)
		fd = subFD
	}
	target, err := s.mountAt(fd, pod, mountDir, container, number)
	if err != nil {
		return "", err
	}
	err = s.unmountExcluded(fd, target)
	if err == nil && source.kind == HostExactReadOnly {
		err = makeReadOnly(target)
	}
	if err != nil {
		return "", errors.Join(err, unmount(target))
	}
	return target, nil
}

// open returns a descriptor of the path, which it creates if its type allows that.
func (h hostSource) open() (fd int, err error) {
	if h.kind.isExact() && h.path == h.name { // an overlay has checked its own version
		fd, err = openExact(h.path)
	} else if err = createHost(h.path, h.kind); err != nil {
		return -1, err
	} else {
		fd, err = unix.Open(h.path, unix.O_PATH|unix.O_CLOEXEC, 0)
	}

	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: h.name, Err: err}
	}
	return fd, nil
}

// unmountExcluded unmounts the subdirectories of MountsDir from target. target is a recursive bind
// mount of the host directory that fd refers to.
func (s *Store) unmountExcluded(fd int, target string) error {
	if s.cfg.MountsDir == "" {
		return nil
	}
	source, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil {
		return err
	}
	mountsDir, err := filepath.EvalSymlinks(s.cfg.MountsDir)
	if err != nil {
		return err
	}
	rel, err := filepath.Rel(source, mountsDir)
	if err != nil || !filepath.IsLocal(rel) {
		return nil //nolint:nilerr // the directory does not contain MountsDir
	}
	list, err := os.ReadDir(mountsDir)
	if err != nil {
		return err
	}
	for _, e := range list {
		if err := unmount(filepath.Join(target, rel, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

func createHost(path string, kind HostType) error {
	switch kind {
	case HostAny: // create a missing directory, as Docker and containerd do
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return os.MkdirAll(path, 0o755)
	case HostDirectoryOrCreate:
		return os.MkdirAll(path, 0o755)
	case HostFileOrCreate:
		f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDONLY, 0o644)
		if errors.Is(err, fs.ErrExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return f.Close()
	}
	return nil
}
