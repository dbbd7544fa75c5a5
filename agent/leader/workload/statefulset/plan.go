package statefulset

import (
	"cmp"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object/core"
)

const (
	// trialSettlesIn takes the place of object.SettlesIn while a revision is to replace a healthy
	// one: a version that ends at once stops at its first Pod.
	trialSettlesIn = 3 * time.Second
)

// A strategy is what a StatefulSet asks for.
type strategy struct {
	start     int // the first ordinal
	replicas  int
	partition int // how many of the first Pods keep the revision that they have
	minReady  time.Duration
	parallel  bool // Pods are made and removed without waiting for each other
	onDelete  bool // a Pod gets the new revision when a person deletes it

	unavailable int                   // how many may be missing while they are replaced, 1 if less
	stays       map[int]time.Duration // how long a Pod that has ended stays, by ordinal; workload.EndedStays if not named

	update string          // the Revision that the template asks for
	stable string          // the last healthy one before it, which Pods go back to while it is on trial; "": there is none
	proven map[string]bool // Revisions that were healthy once
}

// A step is what to do about the difference.
type step struct {
	create []creation
	remove []removal
	again  time.Duration // look again then, without anything having changed; 0: no need
}

type creation struct {
	ordinal  int
	revision string
}

type removal struct {
	pod *cache.Pod
	why string
}

// outdated is why a Pod goes that is to be replaced by one of the new revision.
const outdated = "its template is replaced"

// revisionOf returns the Revision that a Pod is of.
func revisionOf(p *cache.Pod) string { return p.Labels[appsv1.ControllerRevisionHashLabelKey] }

// Plan says how to get from the Pods that there are, by ordinal, to what is wanted, one step
// at a time: it is asked again after each change. A Pod is there until its node has said that it
// is gone, and none is made for an ordinal that has one.
func (w strategy) Plan(have map[int]*cache.Pod, now time.Time) step {
	var d step
	w.removeEnded(&d, have, now)
	w.removeBroken(&d, have)
	w.removeSurplus(&d, have, now)
	w.fillUp(&d, have, now)
	if len(d.create)+len(d.remove) > 0 {
		return d
	}
	if w.evict(&d, have, now); len(d.remove) == 0 {
		w.replaceOutdated(&d, have, now)
	}
	return d
}

func (w strategy) wants(ordinal int) bool { return ordinal >= w.start && ordinal < w.start+w.replicas }

// available tells whether a Pod has been ready for long enough, and has it looked at again if
// not yet.
func (w strategy) available(d *step, p *cache.Pod, now time.Time) bool {
	if p == nil || !p.Active() || !p.Ready {
		return false
	}
	need := w.minReady
	switch {
	case p.Probed:
	case w.stable != "" && revisionOf(p) == w.update:
		need = max(need, trialSettlesIn)
	default:
		need = max(need, core.SettlesIn)
	}
	left := need - now.Sub(p.Since)
	if need > 0 && left > 0 {
		d.lookAgain(left)
		return false
	}
	return true
}

// removeEnded lets go of Pods that have ended, whatever they ended with.
func (w strategy) removeEnded(d *step, have map[int]*cache.Pod, now time.Time) {
	for _, ordinal := range slices.Sorted(maps.Keys(have)) {
		p := have[ordinal]
		if !p.Finished() || p.Deleting {
			continue
		}
		if left := max(workload.EndedStays, w.stays[ordinal]) - now.Sub(p.CreatedAt); left > 0 && w.wants(ordinal) {
			d.lookAgain(left)
			continue
		}
		d.remove = append(d.remove, removal{p, "it has ended"})
	}
}

// removeBroken removes the Pods that are not ready and of a Revision that never was healthy and
// is not wanted any more. Nothing waits for them to get ready, and they for nothing.
func (w strategy) removeBroken(d *step, have map[int]*cache.Pod) {
	for _, ordinal := range slices.Backward(slices.Sorted(maps.Keys(have))) {
		if p := have[ordinal]; p.Active() && !p.Ready && w.wants(ordinal) && w.isOutdated(ordinal, p) && !w.proven[revisionOf(p)] {
			d.remove = append(d.remove, removal{p, outdated})
		}
	}
}

// removeSurplus removes the Pods beyond the replicas, the last first: the next one when that is
// gone, and all that stay are available.
func (w strategy) removeSurplus(d *step, have map[int]*cache.Pod, now time.Time) {
	const why = "fewer replicas are wanted"
	for _, ordinal := range slices.Backward(slices.Sorted(maps.Keys(have))) {
		p := have[ordinal]
		if w.wants(ordinal) {
			continue
		}
		if p.Active() && (w.parallel || !p.Ready || w.allAvailable(d, have, now)) {
			d.remove = append(d.remove, removal{p, why})
		}
		if !w.parallel {
			return
		}
	}
}

// fillUp makes the Pods that are missing, the first first: the next one when all before it are
// available.
func (w strategy) fillUp(d *step, have map[int]*cache.Pod, now time.Time) {
	for ordinal := w.start; ordinal < w.start+w.replicas; ordinal++ {
		p := have[ordinal]
		if p == nil {
			d.create = append(d.create, creation{ordinal, w.revisionFor(d, ordinal, have, now)})
		}
		if !w.parallel && !w.available(d, p, now) {
			return
		}
	}
}

// isOutdated tells whether a Pod is to be replaced by one of the new revision.
func (w strategy) isOutdated(ordinal int, p *cache.Pod) bool {
	return !w.onDelete && ordinal >= w.start+w.partition && revisionOf(p) != w.update
}

// revisionFor returns what to make a Pod of: the new revision if no more are down than may be
// replaced at a time, as it would be next. What is lost while another is down comes back as it was.
func (w strategy) revisionFor(d *step, ordinal int, have map[int]*cache.Pod, now time.Time) string {
	if w.stable == "" || w.onDelete {
		return w.update
	}
	if ordinal < w.start+w.partition {
		return w.stable
	}
	if w.onlyUpdated(d, have, now) {
		return w.update
	}
	down := 0
	for other := w.start; other < w.start+w.replicas; other++ {
		if other != ordinal && w.isDown(d, other, have, now) {
			down++
		}
	}
	if down >= w.atOnce(d, have, now) {
		return w.stable
	}
	return w.update
}

// onlyUpdated tells whether no Pod runs but available ones of the new revision: there is none to stay
// in step with, and nothing speaks against that revision.
func (w strategy) onlyUpdated(d *step, have map[int]*cache.Pod, now time.Time) bool {
	only := true
	for _, p := range have {
		if !p.Deleting && (revisionOf(p) != w.update || !w.available(d, p, now)) {
			only = false
		}
	}
	return only
}

// atOnce is how many Pods may be replaced at a time: one until a Pod of the new revision is
// available, so that a bad version stops at its first.
func (w strategy) atOnce(d *step, have map[int]*cache.Pod, now time.Time) int {
	for ordinal, p := range have {
		if w.wants(ordinal) && revisionOf(p) == w.update && w.available(d, p, now) {
			return max(1, w.unavailable)
		}
	}
	return 1
}

// allAvailable tells whether all Pods that are wanted are available.
func (w strategy) allAvailable(d *step, have map[int]*cache.Pod, now time.Time) bool {
	for ordinal := w.start; ordinal < w.start+w.replicas; ordinal++ {
		if !w.available(d, have[ordinal], now) {
			return false
		}
	}
	return true
}

// evict removes one Pod that is to leave its node, unless another is on its way: stopping, or
// made and not yet ready. One that is not ready for a reason of its own holds up no drain.
func (w strategy) evict(d *step, have map[int]*cache.Pod, now time.Time) {
	var leaves *cache.Pod
	for _, ordinal := range slices.Sorted(maps.Keys(have)) {
		switch p := have[ordinal]; {
		case p.Deleting:
			return
		case p.Evicted != "" && p.Active():
			if leaves == nil || leaves.Ready && !p.Ready {
				leaves = p
			}
		case p.Problem == nil && !w.available(d, p, now):
			return
		}
	}
	if leaves != nil {
		d.remove = append(d.remove, removal{leaves, leaves.Evicted})
	}
}

// isDown tells whether an ordinal is without an available Pod for a reason that passes. One whose old
// Pod is broken by itself waits for the new revision, and one beyond all that are there for its turn.
func (w strategy) isDown(d *step, ordinal int, have map[int]*cache.Pod, now time.Time) bool {
	p := have[ordinal]
	switch {
	case w.available(d, p, now):
		return false
	case p == nil:
		return slices.Max(append(slices.Collect(maps.Keys(have)), -1)) > ordinal
	case p.Active() && w.isOutdated(ordinal, p):
		return p.Problem == nil || p.Problem.Reason == core.ReasonNodeLost
	default:
		return true
	}
}

// replaceOutdated removes Pods that are not of the new revision: first those that are not ready,
// then the last.
func (w strategy) replaceOutdated(d *step, have map[int]*cache.Pod, now time.Time) {
	var old []int
	for ordinal, p := range have {
		switch {
		case !w.wants(ordinal) && p.Deleting:
			return
		case w.wants(ordinal) && p.Active() && w.isOutdated(ordinal, p):
			old = append(old, ordinal)
		}
	}
	slices.SortFunc(old, func(a, b int) int {
		if !have[a].Ready && !have[b].Ready {
			return cmp.Compare(a, b) // the later ones may wait for it
		}
		return cmp.Or(compareBool(have[a].Ready, have[b].Ready), cmp.Compare(b, a))
	})
	leaving, most := map[int]bool{}, w.atOnce(d, have, now)
	for _, ordinal := range old {
		p, missing := have[ordinal], 0
		for other := w.start; other < w.start+w.replicas; other++ {
			if other != ordinal && (leaving[other] || w.isDown(d, other, have, now) || p.Ready && !w.available(d, have[other], now)) {
				missing++
			}
		}
		if missing >= most {
			return
		}
		leaving[ordinal] = true
		d.remove = append(d.remove, removal{p, outdated})
	}
}

func (d *step) lookAgain(in time.Duration) {
	if in > 0 && (d.again == 0 || in < d.again) {
		d.again = in
	}
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	default:
		return 1
	}
}
