package mirror

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// trimInterval is how often every volume is trimmed, so that resyncs and scrubs skip its free
	// blocks.
	trimInterval = 24 * time.Hour

	// A thin volume is also trimmed when that may free a sixteenth of its data, within these limits.
	trimShare    = 16
	minTrimBytes = 32 << 20
	maxTrimBytes = 1 << 30
	trimPause    = 30 * time.Second // since the last trim

	// On a disk that is nearly full, these apply instead. A volume that has been written to is also
	// trimmed after tightTrimInterval.
	tightTrimBytes    = 2 << 20
	tightTrimPause    = 5 * time.Second
	tightTrimInterval = time.Minute

	// urgentTrimPause applies when writes are about to need the space of deleted files.
	urgentTrimPause = time.Second

	// The shortest runs of free bytes that are discarded. A thin copy allocates in units of that size.
	minReservedRun = 1 << 20
	minThinRun     = 64 << 10
)

// A trimSample is the state of a mounted thin volume.
type trimSample struct {
	used      int64 // by the file system
	allocated int64 // by the image
	written   uint64
	snapshots []string // IDs
	tight     bool     // the disk is nearly full
}

// A trimHistory decides when to trim a thin volume. The image's excess is what it has allocated
// beyond the file system's usage. Trims free only a part of that: not the journal, for example, or
// the blocks that snapshots need.
type trimHistory struct {
	at    time.Time // when the last trim ended, or the mount was created
	floor int64     // the excess that a trim would probably leave

	// These describe the last trim.
	left      int64 // the excess after it
	written   uint64
	snapshots []string
}

// next returns when to trim, or the zero time if a trim would not free enough.
func (h *trimHistory) next(sample trimSample) time.Time {
	excess := sample.allocated - sample.used
	h.floor = min(h.floor, excess)

	snapshotDeleted := slices.ContainsFunc(h.snapshots, func(id string) bool { return !slices.Contains(sample.snapshots, id) })
	if snapshotDeleted {
		h.floor = min(h.floor, 0)
	}

	gain := excess - h.floor
	switch {
	case sample.tight && gain >= tightTrimBytes:
		return h.at.Add(tightTrimPause)
	case sample.tight && sample.written != h.written:
		return h.at.Add(tightTrimInterval)
	case gain >= min(max(sample.used/trimShare, minTrimBytes), maxTrimBytes):
		return h.at.Add(trimPause)
	}
	return time.Time{}
}

// record notes a trim, with the samples from before and after it. The floor rises only after two
// trims, because one misses the deletions that were not committed yet.
func (h *trimHistory) record(before, after trimSample, now time.Time) {
	left := after.allocated - max(before.used, after.used)
	h.floor = min(h.left, left)

	h.at = now
	h.left = left
	h.written = before.written
	h.snapshots = before.snapshots
}

// A trim runs in the background, because it takes long and may wait for the volume.
type trim struct {
	before trimSample
	held   bool // it includes the free blocks that snapshots need
	cancel context.CancelFunc
	done   chan struct{}
}

// syncTrim starts a trim if one is due. It reports whether the mount needs another sync soon. The
// caller holds m.busy.
func (m *mount) syncTrim(ctx context.Context, status mirrorstate.Status) (pending bool) {
	sample, isThin := m.sampleThin(status)
	now := time.Now()

	if running := m.trim; running != nil {
		select {
		case <-running.done:
		default:
			return true
		}

		m.trim = nil
		m.trims.at = now
		if isThin {
			m.trims.record(running.before, sample, now)
			m.deletions.trimmedAll = running.held || len(running.before.snapshots) == 0
		}
	}

	// The status omits the snapshots of backups, which would have to save the discarded data.
	if m.isBackedUp() {
		return true
	}

	var due time.Time
	if isThin {
		due = m.trims.next(sample)
	}
	if m.mustTrimHeld() || m.deletions.usesAdvance() {
		due = m.trims.at.Add(urgentTrimPause)
	}
	pending = !due.IsZero()
	if pending && !now.Before(due) || now.Sub(m.trims.at) > trimInterval {
		m.startTrim(ctx, status, sample)
		return true
	}
	return pending
}

// sampleThin measures a thin volume. It returns false for another one, and after an error.
func (m *mount) sampleThin(status mirrorstate.Status) (trimSample, bool) {
	if !status.Record.Thin {
		return trimSample{}, false
	}

	used, _, _, usageErr := m.dir(status.Epoch).Usage()
	allocated, imageErr := mirror.Dir(m.supervisor.copyDir(m.id)).Allocated()
	sample := trimSample{
		used:      used,
		allocated: allocated,
		written:   status.Written,
		tight:     status.Full || m.supervisor.isDiskTight(),
	}
	for _, snapshot := range status.Snapshots.List {
		sample.snapshots = append(sample.snapshots, snapshot.ID)
	}
	return sample, usageErr == nil && imageErr == nil
}

func (m *mount) startTrim(ctx context.Context, status mirrorstate.Status, before trimSample) {
	ctx, cancel := context.WithCancel(ctx)
	running := &trim{before: before, held: m.mustTrimHeld(), cancel: cancel, done: make(chan struct{})}
	m.trim = running

	go func() { // not awaited: it may be blocked on the volume when the agent stops
		defer m.wake.Notify()
		defer close(running.done)
		defer cancel()

		err := m.discardFree(ctx, status, running.held)
		if err != nil && ctx.Err() == nil {
			m.supervisor.log.Warn("cannot discard the free blocks of a mirrored volume", "volume", m.id, "err", err)
		}
	}()
}

// stopTrim returns when no trim has the file system open. The caller holds m.busy.
func (m *mount) stopTrim() {
	if m.trim != nil {
		m.trim.cancel()
		<-m.trim.done
		m.trim = nil
	}
}

// discardFree discards the free blocks of the mounted volume. Unless held is true, it leaves those that
// a snapshot needs.
func (m *mount) discardFree(ctx context.Context, status mirrorstate.Status, held bool) error {
	if m.supervisor.isLimited(m.id) { // its deleted files are already offered as free space
		if err := m.dir(status.Epoch).Commit(); err != nil {
			return err
		}
	}

	ranges := []blockdev.Range{{Start: 0, End: status.Size}}
	minRun := int64(minReservedRun)

	if status.Record.Thin {
		groups, err := blockdev.GroupsWithData(filepath.Join(m.supervisor.copyDir(m.id), mirror.ImageFile))
		if err != nil {
			return err
		}
		ranges = groups
		minRun = minThinRun
	}

	if len(status.Snapshots.List) > 0 && !held {
		device := &process.DeviceRef{Volume: m.id, Epoch: status.Epoch}
		answer, err := m.supervisor.ask(ctx, process.Request{Trimmable: device})
		if err != nil {
			return err
		}
		ranges = intersect(ranges, answer.Ranges)
	}
	return m.dir(status.Epoch).Trim(ctx, ranges, minRun)
}

// intersect returns the parts that two ascending lists of ranges have in common.
func intersect(a []blockdev.Range, b []mirror.Range) (common []blockdev.Range) {
	for len(a) > 0 && len(b) > 0 {
		part := blockdev.Range{Start: max(a[0].Start, b[0].Start), End: min(a[0].End, b[0].End)}
		if part.Start < part.End {
			common = append(common, part)
		}

		if a[0].End < b[0].End {
			a = a[1:]
		} else {
			b = b[1:]
		}
	}
	return common
}
