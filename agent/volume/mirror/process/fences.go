package process

import (
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const (
	// sweepInterval is how often sweep is called. It only frees memory and files.
	sweepInterval = time.Minute
	// orphanAge is how old a fence must be before sweep removes its lease for lack of a cgroup.
	orphanAge = time.Hour
)

// fences passes the leases of volumes on to the shim, as leases of the Pods that use them.
type fences struct {
	shim shim.Dir

	// mu guards the following fields, and is held while a lease is written.
	mu      sync.Mutex
	volumes map[string]volumeLease // by ID; only volumes whose epoch has not ended
	pods    map[string]*fence      // by UID
}

type volumeLease struct {
	epoch uint64
	until time.Duration // since boot
}

// A fence ties one Pod to the epochs in which its volumes were mounted.
type fence struct {
	groups []string          // as in shim.Lease
	epochs map[string]uint64 // by volume ID; nil once one of them has ended
	added  time.Time
}

// EndLeases has the shim kill the Pods of a mirror process that has exited.
func EndLeases(dir shim.Dir, log *slog.Logger) { newFences(dir, log) }

// newFences ends the leases that an earlier process has left, because their devices are gone.
func newFences(dir shim.Dir, log *slog.Logger) *fences {
	f := &fences{shim: dir, volumes: map[string]volumeLease{}, pods: map[string]*fence{}}
	for pod, lease := range dir.MirrorLeases() {
		f.pods[pod] = &fence{groups: lease.Groups, epochs: nil}
		if err := f.write(pod); err != nil {
			log.Warn("cannot stop a Pod whose volume is gone", "uid", pod, "err", err)
		}
	}
	return f
}

// write passes a Pod's lease to the shim. The Pod is frozen when the first lease of its volumes
// expires, and killed once one of its epochs has ended. The caller holds f.mu.
func (f *fences) write(pod string) error {
	fence := f.pods[pod]
	lease := shim.Lease{Boot: shim.BootID(), Freeze: mirror.Forever, Kill: mirror.Forever, Groups: fence.groups}
	for id, epoch := range fence.epochs {
		volume, served := f.volumes[id]
		if !served || volume.epoch != epoch {
			fence.epochs = nil
			break
		}
		lease.Freeze = min(lease.Freeze, volume.until)
	}

	if fence.epochs == nil {
		lease.Freeze = 0
		lease.Kill = 0
	}
	return f.shim.WriteMirrorLease(pod, lease)
}

// renew implements mirror.Config.Lease. If until is 0, the epoch has ended.
func (f *fences) renew(volume string, epoch uint64, until time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if until == 0 {
		delete(f.volumes, volume)
	} else {
		f.volumes[volume] = volumeLease{epoch: epoch, until: until}
	}

	var errs []error
	for pod, fence := range f.pods {
		if _, uses := fence.epochs[volume]; !uses {
			continue
		}
		if f.isRemoved(pod) {
			delete(f.pods, pod)
			continue
		}

		if err := f.write(pod); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// add starts to enforce a Pod's lease. A Pod that has lost a device gets a new lease only when all
// its processes are gone.
func (f *fences) add(pod string, groups []string, epochs map[string]uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	validUID := pod != "" && filepath.Base(pod) == pod // the UID becomes a file name
	if !validUID || len(groups) == 0 || len(epochs) == 0 {
		return errors.New("the request names no Pod or no volume")
	}

	for id, epoch := range epochs {
		volume := f.volumes[id]
		if volume.epoch != epoch {
			return errNotServing
		}
		if volume.until <= shim.SinceBoot() {
			return errors.New("a mirror has not granted the volume's lease")
		}
	}

	old := f.pods[pod]
	epochsChanged := old != nil && !maps.Equal(old.epochs, epochs)
	if epochsChanged && len(shim.Processes(old.groups)) > 0 {
		return errors.New("the Pod's earlier processes are still being stopped")
	}

	f.pods[pod] = &fence{groups: groups, epochs: epochs, added: time.Now()}
	return f.write(pod)
}

// isRemoved reports whether the agent has removed a Pod's lease together with its sandbox.
func (f *fences) isRemoved(pod string) bool {
	return !f.shim.HasMirrorLease(pod)
}

// sweep forgets the Pods that no longer exist.
func (f *fences) sweep() {
	f.mu.Lock()
	defer f.mu.Unlock()

	for pod, fence := range f.pods {
		// A renewal can race with the agent's removal and write the lease again.
		_, err := os.Stat(fence.groups[0])
		if errors.Is(err, fs.ErrNotExist) && time.Since(fence.added) > orphanAge {
			_ = f.shim.RemoveMirrorLease(pod) // tried again at the next sweep
		}

		if f.isRemoved(pod) {
			delete(f.pods, pod)
		}
	}
}
