package mirror

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// idleSyncInterval is how often a mount is checked while nothing is written to its device. The
	// kernel writes to it when it finds an error.
	idleSyncInterval = 5 * time.Minute
	// tightSyncInterval applies instead on a disk that is nearly full. Other volumes may then use up
	// the room of an idle one, or need the space of its deleted files.
	tightSyncInterval = 30 * time.Second
	// releasePoll is how often a move checks whether the volume's Pods have stopped.
	releasePoll = 50 * time.Millisecond
	// mountRetry is the delay before a damaged file system is mounted again.
	mountRetry = 10 * time.Second

	// attachTimeout is how long to wait for the previous loop device, which the kernel detaches in
	// the background.
	attachTimeout = time.Second
	attachRetry   = 10 * time.Millisecond
)

// A mount keeps one volume mounted while this node serves it. Its operations can wait for the
// volume's I/O, so each has its own goroutine.
type mount struct {
	supervisor *Supervisor
	id         string
	wake       notify.Signal
	// attachedEpoch is the epoch in which this agent has attached the device and not released it.
	attachedEpoch atomic.Uint64

	// busy is held during operations, and guards the fields of this group. It is acquired before
	// supervisor.mu.
	busy          sync.Mutex
	releasedEpoch uint64 // the epoch in which release unmounted the volume
	onlyEpoch     uint64 // see unmountExcept
	size          int64  // of the file system, if it has been checked in this mount
	offlineErr    error  // why it could not be grown before this mount
	trim          *trim  // nil once its end has been noted
	trims         trimHistory
	deletions     deletionHistory
	limitFailed   bool
	damagedAt     time.Time // when mounting last failed because of a damaged file system

	// These fields are guarded by supervisor.mu.
	epoch    uint64 // in which the volume is mounted; 0 if it is not
	problem  string
	growth   storage.MirrorGrowth
	released time.Time // the leader's request to release the volume, once it has been carried out

	backups   int       // the number of ReadGroup calls that include the volume
	exhausted bool      // see storage.MirrorCopy
	fullUntil time.Time // when the volume was last known to wait for room
	idle      idleState // zero unless the last sync has left nothing to do

	// These two fields are from when syncMounts last woke the mount.
	lastEntry  storage.NodeMirror
	lastStatus mirrorstate.Status
}

// An idleState has the time of a sync, and the counters of the device from before it.
type idleState struct {
	at      time.Time
	written uint64
	flushes uint64
}

// isIdle reports whether a sync can be skipped. The caller holds supervisor.mu.
func (m *mount) isIdle(entry storage.NodeMirror, status mirrorstate.Status) bool {
	interval := idleSyncInterval
	if m.supervisor.diskTight {
		interval = tightSyncInterval
	}

	unwritten := m.idle.written == status.Written && m.idle.flushes == status.Flushes
	if !unwritten || time.Since(m.idle.at) >= interval {
		return false
	}
	return sameState(status, m.lastStatus) && reflect.DeepEqual(entry, m.lastEntry)
}

func (m *mount) setIdle(idle idleState) {
	m.supervisor.mu.Lock()
	defer m.supervisor.mu.Unlock()
	m.idle = idle
}

// syncMounts starts a mount for each volume that this node serves or has left mounted, and wakes
// them, except for the idle ones if skipIdle is set. It reports whether there are any.
func (s *Supervisor) syncMounts(ctx context.Context, skipIdle bool) bool {
	ids := map[string]bool{}
	entries, _ := os.ReadDir(s.cfg.RunDir) // it exists only if there were mirrored volumes
	for _, entry := range entries {
		if id, _, ok := strings.Cut(entry.Name(), "@"); ok { // see process.MountPath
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
			m := &mount{supervisor: s, id: id, wake: notify.New(), trims: trimHistory{at: time.Now()}}
			s.mounts[id] = m
			go m.run(ctx) // not awaited: it may be blocked on a volume when the agent stops
		}
	}

	for id, m := range s.mounts {
		entry := s.assigned[id]
		status := s.copies[id]
		if skipIdle && m.isIdle(entry, status) {
			continue
		}

		m.lastEntry = entry
		m.lastStatus = status
		m.wake.Notify()
	}
	return len(s.mounts) > 0
}

// A nextSync is when a mount needs its next sync.
type nextSync int

const (
	syncWhenWoken nextSync = iota
	syncSoon               // the mount is waiting for Pods to stop
	syncNever              // the mount has been removed from the Supervisor
)

func (m *mount) run(ctx context.Context) {
	for {
		next := m.sync(ctx)
		if next == syncNever {
			return
		}

		var again <-chan time.Time
		if next == syncSoon {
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

// sync makes the mounts match the volume's state.
func (m *mount) sync(ctx context.Context) nextSync {
	m.busy.Lock()
	defer m.busy.Unlock()

	m.setIdle(idleState{})
	entry, status, known := m.state()
	if !known {
		return syncWhenWoken
	}

	if err := m.unmountExcept(status.Epoch); err != nil {
		m.setUnmounted(err)
		return syncWhenWoken
	}

	switch {
	case status.Epoch == 0:
		m.setUnmounted(nil)
		return m.removeIfNotServed()
	case !entry.Release.IsZero() || m.supervisor.isUnmounting():
		return m.releaseIfUnused(ctx, status.Epoch, entry)
	case status.Full && m.isAbandoned(ctx):
		// Its writes must not wait for the days that its data is kept. A new mount could wait too.
		m.setUnmounted(nil)
		if err := m.release(ctx, status.Epoch); err != nil {
			m.setUnmounted(err)
		}
	case len(status.Snapshots.Reverting) > 0:
		m.setUnmounted(errors.New("a revert was interrupted, and the leader has not resumed it yet"))
	case status.Damage.Served:
		m.discardServedDamage(ctx, status)
	case !status.Record.Formatted:
		m.supervisor.cfg.Pods.VolumeChanged(m.id) // the first Pod creates the file system
	default:
		m.maintain(ctx, status)
		m.remountToGrow(ctx, m.supervisor.cfg.Pods.VolumeUsed)
	}
	return syncWhenWoken
}

// state returns the leader's assignment of the volume and its status in the mirror process. known
// is false if either has not been received.
func (m *mount) state() (entry storage.NodeMirror, status mirrorstate.Status, known bool) {
	m.supervisor.mu.Lock()
	defer m.supervisor.mu.Unlock()

	assigned := m.supervisor.assigned
	copies := m.supervisor.copies
	known = assigned != nil && copies != nil
	return assigned[m.id], copies[m.id], known
}

// removeIfNotServed removes the mount from the Supervisor, unless a new epoch has started since sync
// read the status.
func (m *mount) removeIfNotServed() nextSync {
	m.supervisor.mu.Lock()
	defer m.supervisor.mu.Unlock()

	if m.supervisor.copies[m.id].Epoch != 0 {
		return syncWhenWoken
	}
	delete(m.supervisor.mounts, m.id)
	return syncNever
}

// releaseIfUnused releases the volume once its Pods have stopped, and reverts it if the leader has
// requested that. A shutdown does not wait for the Pods.
func (m *mount) releaseIfUnused(ctx context.Context, epoch uint64, entry storage.NodeMirror) nextSync {
	used, err := m.supervisor.cfg.Pods.VolumeUsed(ctx, m.id)
	mayBeUsed := used || err != nil
	if mayBeUsed && !m.supervisor.isUnmounting() {
		return syncSoon
	}

	if err := m.release(ctx, epoch); err != nil {
		m.setUnmounted(err)
		return syncWhenWoken
	}

	m.setReleased(entry.Release)
	m.revert(ctx, epoch, entry)
	return syncWhenWoken
}

// setMounted makes the volume available to Pods. problem may be nil.
func (m *mount) setMounted(epoch uint64, problem error) { m.set(epoch, time.Time{}, problem) }

// setUnmounted makes the volume unavailable to Pods. problem may be nil.
func (m *mount) setUnmounted(problem error) { m.set(0, time.Time{}, problem) }

// setReleased makes the volume unavailable to Pods, and confirms the leader's request to release it.
func (m *mount) setReleased(request time.Time) { m.set(0, request, nil) }

// set records the outcome of an operation. If that is a change, it notifies the leader and the Pods.
func (m *mount) set(epoch uint64, released time.Time, problem error) {
	text := ""
	if problem != nil {
		text = problem.Error()
	}

	m.supervisor.mu.Lock()
	changed := epoch != m.epoch || !released.Equal(m.released) || text != m.problem
	m.epoch = epoch
	m.released = released
	m.problem = text
	m.supervisor.mu.Unlock()
	if !changed {
		return
	}

	if problem != nil {
		m.supervisor.log.Warn("cannot use a mirrored volume", "volume", m.id, "err", problem)
	}
	if epoch != 0 {
		m.supervisor.mounted.Notify()
	}
	m.supervisor.report.Notify()
	m.supervisor.cfg.Pods.VolumeChanged(m.id)
}

// dir returns where the volume is mounted during an epoch.
func (m *mount) dir(epoch uint64) blockdev.Mount {
	return blockdev.Mount(process.MountPath(m.supervisor.cfg.RunDir, m.id, epoch))
}

// device returns where the volume's block device is exported during an epoch.
func (m *mount) device(epoch uint64) string {
	return process.DevicePath(m.supervisor.cfg.RunDir, m.id, epoch)
}

// unmountExcept removes the mounts and devices of other epochs. Their I/O already fails.
func (m *mount) unmountExcept(epoch uint64) error {
	// An epoch that has ended gets no new device, and the directory lists those of all volumes.
	if epoch != 0 && epoch == m.onlyEpoch {
		return nil
	}

	// Glob sorts the paths, so a mount comes before its device.
	paths, err := filepath.Glob(filepath.Join(m.supervisor.cfg.RunDir, m.id+"@*"))
	for _, path := range paths {
		if path == string(m.dir(epoch)) || path == m.device(epoch) {
			continue
		}

		unmountErr := blockdev.Unmount(path)
		err = errors.Join(err, unmountErr)
	}

	if err == nil {
		m.onlyEpoch = epoch
	}
	return err
}

// operate asks the mirror process to act on the volume's device.
func (m *mount) operate(ctx context.Context, epoch uint64, op string) error {
	deviceOp := &process.DeviceOp{Volume: m.id, Epoch: epoch, Op: op}
	return m.supervisor.call(ctx, process.Request{Device: deviceOp})
}

// attach returns a loop device for the volume.
func (m *mount) attach(ctx context.Context, epoch uint64) (blockdev.Loop, error) {
	if err := m.operate(ctx, epoch, process.OpExport); err != nil {
		return blockdev.Loop{}, err
	}
	m.attachedEpoch.Store(epoch)
	return whenDetached(m.device(epoch), blockdev.Attach)
}

// whenDetached calls open for an exported device, and again while its last loop device is attached.
func whenDetached[T any](device string, open func(path string) (T, error)) (T, error) {
	deadline := time.Now().Add(attachTimeout)
	for {
		opened, err := open(device)
		if !errors.Is(err, blockdev.ErrBusy) || time.Now().After(deadline) {
			return opened, err
		}
		time.Sleep(attachRetry)
	}
}

// format creates the file system, mounts it, and fills it durably. After an error, the file system
// is not left mounted.
func (m *mount) format(ctx context.Context, epoch uint64, fill func(dir string) error) error {
	loop, err := m.attach(ctx, epoch)
	if err != nil {
		return err
	}
	defer loop.Close()

	format := loop.Format
	if m.isThin() {
		format = loop.FormatThin
	}
	if err := format(ctx); err != nil {
		return err
	}
	if err := m.mountLoop(ctx, loop, epoch); err != nil {
		return err
	}

	dir := m.dir(epoch)
	err = fill(string(dir))
	if err == nil {
		err = dir.Sync()
	}
	if err != nil {
		unmountErr := blockdev.Unmount(string(dir))
		return errors.Join(err, unmountErr)
	}
	return nil
}

// isThin reports whether the volume is thin. That never changes, so either record will do.
func (m *mount) isThin() bool {
	entry, status, _ := m.state()
	return entry.Record.Thin || status.Record.Thin
}

// mountLoop mounts the file system on a loop device.
func (m *mount) mountLoop(ctx context.Context, loop blockdev.Loop, epoch uint64) error {
	dir := string(m.dir(epoch))
	if m.isThin() {
		return loop.MountThin(ctx, dir)
	}
	return loop.Mount(ctx, dir)
}

// maintain mounts a formatted volume, and checks, grows and trims it.
func (m *mount) maintain(ctx context.Context, status mirrorstate.Status) {
	dir := m.dir(status.Epoch)
	if !dir.Exists() {
		if time.Since(m.damagedAt) < mountRetry {
			return
		}
		if err := m.mount(ctx, status.Epoch); err != nil {
			m.setUnmounted(err)
			return
		}
	}

	err := dir.Check()
	if errors.Is(err, blockdev.ErrStopped) {
		problem := fmt.Errorf("%w; its Pods are restarted", err)
		endErr := m.operate(ctx, status.Epoch, process.OpEnd)
		m.setUnmounted(errors.Join(problem, endErr))
		return
	}
	exhausted := m.syncLimit(ctx, status)
	m.setMounted(status.Epoch, err)
	if err == nil && m.size != status.Size {
		m.grow(status.Epoch)
		exhausted = m.syncLimit(ctx, status)
	}

	trimPending := m.syncTrim(ctx, status)
	if err == nil && m.size == status.Size && !status.Full && !exhausted && !trimPending {
		m.setIdle(idleState{at: time.Now(), written: status.Written, flushes: status.Flushes})
	}
}

func (m *mount) mount(ctx context.Context, epoch uint64) error {
	loop, err := m.attach(ctx, epoch)
	if errors.Is(err, blockdev.ErrBusy) && m.releasedEpoch == epoch {
		// Something still holds the previous mount, and only a new epoch cuts it off.
		m.releasedEpoch = 0
		endErr := m.operate(ctx, epoch, process.OpEnd)
		return errors.Join(err, endErr)
	}
	if err != nil {
		return err
	}
	defer loop.Close()

	m.size = 0
	m.deletions = deletionHistory{}
	m.offlineErr = nil
	m.releasedEpoch = 0
	m.setGrowth(storage.MirrorGrowth{})

	err = m.mountAtFullSize(ctx, loop, epoch)
	if errors.Is(err, blockdev.ErrDamaged) {
		m.damagedAt = time.Now()
		device := m.device(epoch)
		return fmt.Errorf(`%w; restore a backup, or run "flock %s e2fsck -y %s" on node %s`,
			err, device, device, m.supervisor.cfg.Name)
	}
	return err
}

// release flushes and unmounts the volume.
func (m *mount) release(ctx context.Context, epoch uint64) error {
	dir := m.dir(epoch)
	if !dir.Exists() {
		m.attachedEpoch.Store(0)
		return nil
	}

	m.attachedEpoch.Store(epoch) // the previous agent may have mounted it
	m.stopTrim()
	if !dir.Failed() {
		if err := dir.Sync(); err != nil {
			return err
		}
	}
	if err := blockdev.Unmount(string(dir)); err != nil {
		return err
	}

	// The write-back process may have the file system open, and then completes the unmount itself.
	if lock, err := whenDetached(m.device(epoch), blockdev.Lock); err == nil {
		_ = lock.Close() // it was only locked
	}
	m.releasedEpoch = epoch
	m.attachedEpoch.Store(0)

	return m.operate(ctx, epoch, process.OpIdle)
}
