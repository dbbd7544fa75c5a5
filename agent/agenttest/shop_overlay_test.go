package agenttest

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/node/overlays"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/overlayfs"
)

// A hostDisk has the host directories and the overlays of a machine. It outlives the agents. A layer is a
// copy of its directory from the time of its first mount, so it lacks the later writes below it.
type hostDisk struct {
	root   string // stands for the host's root directory
	layers string // has a directory for each overlay
	// snapshots is nil on a machine that takes no snapshots of directories.
	snapshots *directoryStore

	mu       sync.Mutex
	overlays map[string]error // the problem of each, by ID
	refusal  error            // of CheckOverlay
}

func newHostDisk(dir string) *hostDisk {
	return &hostDisk{root: filepath.Join(dir, "root"), layers: filepath.Join(dir, "layers"), overlays: map[string]error{}}
}

func isWithin(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }

// layer returns the directory that replaces lower in an overlay.
func (d *hostDisk) layer(id, lower string) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.overlays[id]; err != nil {
		return "", err
	}
	d.overlays[id] = nil

	dir := filepath.Join(d.layers, id, lower)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	return dir, os.CopyFS(dir, os.DirFS(lower))
}

// damageOverlays gives all present overlays a problem.
func (d *hostDisk) damageOverlays(problem error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id := range d.overlays {
		d.overlays[id] = problem
	}
}

func (d *hostDisk) reboot() { d.damageOverlays(overlayfs.ErrLost) }

func (d *hostDisk) refuseOverlays(reason error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refusal = reason
}

func (d *hostDisk) overlayIDs() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.overlays))
}

var _ overlays.Store = fileVolumes{}

// OverlayHost does not model a mount above one of the overlay's paths.
func (v fileVolumes) OverlayHost(_ context.Context, o volume.Overlay, pod, container string, number int, path string, kind volume.HostType, sub string) (string, error) {
	source, err := v.Host(pod, container, number, path, kind, sub)
	if err != nil {
		return "", err
	}

	for _, covered := range slices.Sorted(slices.Values(o.HostPaths)) { // the outermost comes first
		if isWithin(path, covered) {
			dir, err := v.disk.layer(o.ID, filepath.Join(v.disk.root, covered))
			return filepath.Join(dir, strings.TrimPrefix(path, covered), sub), err
		}
	}
	return source, nil
}

func (v fileVolumes) OverlayPersistent(ctx context.Context, id, pod, container string, number int, p volume.Persistent, sub string) (string, error) {
	lower, err := v.Persistent(ctx, pod, container, number, p, "")
	if err != nil {
		return "", err
	}
	dir, err := v.disk.layer(id, lower)
	return filepath.Join(dir, sub), err
}

func (v fileVolumes) CheckOverlay(context.Context, volume.OverlayCheck) error {
	v.disk.mu.Lock()
	defer v.disk.mu.Unlock()
	return v.disk.refusal
}

func (v fileVolumes) OverlayProblem(id string) error {
	v.disk.mu.Lock()
	defer v.disk.mu.Unlock()
	return v.disk.overlays[id]
}

func (v fileVolumes) Overlays() ([]string, error) { return v.disk.overlayIDs(), nil }

func (v fileVolumes) DiscardOverlay(id string) error {
	if err := v.proc.enter(); err != nil {
		return err
	}

	v.disk.mu.Lock()
	defer v.disk.mu.Unlock()
	delete(v.disk.overlays, id)
	return os.RemoveAll(filepath.Join(v.disk.layers, id))
}
