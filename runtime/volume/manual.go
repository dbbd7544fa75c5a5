package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A Manual is a volume that people made: a folder of this machine, or what an NFS server exports.
type Manual struct {
	Name string
	Path string   // on this machine, or on the server
	Kind HostType // of a folder of this machine
	// Owner is what a Pod's fsGroup makes of it.
	Owner Owner
	NFS   *NFS // nil: it is on this machine
}

// Manual mounts a volume that people made, or what sub names in it, at a place of the container's
// own, and returns that.
func (s *Store) Manual(ctx context.Context, pod, container string, number int, v Manual, sub string) (string, error) {
	if err := plainName(pod, v.Name); err != nil {
		return "", err
	}
	if v.NFS != nil {
		at, err := s.mountNFS(ctx, pod, v)
		if err != nil {
			return "", err
		}
		if sub != "" {
			return s.Sub(pod, container, number, at, sub)
		}
		fd, err := unix.Open(at, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
		if err != nil {
			return "", &fs.PathError{Op: "open volume", Path: at, Err: err}
		}
		defer unix.Close(fd)
		return s.mountAt(fd, pod, subDir, container, number)
	}
	owner := v.Owner
	owner.OnMismatch = true // all of it once, and not with each Pod
	err := errors.Join(createHost(v.Path, v.Kind), own(v.Path, owner, writableBits))
	at := ""
	if err == nil {
		at, err = s.host(subDir, pod, container, number, v.Path, v.Kind, sub)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("persistentvolume %s: there is no folder %s on this node: make it, or mount its disk there", v.Name, v.Path)
	}
	return at, err
}

// mountNFS mounts an export once for each Pod, and returns where.
func (s *Store) mountNFS(ctx context.Context, pod string, v Manual) (string, error) {
	at := s.run(pod, memoryDir, "nfs."+v.Name) // the name of no volume in memory has a dot
	if mountPoint(at) {
		return at, nil
	}
	if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
		return "", err
	}
	if err := os.Mkdir(at, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	key := fmt.Sprintf("%s:%s %q", v.NFS.Server, v.Path, v.NFS.Options)
	err := s.network.mount(ctx, key, at, func(ctx context.Context, dir string) error {
		return v.NFS.mount(ctx, v.Path, dir, unix.Mount)
	})
	if errors.Is(err, errMountTimeout) {
		err = v.NFS.explain(v.Path, err)
	}
	return at, err
}
