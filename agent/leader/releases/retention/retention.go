// Package retention decides which snapshots of releases are kept, and why. It reads no clock: a
// snapshot expires by itself, and then no longer takes part.
package retention

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	// recent is the number of newest snapshots that are kept whatever their day.
	recent = 3
	// maxSuccesses limits the snapshots from before releases that succeeded. The other two places are
	// for the first and the latest of a series of attempts, which therefore displace nothing.
	maxSuccesses = storage.MaxReleaseSnapshots - 2
)

// A Finder returns a snapshot of a release's data, or nil if none exists. The data may be nil.
type Finder func(*release.Data) *storage.Snapshot

// A Verdict is the decision about the snapshot of the data that a release has left.
type Verdict struct {
	Release  *release.Release
	Snapshot *storage.Snapshot
	Reason   storage.KeepReason // empty if the snapshot is deleted
}

// Decide returns a verdict for each release of h that has a snapshot, newest first. Data that an undo
// has set aside and snapshots that a user keeps do not count toward the limit.
func Decide(h *release.History, find Finder) []*Verdict {
	var all, cuts, successes []*Verdict
	for i := range slices.Backward(h.Releases) {
		r := &h.Releases[i]
		v := &Verdict{Release: r, Snapshot: find(r.Data)}
		if v.Snapshot == nil {
			continue
		}

		all = append(all, v)
		if r.Data.SetAside {
			v.Reason = storage.KeepSetAside
			continue
		}
		cuts = append(cuts, v)
		if nextSucceeded(h, i) {
			successes = append(successes, v)
		}
	}

	isTarget := func(v *Verdict) bool { return isUndoTarget(h, v.Release) }
	keep(newest(cuts, 1), storage.KeepNewest)
	keep(newest(successes, 1), storage.KeepLastSuccess)
	keep(where(cuts, isTarget), storage.KeepUndoTarget)
	keep(where(cuts, keptByUser), storage.KeepByUser)

	latest := newest(successes, recent)
	isOlder := func(v *Verdict) bool { return !slices.Contains(latest, v) && !keptByUser(v) }
	keep(latest, storage.KeepRecent)
	keep(newest(where(firstOfEachDay(successes), isOlder), maxSuccesses-recent), storage.KeepFirstOfDay)

	// Failed attempts get the places that remain.
	fill := func(list []*Verdict, reason storage.KeepReason) {
		taken := where(cuts, func(v *Verdict) bool { return v.Reason != "" && !keptByUser(v) })
		attempts := where(list, func(v *Verdict) bool { return v.Reason == "" && !slices.Contains(successes, v) })
		keep(newest(attempts, storage.MaxReleaseSnapshots-len(taken)), reason)
	}
	fill(where(cuts, func(v *Verdict) bool { return v.Release.Outcome == release.Succeeded }), storage.KeepFirstAttempt)
	fill(newest(cuts, recent), storage.KeepRecent)
	fill(firstOfEachDay(cuts), storage.KeepFirstOfDay)
	return all
}

// Apply removes from h the data that Decide does not keep, and then the releases beyond the limits.
func Apply(h *release.History, find Finder) {
	for i := range h.Releases {
		if data := h.Releases[i].Data; data != nil {
			data.NextFailed = !nextSucceeded(h, i)
		}
	}

	for _, v := range Decide(h, find) {
		if v.Reason == "" {
			v.Release.Data = nil
		}
	}
	h.Trim(func(r *release.Release) bool { return find(r.Data) != nil })
}

// nextSucceeded reports whether the release that inherited the data of h.Releases[i] has succeeded.
// For a Deployment, that is known only once that revision has been replaced too.
func nextSucceeded(h *release.History, i int) bool {
	r := &h.Releases[i]
	if i == len(h.Releases)-1 {
		return false
	}

	number := r.Next
	if h.IsProject() {
		number = r.Number + 1
	}
	if next := &h.Releases[i+1]; next.Number == number {
		return next.Outcome == release.Succeeded
	}
	return !r.Data.NextFailed
}

// isUndoTarget reports whether an undo returns to r, or would by default.
func isUndoTarget(h *release.History, r *release.Release) bool {
	for u := h.Undo; u != nil; u = u.Replaced {
		if u.To == r.Number {
			return true
		}
	}
	if h.Trial.Active() && h.Trial.Previous == r.Number {
		return true
	}
	return r == h.LastGood() || r.Number == h.Head().ReturnsTo
}

func keptByUser(v *Verdict) bool { return v.Snapshot.KeptByUser() }

// keep gives a reason to the verdicts that have none.
func keep(list []*Verdict, reason storage.KeepReason) {
	for _, v := range list {
		if v.Reason == "" {
			v.Reason = reason
		}
	}
}

func newest(list []*Verdict, count int) []*Verdict { return list[:max(0, min(count, len(list)))] }

func where(list []*Verdict, match func(*Verdict) bool) []*Verdict {
	return slices.DeleteFunc(slices.Clone(list), func(v *Verdict) bool { return !match(v) })
}

func firstOfEachDay(list []*Verdict) (firsts []*Verdict) {
	day := func(v *Verdict) string { return v.Snapshot.At.UTC().Format(time.DateOnly) }
	for i, v := range list {
		if i == len(list)-1 || day(list[i+1]) != day(v) {
			firsts = append(firsts, v)
		}
	}
	return firsts
}
