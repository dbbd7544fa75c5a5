package mirror

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// grow extends the mounted file system to the size of its device, and records the outcome. A failure
// does not affect the Pods.
func (m *mount) grow(epoch uint64) {
	dir := m.dir(epoch)
	growErr := dir.Grow(m.device(epoch))
	size, err := dir.Size(m.device(epoch))
	if err != nil {
		return // the next sync checks the file system, and tries again
	}

	growth := storage.MirrorGrowth{FileSystemSize: size}
	switch {
	case growErr == nil:
		m.offlineErr = nil
	case m.offlineErr != nil:
		growth.Problem = m.offlineErr.Error()
	default:
		if pathErr, ok := errors.AsType[*fs.PathError](growErr); ok {
			growErr = pathErr.Err // the path means nothing to users
		}
		growth.Problem = growErr.Error()
		growth.AtNextMount = true
	}

	m.size = size
	m.setGrowth(growth)
}

func (m *mount) setGrowth(growth storage.MirrorGrowth) {
	m.supervisor.mu.Lock()
	changed := growth != m.growth
	m.growth = growth
	m.supervisor.mu.Unlock()
	if !changed {
		return
	}

	if growth.Problem != "" {
		m.supervisor.log.Warn("cannot grow a mirrored volume", "volume", m.id, "err", growth.Problem)
	}
	m.supervisor.report.Notify()
}

// mountAtFullSize mounts the file system and grows it. If the kernel cannot do that, it grows the
// file system while it is unmounted. That is the second choice, because it takes a full check and
// is not protected by the journal.
func (m *mount) mountAtFullSize(ctx context.Context, loop blockdev.Loop, epoch uint64) error {
	dir := m.dir(epoch)
	if err := m.mountLoop(ctx, loop, epoch); err != nil {
		return err
	}
	if dir.Grow(m.device(epoch)) == nil {
		return nil
	}

	m.setUnmounted(nil)
	m.supervisor.log.Info("growing a mirrored volume before it is mounted", "volume", m.id)
	if err := blockdev.Unmount(string(dir)); err != nil {
		return err
	}
	m.snapshotBeforeResize(ctx, epoch)
	err := loop.Grow(ctx)
	if ctx.Err() == nil { // an interrupted attempt is repeated
		m.offlineErr = err
	}
	return m.mountLoop(ctx, loop, epoch)
}

// snapshotBeforeResize keeps a way back from a resize that a power failure interrupts. The volume
// grows even without one, as it does in clusters that do not support snapshots yet.
func (m *mount) snapshotBeforeResize(ctx context.Context, epoch uint64) {
	if entry, _, _ := m.state(); !entry.KeepOverwritten {
		return
	}

	cut := &process.Cut{
		ID:      mirrorstate.ResizePrefix + rand.Text(),
		Devices: []process.DeviceRef{{Volume: m.id, Epoch: epoch}},
	}
	if err := m.supervisor.call(ctx, process.Request{Cut: cut}); err != nil {
		m.supervisor.log.Warn("cannot take a snapshot before growing a mirrored volume", "volume", m.id, "err", err)
	}
}

// awaitsRemount reports whether the file system must be mounted again in order to grow.
func (m *mount) awaitsRemount() bool {
	m.supervisor.mu.Lock()
	defer m.supervisor.mu.Unlock()

	entry := m.supervisor.assigned[m.id]
	leaving := !entry.Release.IsZero() || !entry.Conversion.Since.IsZero() || m.supervisor.unmounting
	return m.growth.AtNextMount && m.epoch != 0 && !leaving
}

// remountToGrow mounts the volume again if it needs that to grow, unless inUse reports a user. The
// caller holds m.busy.
func (m *mount) remountToGrow(ctx context.Context, inUse func(ctx context.Context, id string) (bool, error)) {
	if !m.awaitsRemount() {
		return
	}
	if used, err := inUse(ctx, m.id); used || err != nil {
		return
	}
	_, status, known := m.state()
	if !known || status.Epoch == 0 {
		return
	}

	m.setUnmounted(nil)
	if err := m.release(ctx, status.Epoch); err != nil {
		m.setUnmounted(err)
		return
	}
	m.maintain(ctx, status)
}

// growBeforeStart grows the volumes that wait for their next mount and have no running container. A
// volume stays mounted between a Pod and its successor, so a restart would otherwise not help.
func (s *Supervisor) growBeforeStart(ctx context.Context, ids []string) {
	for _, id := range ids {
		mount, _, err := s.lookUp(id)
		if err != nil || !mount.awaitsRemount() {
			continue
		}

		mount.busy.Lock()
		mount.remountToGrow(ctx, s.cfg.Pods.VolumeInContainer)
		mount.busy.Unlock()
	}
}
