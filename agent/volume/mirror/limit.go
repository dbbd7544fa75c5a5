package mirror

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// minAvailable is the free space below which a limited volume is reported as exhausted.
const minAvailable = 4 << 20

// A spaceSample is the state of a mounted, limited volume, in bytes.
type spaceSample struct {
	used int64 // by the file system
	// excess is what the image has allocated beyond that and the file system's overhead, and
	// untrimmable the part that the last trims have left. Neither is negative.
	excess      int64
	untrimmable int64
	newest      time.Time // of the snapshots; zero if there is none
	spared      bool      // growth spares one of the snapshots

	diskSize int64
	diskFree int64
}

// A deletionHistory follows the space of deleted files during one mount. The file system offers that
// space at once, so the node must be able to free it.
type deletionHistory struct {
	last        spaceSample
	usedAtMount int64

	// These are the usage and the excess at the time of the newest snapshot.
	usedBefore   int64
	excessBefore int64

	// fragments is the excess that remains after a trim of all free blocks.
	fragments int64
	// trimmedAll is true from the end of such a trim until the next sample.
	trimmedAll bool
	heldBy     time.Time // as in mirror.Deletions
}

// add records a sample, and returns what the copies need to know.
func (h *deletionHistory) add(sample spaceSample) mirror.Deletions {
	previous := h.last
	h.last = sample

	// A new snapshot causes a sample at once. The usage at one from before the first sample is unknown.
	if previous.diskSize == 0 {
		h.usedAtMount = sample.used
		h.excessBefore = sample.excess
	} else if sample.newest.After(previous.newest) {
		h.usedBefore = sample.used
		h.excessBefore = sample.excess
	}

	h.fragments = min(h.fragments, sample.untrimmable)
	if h.trimmedAll {
		h.trimmedAll = false
		h.fragments = sample.untrimmable
		h.excessBefore = sample.untrimmable
	}

	if h.snapshotHoldsDeleted() || h.advanceCannotBeRepaid() {
		h.heldBy = sample.newest
	}
	return mirror.Deletions{Untrimmed: max(sample.excess-h.fragments, 0), HeldBy: h.heldBy}
}

// snapshotHoldsDeleted reports whether more data from before the newest snapshot has been deleted than
// the slack covers. Files that were both written and deleted since then do not count: trims free them.
func (h *deletionHistory) snapshotHoldsDeleted() bool {
	slack := headroom.Slack(h.last.diskSize)
	if h.last.newest.IsZero() {
		return false
	}

	hasShrunk := h.usedBefore-h.last.used > slack
	survivedTrims := h.last.untrimmable-h.excessBefore > slack
	return hasShrunk || survivedTrims
}

// advanceCannotBeRepaid reports whether the accepted writes need half of the advance, and the newest
// snapshot holds more than all of it in files that were deleted before that snapshot. The file system
// offers their space too. Once writes wait for it, no trim can free it.
func (h *deletionHistory) advanceCannotBeRepaid() bool {
	advance := headroom.MaxAdvance(h.last.diskSize)
	if h.last.newest.IsZero() || h.excessBefore-h.fragments <= advance {
		return false
	}

	// Data that is still in the page cache counts as used, and so lowers the excess.
	accepted := max(h.excessBefore-h.last.excess, 0)
	room := h.last.diskFree - headroom.ForWrites(h.last.diskSize)
	return accepted-room > advance/2
}

// usesAdvance reports whether the image has grown into the headroom, and a trim can repay that.
func (h *deletionHistory) usesAdvance() bool {
	isOverdrawn := h.last.diskFree < headroom.ForWrites(h.last.diskSize)
	return isOverdrawn && h.last.excess-h.last.untrimmable >= tightTrimBytes
}

// mustTrimHeld reports whether to trim the free blocks that snapshots need. That only moves them to an
// undo file, but dropping the snapshot then frees them at once. It is done late, because a revert
// needs room to move them back.
func (h *deletionHistory) mustTrimHeld() bool {
	slack := headroom.Slack(h.last.diskSize)
	isShort := h.last.diskFree < headroom.ForWrites(h.last.diskSize)+2*slack
	if h.last.newest.IsZero() || !isShort || h.trimmedAll {
		return false
	}

	if hasYielded := !h.heldBy.Before(h.last.newest); hasYielded {
		return h.last.excess-h.fragments > slack
	}
	// In the undo file of a spared snapshot, the blocks would no longer count as free.
	return !h.last.spared && h.last.untrimmable-h.fragments > slack
}

// syncLimit makes a limited volume show the free space of its disks, and reports whether none is left.
// After an error, the last limit stays, or writes wait for room. The caller holds m.busy.
func (m *mount) syncLimit(ctx context.Context, status mirrorstate.Status) (exhausted bool) {
	s := m.supervisor

	var err error
	if s.isLimited(m.id) {
		exhausted, err = m.limit(ctx, status)
	} else {
		m.deletions = deletionHistory{}
	}
	if err != nil && !m.limitFailed && ctx.Err() == nil {
		s.log.Warn("cannot limit the free space of a thin volume", "volume", m.id, "err", err)
	}
	m.limitFailed = err != nil

	s.mu.Lock()
	defer s.mu.Unlock()

	if m.exhausted != exhausted {
		m.exhausted = exhausted
		s.report.Notify()
		s.filled.Notify()
	}
	return exhausted
}

// mustTrimHeld is false if the mirror process lacks the limit, because it would drop the snapshots. The
// caller holds m.busy.
func (m *mount) mustTrimHeld() bool { return !m.limitFailed && m.deletions.mustTrimHeld() }

func (s *Supervisor) isLimited(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.cfg.DiskSpace != nil && s.desired != nil && s.desired.Options[id].Room.Limited
}

// limit measures the volume, and passes the result to the mirror process.
func (m *mount) limit(ctx context.Context, status mirrorstate.Status) (exhausted bool, err error) {
	s := m.supervisor
	allocated, err := mirror.Dir(s.copyDir(m.id)).Allocated()
	if err != nil {
		return false, err
	}
	space, err := m.dir(status.Epoch).Space()
	if err != nil {
		return false, err
	}

	sample := spaceSample{used: space.Used, excess: max(allocated-space.Used-space.Overhead, 0)}
	sample.untrimmable = min(max(m.trims.floor-space.Overhead, 0), sample.excess)
	entry, _, _ := m.state()
	for _, snapshot := range status.Snapshots.List {
		sample.newest = snapshot.Time
		sample.spared = sample.spared || time.Now().Before(entry.Room.Snapshots[snapshot.ID].SparedUntil)
	}
	sample.diskSize, sample.diskFree, err = s.cfg.DiskSpace()
	if err != nil {
		return false, err
	}

	deletions := m.deletions.add(sample)
	err = s.call(ctx, process.Request{Limit: &process.Limit{
		Device:      process.DeviceRef{Volume: m.id, Epoch: status.Epoch},
		Loop:        space.Device,
		Size:        space.Size,
		Overhead:    space.Overhead,
		UsedAtMount: m.deletions.usedAtMount,
		Deletions:   deletions,
	}})
	return space.IsReduced() && space.Available < minAvailable, err
}

// roomPolicy returns the policy of a copy on this node. The size of an image says nothing about its
// data on a file system that cannot reserve space, so such a volume is not limited. The caller holds
// s.starting.
func (s *Supervisor) roomPolicy(policy mirrorstate.RoomPolicy) mirrorstate.RoomPolicy {
	if policy.Limited {
		s.warnUnlessReserving()
		policy.Limited = !s.cannotReserve
	}
	return policy
}
