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

// Manual is a volume that a user provisioned: a host directory or an NFS export.
type Manual struct {
	Name string
	Path string   // on the host or the NFS server
	Kind HostType // required type of a host path
	// Owner holds the Pod's fsGroup settings.
	Owner Owner
	NFS   *NFS // nil for a host path
}

// Manual mounts a user-provisioned volume, or the subPath sub within it, at a per-container mount
// point and returns that mount point.
func (s *Store) Manual(ctx context.Context, pod, container string, number int, v Manual, sub string) (string, error) {
	if err := validateNames(pod, v.Name); err != nil {
		return "", err
	}
	if v.NFS != nil {
		target, err := s.mountNFS(ctx, pod, v)
		if err != nil {
			return "", err
		}
		if sub != "" {
			return s.Sub(pod, container, number, target, sub)
		}
		fd, err := unix.Open(target, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
		if err != nil {
			return "", &fs.PathError{Op: "open volume", Path: target, Err: err}
		}
		defer unix.Close(fd)
		return s.mountAt(fd, pod, subDir, container, number)
	}
	owner := v.Owner
	owner.OnMismatch = true // apply the fsGroup once, not for every Pod
	err := errors.Join(createHost(v.Path, v.Kind), applyFSGroup(v.Path, owner, writableBits))
	target := ""
	if err == nil {
		target, err = s.host(subDir, pod, container, number, hostSource{name: v.Path, path: v.Path, kind: v.Kind}, sub)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("persistentvolume %s: directory %s does not exist on this node: create it, or mount its disk there", v.Name, v.Path)
	}
	return target, err
}

// mountNFS mounts an export once per Pod and returns the mount point.
func (s *Store) mountNFS(ctx context.Context, pod string, v Manual) (string, error) {
	target := s.run(pod, memoryDir, "nfs."+v.Name) // cannot collide: in-memory volume names have no dot
	if isMountPoint(target) {
		return target, nil
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return "", err
	}
	if err := os.Mkdir(target, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	key := fmt.Sprintf("%s:%s %q", v.NFS.Server, v.Path, v.NFS.Options)
	err := s.network.mount(ctx, key, target, func(ctx context.Context, dir string) error {
		return v.NFS.mount(ctx, v.Path, dir, unix.Mount)
	})
	if errors.Is(err, errMountTimeout) {
		err = v.NFS.explain(v.Path, err)
	}
	return target, err
}
