package volume

import (
	"cmp"
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/runtime/volume/overlayfs"
)

// An Overlay receives the writes of a rehearsal in place of the real storage. It outlives its Pods.
type Overlay struct {
	ID        string
	HostPaths []string // that must not change
}

// An OverlayCheck describes the storage of a planned rehearsal.
type OverlayCheck struct {
	HostPaths []string
	Volumes   map[string]string // IDs by claim; empty for a claim without a volume
	Pods      []string          // whose locks do not count
}

// openOverlays keeps the images next to StateDir.
func openOverlays(cfg Config) (*overlayfs.Store, error) {
	return overlayfs.Open(overlayfs.Config{
		Dir:       filepath.Join(filepath.Dir(cfg.StateDir), "overlays"),
		RunDir:    filepath.Join(cfg.RunDir, ".overlays"),
		MountsDir: cmp.Or(cfg.MountsDir, cfg.RunDir),
	})
}

// OverlayHost is like Host, but mounts the overlay's version of a path that shares data with o.HostPaths.
func (s *Store) OverlayHost(ctx context.Context, o Overlay, pod, container string, number int, path string, kind HostType, sub string) (target string, _ error) {
	layer, err := s.overlays.Layer(o.ID)
	if err != nil {
		return "", err
	}

	request := overlayfs.HostPath{Path: path, Protected: o.HostPaths, Exact: kind.isExact()}
	switch kind {
	case HostAny, HostDirectoryOrCreate, HostExact, HostExactReadOnly:
		request.Create = func(root *os.Root, name string) error { return root.MkdirAll(name, 0o755) }
	case HostFileOrCreate:
		request.Create = func(root *os.Root, name string) error { return root.WriteFile(name, nil, 0o644) }
	}

	err = layer.WithHost(ctx, request, func(source string) (err error) {
		target, err = s.host(hostDir, pod, container, number, hostSource{name: path, path: source, kind: kind}, sub)
		return err
	})
	return target, err
}

// OverlayPersistent is like Persistent, but mounts the overlay's version of the volume. It does create a
// new volume, because the cluster expects a volume to exist once a Pod has started with it.
func (s *Store) OverlayPersistent(ctx context.Context, id, pod, container string, number int, v Persistent, sub string) (string, error) {
	if err := validateNames(pod, container, v.ID); err != nil {
		return "", err
	}
	layer, err := s.overlays.Layer(id)
	if err != nil {
		return "", err
	}
	defer s.lockVolume(v.ID)()

	initial := v
	if v.Populate && v.Root != nil { // a later Pod fills it in the same way, from an image that has passed
		initial.Seed = nil
	}
	lower, err := s.attach(ctx, initial)
	if err != nil {
		return "", err
	}

	var root string
	if v.Mirrored { // it is new, and an overlay would keep its device in use
		root, err = layer.Copy(ctx, lower, func(to string) error { return copyVolume(ctx, v.ID, lower, to) })
	} else {
		root, err = layer.Directory(ctx, lower)
	}
	if err != nil {
		return "", err
	}
	return s.mountAttached(ctx, pod, container, number, v, root, sub)
}

func copyVolume(ctx context.Context, id, from, to string) error {
	ident, err := readIdentity(from, id)
	if err != nil {
		return err
	}
	if err := writeIdentity(to, ident); err != nil {
		return err
	}

	data := filepath.Join(to, dataDir)
	if err := os.Mkdir(data, 0o700); err != nil {
		return err
	}
	return copyFiles(ctx, id, filepath.Join(from, dataDir), data, math.MaxInt64) // the layer has its own limit
}

// CheckOverlay returns why an overlay cannot protect the storage, or nil. It changes no data.
func (s *Store) CheckOverlay(ctx context.Context, c OverlayCheck) error {
	check := overlayfs.Check{HostPaths: c.HostPaths, Pods: c.Pods}
	for claim, id := range c.Volumes {
		name := cmp.Or(id, claim) // any missing directory tests the disk of a future volume
		if err := validateNames(name); err != nil {
			return err
		}
		check.Directories = append(check.Directories, s.persistent(name, dataDir))
	}

	slices.Sort(check.Directories)
	return s.overlays.Check(ctx, check)
}

// OverlayProblem returns why an overlay has failed, or nil. The overlay then allows no further mount.
func (s *Store) OverlayProblem(id string) error { return s.overlays.Problem(id) }

// Overlays returns the IDs of the node's overlays.
func (s *Store) Overlays() ([]string, error) { return s.overlays.List(), nil }

// DiscardOverlay deletes an overlay with all its writes.
func (s *Store) DiscardOverlay(id string) error { return s.overlays.Discard(id) }
