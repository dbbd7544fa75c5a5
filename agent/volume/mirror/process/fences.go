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

// fences passes the leases of volumes on to the shim, as leases of the Pods that use them.
type fences struct {
	shim shim.Dir

	mu      sync.Mutex
	volumes map[string]volumeLease // by ID
	pods    map[string]*fence      // by UID
}

type volumeLease struct {
	epoch uint64
	until time.Duration
}

type fence struct {
	groups []string
	epochs map[string]uint64 // by volume ID; nil once one of them has ended
	added  time.Time
}

// EndLeases has the shim kill the Pods of a mirror process that has exited.
func EndLeases(dir shim.Dir, log *slog.Logger) { newFences(dir, log) }

// newFences ends the leases that an earlier process has left, because their devices are gone.
func newFences(dir shim.Dir, log *slog.Logger) *fences {
	f := &fences{shim: dir, volumes: map[string]volumeLease{}, pods: map[string]*fence{}}
	for pod, lease := range dir.MirrorLeases() {
		f.pods[pod] = &fence{groups: lease.Groups}
		if err := f.write(pod); err != nil {
			log.Warn("cannot stop a Pod whose volume is gone", "uid", pod, "err", err)
		}
	}
	return f
}

// write passes a Pod's lease to the shim. The caller holds f.mu.
func (f *fences) write(pod string) error {
	p := f.pods[pod]
	lease := shim.Lease{Boot: shim.BootID(), Freeze: mirror.Forever, Kill: mirror.Forever, Groups: p.groups}
	for id, epoch := range p.epochs {
		if v, ok := f.volumes[id]; ok && v.epoch == epoch {
			lease.Freeze = min(lease.Freeze, v.until)
		} else {
			p.epochs = nil
		}
	}
	if p.epochs == nil {
		lease.Freeze = 0
		lease.Kill = 0
	}
	return f.shim.WriteMirrorLease(pod, lease)
}

// renew implements mirror.Config.Lease.
func (f *fences) renew(volume string, epoch uint64, until time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.volumes[volume] = (volumeLease{epoch, until})
	if until == 0 {
		delete(f.volumes, volume)
	}
	var errs []error
	for pod, p := range f.pods {
		if _, uses := p.epochs[volume]; uses && !f.forgetIfRemoved(pod) {
			errs = append(errs, f.write(pod))
		}
	}
	return errors.Join(errs...)
}

// add starts to enforce a Pod's lease. A Pod that has lost a device gets a new lease only when all
// its processes are gone.
func (f *fences) add(pod string, groups []string, epochs map[string]uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if pod == "" || filepath.Base(pod) != pod || len(groups) == 0 || len(epochs) == 0 {
		return errors.New("the request names no Pod or no volume")
	}
	for id, epoch := range epochs {
		if v := f.volumes[id]; v.epoch != epoch {
			return errNotServing
		} else if v.until <= shim.SinceBoot() {
			return errors.New("a mirror has not granted the volume's lease")
		}
	}
	if old := f.pods[pod]; old != nil && !maps.Equal(old.epochs, epochs) && len(shim.Processes(old.groups)) > 0 {
		return errors.New("the Pod's earlier processes are still being stopped")
	}
	f.pods[pod] = &fence{groups: groups, epochs: epochs, added: time.Now()}
	return f.write(pod)
}

// forgetIfRemoved drops a Pod whose lease the agent has removed together with its sandbox.
func (f *fences) forgetIfRemoved(pod string) bool {
	removed := !f.shim.HasMirrorLease(pod)
	if removed {
		delete(f.pods, pod)
	}
	return removed
}

// sweep forgets the Pods that no longer exist.
func (f *fences) sweep() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for pod, p := range f.pods {
		// A renewal can race with the agent's removal and write the lease again.
		if _, err := os.Stat(p.groups[0]); errors.Is(err, fs.ErrNotExist) && time.Since(p.added) > time.Hour {
			_ = f.shim.RemoveMirrorLease(pod) // tried again at the next sweep
		}
		f.forgetIfRemoved(pod)
	}
}
