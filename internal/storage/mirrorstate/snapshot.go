package mirrorstate

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// MaxSnapshots limits the snapshots of a copy, apart from those of a resync and of backups.
const MaxSnapshots = 64

// The prefixes of the IDs that nodes choose. The leader chooses all others. An ID names the same
// content on each copy that has it.
const (
	// ResyncPrefix marks the state of a mirror before a resync changed it. A copy has at most one.
	ResyncPrefix = "resync-"
	// ScrubPrefix marks the state of a mirror before a scrub overwrote blocks that differed.
	ScrubPrefix = "scrub-"
	// ResizePrefix marks the state of a volume before its file system was grown without a journal.
	ResizePrefix = "resize-"
	// BackupPrefix marks a snapshot that only a running backup reads. Nodes do not report it.
	BackupPrefix = "backup-"
	// RetiredPrefix marks a whole copy that no longer belongs to its volume, but may have the only
	// instance of some writes. The Unix time of its retirement follows.
	RetiredPrefix = "retired-"
)

// IsResyncSnapshot reports whether an ID has the ResyncPrefix.
func IsResyncSnapshot(id string) bool { return strings.HasPrefix(id, ResyncPrefix) }

// IsBackupSnapshot reports whether an ID has the BackupPrefix.
func IsBackupSnapshot(id string) bool { return strings.HasPrefix(id, BackupPrefix) }

// A Snapshot is an earlier state that a copy can still read.
type Snapshot struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	// Bytes is the disk space of the blocks that changed before the copy's next snapshot.
	Bytes int64 `json:"bytes,omitempty"`
	// Changed is the size of all blocks that changed since, including those that were empty. It is
	// always 0 in release 0.5.0.
	Changed int64 `json:"changed,omitempty"`
	// RoomToRevert is the free disk space that a revert to the snapshot needs. It is 0 only in release
	// 0.5.0. RoomToDiscard is the same for a revert that does not keep the newer data.
	RoomToRevert  int64 `json:"roomToRevert,omitempty"`
	RoomToDiscard int64 `json:"roomToDiscard,omitempty"`
}

// A LostSnapshot was dropped by a copy, for lack of space or because it was damaged.
type LostSnapshot struct {
	ID    string `json:"id"`
	Cause string `json:"cause"`
}

// Snapshots describes the snapshots of one copy.
type Snapshots struct {
	// Known is false while the copy is not open, and for the mirror process of release 0.4.0.
	Known bool       `json:"known,omitempty"`
	List  []Snapshot `json:"list,omitempty"` // oldest first
	// Lost has the latest snapshots that the copy has dropped since it was started.
	Lost []LostSnapshot `json:"lost,omitempty"`
	// Reverting is set while the copy may hold a mixture of two states. It has the IDs of their
	// snapshots, with the target first.
	Reverting []string `json:"reverting,omitempty"`
}

// Has reports whether the copy has a snapshot.
func (s Snapshots) Has(id string) bool {
	return slices.ContainsFunc(s.List, func(snapshot Snapshot) bool { return snapshot.ID == id })
}

// Resync returns the snapshot that protects the copy during a resync.
func (s Snapshots) Resync() (Snapshot, bool) {
	for _, snapshot := range s.List {
		if IsResyncSnapshot(snapshot.ID) {
			return snapshot, true
		}
	}
	return Snapshot{}, false
}

// Bytes returns the disk space of all snapshots.
func (s Snapshots) Bytes() int64 {
	var total int64
	for _, snapshot := range s.List {
		total += snapshot.Bytes
	}
	return total
}

// ChangedSince returns how much data a revert to a snapshot sets aside. For the mirror process of
// release 0.5.0, only the overwritten data is known.
func (s Snapshots) ChangedSince(id string) int64 {
	for i, snapshot := range s.List {
		if snapshot.ID == id {
			return cmp.Or(snapshot.Changed, Snapshots{List: s.List[i:]}.Bytes())
		}
	}
	return 0
}

// SameState reports whether two descriptions are equal, apart from the sizes.
func (s Snapshots) SameState(other Snapshots) bool {
	sameID := func(a, b Snapshot) bool { return a.ID == b.ID }
	return s.Known == other.Known &&
		slices.EqualFunc(s.List, other.List, sameID) &&
		slices.Equal(s.Lost, other.Lost) &&
		slices.Equal(s.Reverting, other.Reverting)
}
