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

// A strategy holds the parameters from a StatefulSet's spec.
type strategy struct {
	start     int // the first ordinal
	replicas  int
	partition int // number of lowest ordinals that keep their revision
	minReady  time.Duration
	parallel  bool // create and remove Pods without waiting for each other
	onDelete  bool // Pods are updated only when the user deletes them

	unavailable int                   // Pods that may be unavailable during an update; at least 1
	backoff     map[int]time.Duration // how long a terminated Pod is kept, by ordinal; default workload.InitialBackoff

	update string          // the Revision that matches the template
	stable string          // last healthy Revision; the fallback while update is on trial; may be empty
	proven map[string]bool // Revisions that have been healthy

	reporting workload.Reporting
}

// step is the set of changes to make in one sync.
type step struct {
	create       []creation
	remove       []removal
	requeueAfter time.Duration // requeue after this delay, if nonzero
}

type creation struct {
	ordinal  int
	revision string
}

type removal struct {
	pod *cache.Pod
	why string
}

// outdated is the reason for removing a Pod that will be replaced with the new revision.
const outdated = "the template has changed"

// revisionOf returns the name of p's Revision.
func revisionOf(p *cache.Pod) string { return p.Labels[appsv1.ControllerRevisionHashLabelKey] }

// Plan returns the next step toward the desired state. pods holds the existing Pods by ordinal.
// Plan is called again after every change. It never creates a Pod for an ordinal that has one, and
// a Pod exists until its node confirms the deletion.
func (w strategy) Plan(pods map[int]*cache.Pod, now time.Time) step {
	var d step
	w.removeTerminated(&d, pods, now)
	w.removeBroken(&d, pods)
	w.removeSurplus(&d, pods, now)
	w.createMissing(&d, pods, now)
	if len(d.create)+len(d.remove) > 0 {
		return d
	}

	w.evict(&d, pods, now)
	if len(d.remove) == 0 {
		w.replaceOutdated(&d, pods, now)
	}
	return d
}

func (w strategy) inRange(ordinal int) bool {
	return ordinal >= w.start && ordinal < w.start+w.replicas
}

// available reports whether p has been ready for long enough. If p is ready but needs more time,
// available schedules a requeue.
func (w strategy) available(d *step, p *cache.Pod, now time.Time) bool {
	if p == nil || !p.Active() || !p.Ready {
		return false
	}

	onTrial := w.stable != "" && revisionOf(p) == w.update
	need := w.minReady
	switch {
	case p.Probed:
	case onTrial:
		need = max(need, workload.TrialSettleTime)
	default:
		need = max(need, core.SettleTime)
	}

	if left := w.reporting.UntilSettled(p, need, onTrial && !w.proven[w.update], now); left > 0 {
		d.requeueIn(left)
		return false
	}
	return true
}

// removeTerminated removes terminated Pods, whether they succeeded or failed.
func (w strategy) removeTerminated(d *step, pods map[int]*cache.Pod, now time.Time) {
	for _, ordinal := range slices.Sorted(maps.Keys(pods)) {
		p := pods[ordinal]
		if !p.Finished() || p.Deleting {
			continue
		}
		if left := max(workload.InitialBackoff, w.backoff[ordinal]) - now.Sub(p.CreatedAt); left > 0 && w.inRange(ordinal) {
			d.requeueIn(left)
			continue
		}
		d.remove = append(d.remove, removal{p, "the Pod has terminated"})
	}
}

// removeBroken removes unready Pods of an outdated Revision that was never healthy. It ignores
// ordering, because waiting for such Pods would block the update forever.
func (w strategy) removeBroken(d *step, pods map[int]*cache.Pod) {
	for _, ordinal := range slices.Backward(slices.Sorted(maps.Keys(pods))) {
		if p := pods[ordinal]; p.Active() && !p.Ready && w.inRange(ordinal) && w.isOutdated(ordinal, p) && !w.proven[revisionOf(p)] {
			d.remove = append(d.remove, removal{p, outdated})
		}
	}
}

// removeSurplus removes Pods outside the ordinal range, highest first. As in Kubernetes, each
// removal waits until the previous Pod is gone and all desired Pods are available. An unready Pod
// also waits for the surplus Pods below it.
func (w strategy) removeSurplus(d *step, pods map[int]*cache.Pod, now time.Time) {
	const why = "the workload was scaled down"
	for _, ordinal := range slices.Backward(slices.Sorted(maps.Keys(pods))) {
		p := pods[ordinal]
		if w.inRange(ordinal) {
			continue
		}
		if p.Active() && (w.parallel || w.allAvailable(d, pods, now) && (p.Ready || !unreadyBelow(ordinal, pods))) {
			d.remove = append(d.remove, removal{p, why})
		}
		if !w.parallel {
			return
		}
	}
}

// unreadyBelow reports whether a Pod with a lower ordinal is not ready.
func unreadyBelow(ordinal int, pods map[int]*cache.Pod) bool {
	for other, p := range pods {
		if other < ordinal && !p.Ready {
			return true
		}
	}
	return false
}

// createMissing creates missing Pods, lowest ordinal first. Each creation waits until all earlier
// Pods are available.
func (w strategy) createMissing(d *step, pods map[int]*cache.Pod, now time.Time) {
	for ordinal := w.start; ordinal < w.start+w.replicas; ordinal++ {
		p := pods[ordinal]
		if p == nil {
			d.create = append(d.create, creation{ordinal, w.revisionFor(d, ordinal, pods, now)})
		}
		if !w.parallel && !w.available(d, p, now) {
			return
		}
	}
}

// isOutdated reports whether p should be replaced with the new revision.
func (w strategy) isOutdated(ordinal int, p *cache.Pod) bool {
	return !w.onDelete && ordinal >= w.start+w.partition && revisionOf(p) != w.update
}

// revisionFor returns the revision for a new Pod. It returns the new revision if the Pod could be
// updated now without exceeding the concurrency limit. A Pod that is lost while another Pod is down
// is recreated with the stable revision.
func (w strategy) revisionFor(d *step, ordinal int, pods map[int]*cache.Pod, now time.Time) string {
	if w.stable == "" || w.onDelete {
		return w.update
	}
	if ordinal < w.start+w.partition {
		return w.stable
	}
	if w.onlyUpdated(d, pods, now) {
		return w.update
	}
	down := 0
	for other := w.start; other < w.start+w.replicas; other++ {
		if other != ordinal && w.isDown(d, other, pods, now) {
			down++
		}
	}
	if down >= w.maxConcurrent(d, pods, now) {
		return w.stable
	}
	return w.update
}

// onlyUpdated reports whether all running Pods are available Pods of the new revision. In that case
// there is no old Pod to stay compatible with, and no sign that the revision is bad.
func (w strategy) onlyUpdated(d *step, pods map[int]*cache.Pod, now time.Time) bool {
	only := true
	for _, p := range pods {
		if !p.Deleting && (revisionOf(p) != w.update || !w.available(d, p, now)) {
			only = false
		}
	}
	return only
}

// maxConcurrent returns how many Pods may be replaced at a time. It returns 1 until a Pod of the
// new revision is available, so that a bad version does not get past the first Pod.
func (w strategy) maxConcurrent(d *step, pods map[int]*cache.Pod, now time.Time) int {
	for ordinal, p := range pods {
		if w.inRange(ordinal) && revisionOf(p) == w.update && w.available(d, p, now) {
			return max(1, w.unavailable)
		}
	}
	return 1
}

// allAvailable reports whether all desired Pods are available.
func (w strategy) allAvailable(d *step, pods map[int]*cache.Pod, now time.Time) bool {
	for ordinal := w.start; ordinal < w.start+w.replicas; ordinal++ {
		if !w.available(d, pods[ordinal], now) {
			return false
		}
	}
	return true
}

// evict removes one evicted Pod, unless another Pod is terminating or still starting. A Pod that is
// unready because it has a problem, such as a crash loop, does not block a drain.
func (w strategy) evict(d *step, pods map[int]*cache.Pod, now time.Time) {
	var victim *cache.Pod
	for _, ordinal := range slices.Sorted(maps.Keys(pods)) {
		switch p := pods[ordinal]; {
		case p.Deleting:
			return
		case p.Evicted != "" && p.Active():
			if victim == nil || victim.Ready && !p.Ready {
				victim = p
			}
		case p.Problem == nil && !w.available(d, p, now):
			return
		}
	}
	if victim != nil {
		d.remove = append(d.remove, removal{victim, victim.Evicted})
	}
}

// isDown reports whether an ordinal temporarily lacks an available Pod. It returns false for an
// ordinal whose old Pod is broken, because that Pod is waiting for the new revision. It also
// returns false for an ordinal above all existing Pods, because that ordinal's Pod is not due yet.
func (w strategy) isDown(d *step, ordinal int, pods map[int]*cache.Pod, now time.Time) bool {
	p := pods[ordinal]
	switch {
	case w.available(d, p, now):
		return false
	case p == nil:
		return slices.Max(append(slices.Collect(maps.Keys(pods)), -1)) > ordinal
	case p.Active() && w.isOutdated(ordinal, p):
		return p.Problem == nil || p.Problem.Reason == core.ReasonNodeLost
	default:
		return true
	}
}

// replaceOutdated removes the Pods that do not belong to the new revision. It removes unready Pods
// first, and then the others from the highest ordinal down.
func (w strategy) replaceOutdated(d *step, pods map[int]*cache.Pod, now time.Time) {
	var old []int
	for ordinal, p := range pods {
		switch {
		case !w.inRange(ordinal) && p.Deleting:
			return
		case w.inRange(ordinal) && p.Active() && w.isOutdated(ordinal, p):
			old = append(old, ordinal)
		}
	}
	slices.SortFunc(old, func(a, b int) int {
		if !pods[a].Ready && !pods[b].Ready {
			return cmp.Compare(a, b) // higher ordinals may be waiting for the lower one
		}
		return cmp.Or(compareBool(pods[a].Ready, pods[b].Ready), cmp.Compare(b, a))
	})
	removing := map[int]bool{}
	limit := w.maxConcurrent(d, pods, now)
	for _, ordinal := range old {
		p := pods[ordinal]
		missing := 0
		for other := w.start; other < w.start+w.replicas; other++ {
			if other != ordinal && (removing[other] || w.isDown(d, other, pods, now) || p.Ready && !w.available(d, pods[other], now)) {
				missing++
			}
		}
		if missing >= limit {
			return
		}
		removing[ordinal] = true
		d.remove = append(d.remove, removal{p, outdated})
	}
}

func (d *step) requeueIn(delay time.Duration) {
	if delay > 0 && (d.requeueAfter == 0 || delay < d.requeueAfter) {
		d.requeueAfter = delay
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
