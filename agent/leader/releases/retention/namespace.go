package retention

import (
	"cmp"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

// Reasons has the snapshots to keep, by their ID or by the request that is still taking them.
type Reasons map[string]storage.KeepReason

// ForNamespace combines the verdicts of all Histories in a namespace. A Deployment of a project has
// snapshots of its own. Those from before the project's latest release only get the places that the
// project leaves in their volumes.
func ForNamespace(histories []*release.History, find Finder) Reasons {
	t := tally{reasons: Reasons{}, counts: map[string]int{}}
	covered := map[string]time.Time{} // by volume, the time of the project's latest snapshot
	var ofDeployments []*Verdict

	for _, h := range histories {
		if pending := cmp.Or(h.Pending(), h.PendingDirectories()); pending != nil {
			t.reasons[pending.Data.Request] = storage.KeepNewest
		}

		kept := where(Decide(h, find), func(v *Verdict) bool { return v.Reason != "" })
		if !h.IsProject() && h.Undo == nil {
			ofDeployments = append(ofDeployments, kept...)
			continue
		}
		for _, v := range slices.Backward(kept) {
			t.add(v)
			for _, claim := range v.claims() {
				if h.IsProject() {
					covered[claim.Volume] = v.Snapshot.At
				}
			}
		}
	}

	isFull := func(claim storage.ReleaseClaim) bool { return t.counts[claim.Volume] >= storage.MaxReleaseSnapshots }
	for _, v := range ofDeployments {
		superseded := slices.ContainsFunc(v.claims(), func(claim storage.ReleaseClaim) bool {
			return covered[claim.Volume].After(v.Snapshot.At)
		})
		if superseded && v.Reason.IsWayBack() {
			v.Reason = storage.KeepRecent
		}
		if !superseded || !slices.ContainsFunc(v.claims(), isFull) {
			t.add(v)
		}
	}
	return t.reasons
}

func (v *Verdict) claims() []storage.ReleaseClaim { return v.Release.Data.In(storage.ClaimSaved) }

type tally struct {
	reasons Reasons
	counts  map[string]int // by volume, the snapshots that count toward the limit
}

// add keeps the snapshots of a verdict, unless another History shares them and has done so.
func (t tally) add(v *Verdict) {
	if data := v.Release.Data; data.DirectoriesAre(storage.ClaimSaved) {
		t.reasons[data.Directories.Snapshot] = v.Reason
	}

	isKept := func(claim storage.ReleaseClaim) bool { return t.reasons[claim.Snapshot] != "" }
	for _, claim := range slices.DeleteFunc(v.claims(), isKept) {
		t.reasons[claim.Snapshot] = v.Reason
		if v.Reason != storage.KeepSetAside && !keptByUser(v) {
			t.counts[claim.Volume]++
		}
	}
}
