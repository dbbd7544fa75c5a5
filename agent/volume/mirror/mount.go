package mirror

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// trimInterval is how often free blocks are discarded, so that resyncs and scrubs skip them.
	trimInterval = 24 * time.Hour
	// releasePoll is how often a move checks whether the volume's Pods have stopped.
	releasePoll = 50 * time.Millisecond
	mountRetry  = 10 * time.Second
)

// A mount keeps one volume mounted while this node serves it. Its operations can wait for the
// volume's I/O, so each has its own goroutine.
type mount struct {
	*Supervisor
	id   string
	wake notify.Signal

	busy      sync.Mutex // held during operations; guards the next five fields
	unmounted uint64     // the epoch in which release unmounted the volume
	size      int64      // of the file system, if it has been checked in this mount
	tried     int64      // the size to which it was last grown, with or without success
	trimmed   time.Time
	failedAt  time.Time

	// These fields are guarded by the Supervisor's mutex.
	epoch    uint64 // in which the volume is mounted; 0 if it is not
	problem  string
	released time.Time
}

// syncMounts starts a mount for each volume that this node serves or has left mounted, and wakes
// them. It reports whether there are any.
func (s *Supervisor) syncMounts(ctx context.Context) bool {
	ids := map[string]bool{}
	entries, _ := os.ReadDir(s.cfg.RunDir) // it exists only if there were mirrored volumes
	for _, e := range entries {
		if id, _, ok := strings.Cut(e.Name(), "@"); ok {
			ids[id] = true
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, status := range s.copies {
		if status.Epoch != 0 {
			ids[id] = true
		}
	}
	for id := range ids {
		if s.mounts[id] == nil {
			s.mounts[id] = &mount{Supervisor: s, id: id, wake: notify.New(), trimmed: time.Now()}
			go s.mounts[id].run(ctx) // not awaited: it may be blocked on a volume when the agent stops
		}
	}
	for _, m := range s.mounts {
		m.wake.Notify()
	}
	return len(s.mounts) > 0
}

func (m *mount) run(ctx context.Context) {
	for {
		var again <-chan time.Time
		if poll, done := m.sync(ctx); done {
			return
		} else if poll {
			again = time.After(releasePoll)
		}
		select {
		case <-ctx.Done():
			return
		case <-m.wake.C():
		case <-again:
		}
	}
}

// state returns what the leader and the mirror process say about the volume. known is false if one
// of them has not been heard.
func (m *mount) state() (entry storage.NodeMirror, status mirrorstate.Status, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.assigned[m.id], m.copies[m.id], m.assigned != nil && m.copies != nil
}

// set records the outcome of an operation.
func (m *mount) set(epoch uint64, released time.Time, problem error) {
	text := ""
	if problem != nil {
		text = problem.Error()
	}
	m.mu.Lock()
	changed := epoch != m.epoch || !released.Equal(m.released) || text != m.problem
	m.epoch = epoch
	m.released = released
	m.problem = text
	m.mu.Unlock()
	if changed {
		if problem != nil {
			m.log.Warn("cannot use a mirrored volume", "volume", m.id, "err", problem)
		}
		m.report.Notify()
		m.cfg.Pods.VolumeChanged(m.id)
	}
}

// sync makes the mounts match the volume's state. poll asks for another call soon.
func (m *mount) sync(ctx context.Context) (poll, done bool) {
	m.busy.Lock()
	defer m.busy.Unlock()
	entry, status, known := m.state()
	if !known {
		return false, false
	}
	if err := m.unmountExcept(status.Epoch); err != nil {
		m.set(0, time.Time{}, err)
		return false, false
	}
	switch {
	case status.Epoch == 0:
		m.set(0, time.Time{}, nil)
		m.mu.Lock()
		defer m.mu.Unlock()
		done = m.copies[m.id].Epoch == 0
		if done {
			delete(m.mounts, m.id)
		}
		return false, done
	case !entry.Release.IsZero() || m.isUnmounting():
		if used, err := m.cfg.Pods.VolumeUsed(ctx, m.id); !m.isUnmounting() && (err != nil || used) {
			return true, false
		}
		if err := m.release(ctx, status.Epoch); err != nil {
			m.set(0, time.Time{}, err)
		} else {
			m.set(0, entry.Release, nil)
		}
	case !status.Record.Formatted:
		m.cfg.Pods.VolumeChanged(m.id) // the first Pod creates the file system
	default:
		m.maintain(ctx, status)
	}
	return false, false
}

func (s *Supervisor) isUnmounting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unmounting
}

// unmountExcept removes the mounts and devices of other epochs. Their I/O already fails.
func (m *mount) unmountExcept(epoch uint64) error {
	paths, err := filepath.Glob(filepath.Join(m.cfg.RunDir, m.id+"@*")) // sorted: a mount comes before its device
	for _, path := range paths {
		if path != process.MountPath(m.cfg.RunDir, m.id, epoch) && path != process.DevicePath(m.cfg.RunDir, m.id, epoch) {
			err = errors.Join(err, blockdev.Unmount(path))
		}
	}
	return err
}

func (m *mount) at(epoch uint64) blockdev.Mount {
	return blockdev.Mount(process.MountPath(m.cfg.RunDir, m.id, epoch))
}

func (m *mount) operate(ctx context.Context, epoch uint64, op string) error {
	return m.call(ctx, process.Request{Device: &process.DeviceOp{Volume: m.id, Epoch: epoch, Op: op}})
}

// attach returns a loop device for the volume.
func (m *mount) attach(ctx context.Context, epoch uint64) (blockdev.Loop, error) {
	if err := m.operate(ctx, epoch, process.OpExport); err != nil {
		return blockdev.Loop{}, err
	}
	for deadline := time.Now().Add(time.Second); ; time.Sleep(10 * time.Millisecond) { // a loop device is detached in the background
		loop, err := blockdev.Attach(process.DevicePath(m.cfg.RunDir, m.id, epoch))
		if !errors.Is(err, blockdev.ErrBusy) || time.Now().After(deadline) {
			return loop, err
		}
	}
}

// maintain mounts a formatted volume, and grows, checks and trims it.
func (m *mount) maintain(ctx context.Context, status mirrorstate.Status) {
	dir := m.at(status.Epoch)
	if !dir.Exists() {
		if time.Since(m.failedAt) < mountRetry {
			return
		}
		if err := m.mount(ctx, status.Epoch); err != nil {
			m.set(0, time.Time{}, err)
			return
		}
	}
	err := dir.Check()
	if errors.Is(err, blockdev.ErrStopped) {
		err = fmt.Errorf("%w; its Pods are restarted", err)
		m.set(0, time.Time{}, errors.Join(err, m.operate(ctx, status.Epoch, process.OpEnd)))
		return
	}
	if err == nil && m.size != status.Size {
		if m.tried != status.Size {
			m.set(status.Epoch, time.Time{}, nil) // the Pods need not wait
		}
		m.tried = status.Size
		if err = dir.Grow(process.DevicePath(m.cfg.RunDir, m.id, status.Epoch)); err == nil {
			m.size = status.Size
		}
	}

	m.set(status.Epoch, time.Time{}, err)
	if time.Since(m.trimmed) > trimInterval {
		m.trimmed = time.Now()
		if err := dir.Trim(); err != nil {
			m.log.Warn("cannot discard the free blocks of a mirrored volume", "volume", m.id, "err", err)
		}
	}
}

func (m *mount) mount(ctx context.Context, epoch uint64) error {
	loop, err := m.attach(ctx, epoch)
	if errors.Is(err, blockdev.ErrBusy) && m.unmounted == epoch {
		m.unmounted = 0 // something still holds the previous mount, and only a new epoch cuts it off
		return errors.Join(err, m.operate(ctx, epoch, process.OpEnd))
	}
	if err != nil {
		return err
	}
	defer loop.Close()
	m.size = 0
	m.tried = 0
	m.unmounted = 0
	if err = loop.Mount(ctx, string(m.at(epoch))); errors.Is(err, blockdev.ErrDamaged) {
		m.failedAt = time.Now()
		device := process.DevicePath(m.cfg.RunDir, m.id, epoch)
		return fmt.Errorf(`%w; restore a backup, or run "flock %s e2fsck -y %[2]s" on node %s`, err, device, m.cfg.Name)
	}
	return err
}

// release flushes and unmounts the volume.
func (m *mount) release(ctx context.Context, epoch uint64) error {
	dir := m.at(epoch)
	if !dir.Exists() {
		return nil
	}
	if !dir.Failed() {
		if err := dir.Sync(); err != nil {
			return err
		}
	}
	if err := blockdev.Unmount(string(dir)); err != nil {
		return err
	}
	m.unmounted = epoch
	return m.operate(ctx, epoch, process.OpIdle)
}
