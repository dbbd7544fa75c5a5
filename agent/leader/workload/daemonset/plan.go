package daemonset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object/core"
)

// nodeState is the state of one node from the point of view of one DaemonSet.
type nodeState struct {
	node          string
	eligible      bool          // the DaemonSet should run here
	keepsPods     bool          // not eligible, but existing Pods may stay
	newlyEligible bool          // eligible for the new revision only
	offline       bool          // the node is unreachable or is not accepting new Pods
	lost          bool          // the node went down without announcing a shutdown
	backoff       time.Duration // how long a terminated Pod is kept; at least workload.InitialBackoff
	pods          []*cache.Pod  // the DaemonSet's Pods, oldest first
}

// strategy holds the desired state and update parameters of a DaemonSet.
type strategy struct {
	restarted    string // see object.RestartOf
	stableUnsafe bool   // no further Pod of the stable revision may start; see workload.Rollback

	unavailable int // max nodes without an available Pod during an update
	surge       int // max nodes that run both an old and a new Pod
	minReady    time.Duration
	reporting   workload.Reporting
	onDelete    bool // Pods are updated only when the user deletes them

	update string // name of the Revision to run
	number int64  // number of that Revision
	stable string // last healthy Revision; the fallback while update is on trial; may be empty
	// fromEmpty is true if the DaemonSet had no Pods at some point during the update, and no Pod of
	// the stable revision has run since then.
	fromEmpty bool
	// downBefore is the set of nodes whose old Pod was already broken when the update replaced it.
	// Failures on these nodes do not count against the new revision.
	downBefore map[string]bool
}

// step is the set of changes to make in one sync.
type step struct {
	create       []creation
	remove       []removal
	requeueAfter time.Duration // requeue after this delay, if nonzero
}

type creation struct {
	node     string
	revision string
}

type removal struct {
	pod    *cache.Pod
	why    string
	broken bool // the Pod was already failing, and another revision is replacing it
	// stopsFirst is set if the Pod's successor can start only after the Pod has stopped.
	stopsFirst bool
}

// revisionOf returns the name of p's Revision.
func revisionOf(p *cache.Pod) string { return p.Labels[appsv1.ControllerRevisionHashLabelKey] }

// Plan returns the next step toward the desired state. It is called again after every change. Pods
// on unavailable nodes are left alone.
func (w strategy) Plan(nodes []*nodeState, now time.Time) step {
	var d step
	for _, s := range nodes {
		if !s.offline {
			w.cleanUp(&d, s, now)
		}
	}
	w.createMissing(&d, nodes, now)
	if len(d.create)+len(d.remove) > 0 {
		return d
	}

	w.makeRoom(&d, nodes, now)
	if len(d.remove) == 0 && !w.onDelete {
		w.replaceOutdated(&d, nodes, now)
	}
	return d
}

// cleanUp removes the Pods that do not belong on a node, regardless of the state of other nodes.
func (w strategy) cleanUp(d *step, s *nodeState, now time.Time) {
	next := w.current(s)
	for _, p := range s.pods {
		switch {
		case p.Deleting:
		case p.Finished():
			old := !w.isUpdated(p)
			if left := max(workload.InitialBackoff, s.backoff) - now.Sub(p.CreatedAt); left > 0 && s.eligible && !old {
				d.requeueIn(left)
				continue
			}
			d.remove = append(d.remove, removal{pod: p, why: "the Pod has terminated", broken: old})
		case !s.eligible && !s.keepsPods:
			d.remove = append(d.remove, removal{pod: p, why: "node " + s.node + " is not eligible"})
		case p.Evicted != "":
			d.remove = append(d.remove, removal{pod: p, why: p.Evicted})
		case p != next && w.available(d, next, now):
			d.remove = append(d.remove, removal{pod: p, why: "pod " + next.Key.Name + " has replaced it"})
		}
	}
}

// current returns the Pod that represents the node's state, or nil if there is none. It prefers
// active Pods to terminated ones, then the update revision, then the oldest Pod.
func (w strategy) current(s *nodeState) *cache.Pod {
	var out *cache.Pod
	score := func(p *cache.Pod) int { return 2*boolToInt(p.Active()) + boolToInt(w.isUpdated(p)) }
	for _, p := range s.pods {
		if !p.Deleting && (out == nil || score(p) > score(out)) {
			out = p
		}
	}
	return out
}

// available reports whether p has been ready for long enough. If p is ready but needs more time,
// available schedules a requeue. now and p.Since are both on the leader's clock: p.Since is when
// the leader saw the Pod's readiness change.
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

	if left := w.reporting.UntilSettled(p, need, onTrial, now); left > 0 {
		d.requeueIn(left)
		return false
	}
	return true
}

// isUp reports whether the node has an available Pod.
func (w strategy) isUp(d *step, s *nodeState, now time.Time) bool {
	return slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return w.available(d, p, now) })
}

// isOutdated reports whether the node's current Pod belongs to a revision other than the update
// revision.
func (w strategy) isOutdated(s *nodeState) bool {
	p := w.current(s)
	return p != nil && !w.isUpdated(p)
}

// isUpdated reports whether a Pod needs no replacement.
func (w strategy) isUpdated(p *cache.Pod) bool {
	return revisionOf(p) == w.update && !p.Predates(w.restarted)
}

// isBroken reports whether the node's Pod is failing for a reason other than the loss of the node.
func (w strategy) isBroken(s *nodeState) bool {
	p := w.current(s)
	return p != nil && !p.Ready && (p.Finished() || p.Problem != nil && p.Problem.Reason != core.ReasonNodeLost)
}

// missing counts the nodes that the update has left without an available Pod. It omits except, the
// node that the caller is about to update. A lost node counts only if it had already received the
// new revision. A node whose old Pod is broken counts only if except has an available Pod, because
// only then would updating except reduce availability.
func (w strategy) missing(d *step, nodes []*nodeState, except *nodeState, now time.Time) int {
	n := 0
	up := w.isUp(d, except, now)
	for _, s := range nodes {
		switch broken := w.isBroken(s); {
		case s == except || !s.eligible:
		case s.offline:
			n += boolToInt(s.lost && w.hasNew(s))
		case w.isUp(d, s, now):
		case broken && w.isOutdated(s):
			n += boolToInt(up)
		case broken && w.downBefore[s.node]:
		default:
			n++
		}
	}
	return n
}

// hasNew reports whether the node has a Pod created by this update.
func (w strategy) hasNew(s *nodeState) bool {
	return slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return revisionOf(p) == w.update && p.Number == w.number })
}

// maxConcurrent returns how many nodes may be updated at a time. It returns 1 until a Pod of the
// new revision is available, so that a bad version does not get past the first node.
func (w strategy) maxConcurrent(d *step, nodes []*nodeState, limit int, now time.Time) int {
	if w.stable == "" || slices.ContainsFunc(nodes, func(s *nodeState) bool {
		return !s.offline && slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return revisionOf(p) == w.update && w.available(d, p, now) })
	}) {
		return max(1, limit)
	}
	return 1
}

// createMissing creates Pods on nodes that have none. It normally uses the update revision. If that
// revision is on trial and the limit of unavailable nodes is reached, it falls back to the stable
// revision, provided that one of the following holds:
//   - The stable revision still runs on some node.
//   - An updated Pod is unavailable, and the update did not start from zero Pods.
func (w strategy) createMissing(d *step, nodes []*nodeState, now time.Time) {
	var occupied []*nodeState
	for _, s := range nodes {
		if len(s.pods) > 0 {
			occupied = append(occupied, s)
		}
	}
	updated := 0
	mayFallBack := !w.onDelete && !w.stableUnsafe
	fallsBack := mayFallBack && (w.runsStable(nodes) || !w.fromEmpty && w.awaitsUpdate(d, nodes, now))
	for _, s := range nodes {
		if !s.eligible || s.offline || len(s.pods) > 0 {
			continue
		}
		c := creation{s.node, w.update}
		if fallsBack {
			if !s.newlyEligible && w.missing(d, occupied, s, now)+updated >= w.maxConcurrent(d, nodes, max(w.unavailable, w.surge), now) {
				c.revision = w.stable
			} else {
				updated++
			}
		}
		d.create = append(d.create, c)
	}
}

// runsStable reports whether any eligible node has an active Pod of the stable revision.
func (w strategy) runsStable(nodes []*nodeState) bool {
	return w.stable != "" && hasPod(nodes, func(p *cache.Pod) bool { return p.Active() && revisionOf(p) == w.stable })
}

// awaitsUpdate reports whether a revision is on trial and has an unavailable Pod.
func (w strategy) awaitsUpdate(d *step, nodes []*nodeState, now time.Time) bool {
	return w.stable != "" && hasPod(nodes, func(p *cache.Pod) bool { return revisionOf(p) == w.update && !w.available(d, p, now) })
}

// hasPod reports whether any eligible node has a Pod that matches and is not being deleted.
func hasPod(nodes []*nodeState, match func(*cache.Pod) bool) bool {
	return slices.ContainsFunc(nodes, func(s *nodeState) bool {
		return s.eligible && slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return !p.Deleting && match(p) })
	})
}

// makeRoom removes an old Pod if its replacement does not fit on the node while the old Pod runs.
// It does this on one node at a time.
func (w strategy) makeRoom(d *step, nodes []*nodeState, now time.Time) {
	for _, s := range nodes {
		next := w.current(s)
		if !s.eligible || s.offline || next == nil || !next.Waiting() || next.Refused == "" || w.missing(d, nodes, s, now) > 0 {
			continue
		}
		for _, p := range s.pods {
			if p != next && p.Active() {
				d.remove = append(d.remove, removal{pod: p, why: "pod " + next.Key.Name + " does not fit on the node alongside it", stopsFirst: true})
			}
		}
		if len(d.remove) > 0 {
			return
		}
	}
}

// replaceOutdated rolls the new revision out to more nodes, starting with those whose Pod is
// broken.
func (w strategy) replaceOutdated(d *step, nodes []*nodeState, now time.Time) {
	var outdated []*nodeState
	surging := 0
	for _, s := range nodes {
		switch {
		case !s.eligible || s.offline:
		case w.isOutdated(s):
			outdated = append(outdated, s)
		case len(s.pods) > 1:
			surging++
		}
	}
	slices.SortStableFunc(outdated, func(a, b *nodeState) int { return boolToInt(w.isBroken(b)) - boolToInt(w.isBroken(a)) })
	leaving := 0
	for _, s := range outdated {
		missing := w.missing(d, nodes, s, now) + leaving
		if w.surge > 0 && w.isUp(d, s, now) {
			if missing > 0 || surging >= w.maxConcurrent(d, nodes, w.surge, now) {
				return
			}
			surging++
			d.create = append(d.create, creation{s.node, w.update})
			continue
		}
		if missing >= w.maxConcurrent(d, nodes, w.unavailable, now) {
			return
		}
		leaving++
		for _, p := range s.pods {
			if p.Active() {
				d.remove = append(d.remove, removal{pod: p, why: "the template has changed", broken: w.isBroken(s), stopsFirst: true})
			}
		}
	}
}

func (d *step) requeueIn(delay time.Duration) {
	if delay > 0 && (d.requeueAfter == 0 || delay < d.requeueAfter) {
		d.requeueAfter = delay
	}
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
