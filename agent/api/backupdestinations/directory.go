package backupdestinations

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/markeddir"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A node gives access to its directories.
type node interface {
	inspect(ctx context.Context, path string, dataPaths []string) (*skeinv1.InspectBackupDirectoryResponse, error)
	mark(ctx context.Context, path string, expectBackups bool) error

	put(ctx context.Context, dir markeddir.Dir, name string, r io.Reader) error
	open(ctx context.Context, dir markeddir.Dir, name string, offset, length int64) (io.ReadCloser, error)
	list(ctx context.Context, dir markeddir.Dir) ([]clusterbackup.Entry, error)
	remove(ctx context.Context, dir markeddir.Dir, name string) error
}

// A directory is a clusterbackup.Store on a node. Its first operation ties it to the disk that is mounted
// at that time.
type directory struct {
	server   *Server
	path     string
	nodeName string
	node     node

	mu  sync.Mutex
	dir markeddir.Dir // zero until the first operation
}

func (s *Server) directory(p Place) *directory {
	d := &directory{server: s, path: p.Destination, nodeName: s.NodeOf(p.Node), node: s.local}
	if d.nodeName != s.Cfg.Name {
		d.node = s.remote(d.nodeName)
	}
	return d
}

// wrap names the node in an error.
func (d *directory) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("node %s: %w", d.nodeName, err)
}

func (d *directory) mark(ctx context.Context, expectBackups bool) error {
	return d.wrap(d.node.mark(ctx, d.path, expectBackups))
}

func (d *directory) inspect(ctx context.Context) (*skeinv1.InspectBackupDirectoryResponse, error) {
	if _, exists := d.server.Node(d.nodeName); !exists {
		return nil, d.wrap(errors.New("it is not in the cluster; create the schedule again with --node"))
	}
	paths, err := d.server.dataPaths(d.nodeName)
	if err != nil {
		return nil, err
	}
	found, err := d.node.inspect(ctx, d.path, paths)
	return found, d.wrap(err)
}

func (d *directory) disk(ctx context.Context) (Disk, error) {
	found, err := d.inspect(ctx)
	if err != nil {
		return Disk{}, err
	}
	if found.GetMarkId() == "" {
		return Disk{}, d.wrap(fmt.Errorf("%s: %w", d.path, clusterbackup.ErrUnmarked))
	}
	return Disk{ID: found.GetMarkId(), HasData: found.GetSharesDisk()}, nil
}

func (d *directory) marked(ctx context.Context) (markeddir.Dir, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dir.MarkID != "" {
		return d.dir, nil
	}

	disk, err := d.disk(ctx)
	if err != nil {
		return markeddir.Dir{}, err
	}
	d.dir = markeddir.Dir{Path: d.path, MarkID: disk.ID, Limited: disk.HasData}
	return d.dir, nil
}

// Put implements clusterbackup.Store.
func (d *directory) Put(ctx context.Context, name string, r io.Reader, _ int64) error {
	dir, err := d.marked(ctx)
	if err != nil {
		return err
	}
	return d.wrap(d.node.put(ctx, dir, name, r))
}

// Open implements clusterbackup.Store.
func (d *directory) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return d.OpenRange(ctx, name, 0, math.MaxInt64)
}

// OpenRange implements clusterbackup.Store.
func (d *directory) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	dir, err := d.marked(ctx)
	if err != nil {
		return nil, err
	}
	r, err := d.node.open(ctx, dir, name, offset, length)
	return r, d.wrap(err)
}

// List implements clusterbackup.Store.
func (d *directory) List(ctx context.Context) ([]clusterbackup.Entry, error) {
	dir, err := d.marked(ctx)
	if err != nil {
		return nil, err
	}
	entries, err := d.node.list(ctx, dir)
	return entries, d.wrap(err)
}

// Remove implements clusterbackup.Store.
func (d *directory) Remove(ctx context.Context, name string) error {
	dir, err := d.marked(ctx)
	if err != nil {
		return err
	}
	return d.wrap(d.node.remove(ctx, dir, name))
}

// dataPaths returns the host paths in which the Pods of a node keep data, directly or through a claim.
func (s *Server) dataPaths(node string) ([]string, error) {
	rows := s.Cfg.Consensus.Store()
	var paths []string
	for _, row := range rows.List(object.KindPod, "", object.NodeIndex(node)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}

		for _, v := range pod.Spec.Volumes {
			switch {
			case v.HostPath != nil:
				paths = append(paths, v.HostPath.Path)
			case v.PersistentVolumeClaim != nil:
				path, err := claimPath(rows, pod.Namespace, v.PersistentVolumeClaim.ClaimName)
				if err != nil {
					return nil, err
				}
				paths = append(paths, path)
			}
		}
	}

	paths = slices.DeleteFunc(paths, func(path string) bool { return path == "" || hostpaths.IsSystem(path, "/") })
	slices.Sort(paths)
	return slices.Compact(paths), nil
}

// claimPath returns the host path of a claim's volume, or "" if it has none.
func claimPath(rows *state.Store, namespace, name string) (string, error) {
	row, exists := rows.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !exists {
		return "", nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return "", err
	}
	row, exists = rows.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !exists {
		return "", nil
	}

	volume, err := object.Decode[corev1.PersistentVolume](row)
	switch {
	case err != nil || !storage.IsManual(volume):
		return "", err
	case volume.Spec.HostPath != nil:
		return volume.Spec.HostPath.Path, nil
	case volume.Spec.Local != nil:
		return volume.Spec.Local.Path, nil
	}
	return "", nil
}
