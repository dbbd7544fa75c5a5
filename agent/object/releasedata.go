package object

import (
	"cmp"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

// SnapshotFinder returns a function that finds a complete snapshot of a release's data, or nil. It
// prefers one that a user keeps. The function reads each volume only once.
func SnapshotFinder(store Getter, namespace string) func(*release.Data) *storage.Snapshot {
	mirrors := map[string]*storage.MirrorState{}
	directories := sync.OnceValue(func() *directory.State {
		s, _ := DirectoriesOf(store, namespace) // the controller reports the error
		return cmp.Or(s, &directory.State{})
	})

	return func(data *release.Data) (found *storage.Snapshot) {
		if data.DirectoriesAre(storage.ClaimSaved) {
			if snapshot := directories().Snapshot(data.Directories.Snapshot); snapshot != nil {
				found = &snapshot.Snapshot
			}
		}

		for _, claim := range data.In(storage.ClaimSaved) {
			if mirrors[claim.Volume] == nil {
				mirrors[claim.Volume] = MirrorOf(store, claim.Volume)
			}
			if mirrors[claim.Volume] == nil {
				continue
			}

			snapshot := mirrors[claim.Volume].Snapshot(claim.Snapshot)
			if snapshot == nil || snapshot.Phase != storage.SnapshotReady {
				continue
			}
			if found == nil || snapshot.KeptByUser() {
				found = snapshot
			}
		}
		return found
	}
}

// directoriesKeptUntil returns when the snapshot of a release's directories expires, or the zero time if none
// of them can return. isLost reports a snapshot that has failed, is pending, or no longer has what it had.
func directoriesKeptUntil(store Getter, namespace string, data *release.Data) (until time.Time, isLost bool) {
	if data == nil || data.Directories == nil {
		return time.Time{}, false
	}
	snapshot := DirectorySnapshot(store, namespace, data.Directories.Snapshot)
	if snapshot == nil {
		return time.Time{}, true
	}

	for _, m := range snapshot.Members {
		isReplaced := m.Volume != "" && VolumeReplaced(store, namespace, storage.ReleaseClaim{Claim: m.Name, Volume: m.Volume})
		lacksClaim := m.Volume != "" && m.Problem != "" && !m.Quiet
		if !m.Lost.IsZero() || isReplaced || lacksClaim {
			return time.Time{}, true
		}
		if m.Problem == "" && !m.Shared {
			until = snapshot.KeptUntil()
		}
	}
	return until, false
}

// MaxAttemptGap is how long after a failed release its snapshot remains the default for undoing the next.
const MaxAttemptGap = 24 * time.Hour

// DataIsOutdated reports whether a project ran for more than MaxAttemptGap between the snapshot of
// target's data and its newest apply. An undo of that apply must not return so far by default.
func DataIsOutdated(store Getter, h *release.History, target *release.Release) bool {
	if target == nil || h.Head().Origin == release.ByUndo {
		return false
	}
	snapshot := SnapshotFinder(store, h.Namespace)(target.Data)
	return snapshot != nil && h.Head().At.Sub(snapshot.At) > MaxAttemptGap
}
