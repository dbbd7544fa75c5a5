package daemonset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object/core"
)

// trialSettlesIn takes the place of core.SettlesIn while a revision is to replace a healthy one:
// a version that ends at once stops at its first node.
const trialSettlesIn = 3 * time.Second

// A site is a node as a DaemonSet sees it.
type site struct {
	node   string
	wanted bool          // it may use the node
	keeps  bool          // it may not, and what it has there stays
	gained bool          // only the new revision may use it
	away   bool          // the node cannot be told what to run, or takes nothing new
	lost   bool          // it went without a word
	stays  time.Duration // how long a Pod of it that has ended stays; workload.EndedStays if not set
	pods   []*cache.Pod  // of the DaemonSet, the oldest first
}

// A strategy is what a DaemonSet asks for.
type strategy struct {
	unavailable int // on how many nodes Pods may be missing while they are replaced
	surge       int // on how many nodes a new Pod may run beside the old one
	minReady    time.Duration
	onDelete    bool // a Pod gets the new revision when a person deletes it

	update string // the Revision that is to run
	number int64  // and its number
	stable string // the last healthy one, to which Pods go back while the update is on trial; "": there is none
	// fromEmpty says that all Pods were gone during the update, and none of the stable revision has run since.
	fromEmpty bool
	// downBefore are the nodes on which the old Pod was broken when it was replaced. What the new
	// one does there says nothing about the new revision.
	downBefore map[string]bool
}

// A step is what to do about the difference.
type step struct {
	create []creation
	remove []removal
	again  time.Duration // look again then, without anything having changed; 0: no need
}

type creation struct {
	node     string
	revision string
}

type removal struct {
	pod    *cache.Pod
	why    string
	broken bool // it was not ready for a reason of its own, and goes for another revision
}

// revisionOf returns the Revision that a Pod is of.
func revisionOf(p *cache.Pod) string { return p.Labels[appsv1.ControllerRevisionHashLabelKey] }

// Plan says how to get from the Pods that there are to what is wanted, one step at a time: it is
// asked again after each change. What is on a node that is away is left alone.
func (w strategy) Plan(sites []*site, now time.Time) step {
	var d step
	for _, s := range sites {
		if !s.away {
			w.clear(&d, s, now)
		}
	}
	w.fillUp(&d, sites, now)
	if len(d.create)+len(d.remove) > 0 {
		return d
	}
	if w.makeRoom(&d, sites, now); len(d.remove) == 0 && !w.onDelete {
		w.replaceOutdated(&d, sites, now)
	}
	return d
}

// clear removes from a node what is not to be there, whatever the others have.
func (w strategy) clear(d *step, s *site, now time.Time) {
	next := w.current(s)
	for _, p := range s.pods {
		switch {
		case p.Deleting:
		case p.Finished():
			old := revisionOf(p) != w.update
			if left := max(workload.EndedStays, s.stays) - now.Sub(p.CreatedAt); left > 0 && s.wanted && !old {
				d.lookAgain(left)
				continue
			}
			d.remove = append(d.remove, removal{pod: p, why: "it has ended", broken: old})
		case !s.wanted && !s.keeps:
			d.remove = append(d.remove, removal{pod: p, why: "node " + s.node + " is none that it may use"})
		case p.Evicted != "":
			d.remove = append(d.remove, removal{pod: p, why: p.Evicted})
		case p != next && w.available(d, next, now):
			d.remove = append(d.remove, removal{pod: p, why: "pod " + next.Key.Name + " runs in its place"})
		}
	}
}

// current returns the Pod by which a node is judged: one of the revision that is to run, or else
// the oldest, and one that has ended only if there is no other. nil: there is none.
func (w strategy) current(s *site) *cache.Pod {
	var out *cache.Pod
	worth := func(p *cache.Pod) int { return 2*rank(p.Active()) + rank(revisionOf(p) == w.update) }
	for _, p := range s.pods {
		if !p.Deleting && (out == nil || worth(p) > worth(out)) {
			out = p
		}
	}
	return out
}

// available tells whether a Pod has been ready for long enough, and has it looked at again if
// not yet. Both times are of one clock: the leader's, from when it heard of it.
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
	if left := need - now.Sub(p.Since); need > 0 && left > 0 {
		d.lookAgain(left)
		return false
	}
	return true
}

// isUp tells whether some Pod of a node is available.
func (w strategy) isUp(d *step, s *site, now time.Time) bool {
	return slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return w.available(d, p, now) })
}

// isOutdated tells whether a node has but Pods of another revision than the one that is to run.
func (w strategy) isOutdated(s *site) bool {
	p := w.current(s)
	return p != nil && revisionOf(p) != w.update
}

// isBroken tells whether the Pod of a node is down for a reason of its own.
func (w strategy) isBroken(s *site) bool {
	p := w.current(s)
	return p != nil && !p.Ready && (p.Finished() || p.Problem != nil && p.Problem.Reason != core.ReasonNodeLost)
}

// missing counts the nodes on which the update has left no available Pod, the one at hand aside.
// A node that was lost before its turn is none of them, one that was lost with the new revision
// is. Nodes whose old Pod is broken by itself count for those alone that have something to lose.
func (w strategy) missing(d *step, sites []*site, but *site, now time.Time) int {
	n, up := 0, w.isUp(d, but, now)
	for _, s := range sites {
		switch broken := w.isBroken(s); {
		case s == but || !s.wanted:
		case s.away:
			n += rank(s.lost && w.hasNew(s))
		case w.isUp(d, s, now):
		case broken && w.isOutdated(s):
			n += rank(up)
		case broken && w.downBefore[s.node]:
		default:
			n++
		}
	}
	return n
}

// hasNew tells whether a node has a Pod that was made by this update.
func (w strategy) hasNew(s *site) bool {
	return slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return revisionOf(p) == w.update && p.Number == w.number })
}

// atOnce bounds how many nodes are changed at a time: one until a Pod of the new revision is
// available, so that a bad version stops at its first node.
func (w strategy) atOnce(d *step, sites []*site, most int, now time.Time) int {
	if w.stable == "" || slices.ContainsFunc(sites, func(s *site) bool {
		return !s.away && slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return revisionOf(p) == w.update && w.available(d, p, now) })
	}) {
		return max(1, most)
	}
	return 1
}

// fillUp makes the Pods that are missing. While a revision is on trial, and as many nodes are
// without a Pod as may be, what was lost comes back as it was: if that still runs somewhere, or if
// a Pod of the update is not available and the update did not start from no Pods.
func (w strategy) fillUp(d *step, sites []*site, now time.Time) {
	var manned []*site
	for _, s := range sites {
		if len(s.pods) > 0 {
			manned = append(manned, s)
		}
	}
	updated, fallsBack := 0, !w.onDelete && (w.runsStable(sites) || !w.fromEmpty && w.awaitsUpdate(d, sites, now))
	for _, s := range sites {
		if !s.wanted || s.away || len(s.pods) > 0 {
			continue
		}
		c := creation{s.node, w.update}
		if fallsBack {
			if !s.gained && w.missing(d, manned, s, now)+updated >= w.atOnce(d, sites, max(w.unavailable, w.surge), now) {
				c.revision = w.stable
			} else {
				updated++
			}
		}
		d.create = append(d.create, c)
	}
}

// runsStable tells whether a node that is to have a Pod has one of the last healthy revision.
func (w strategy) runsStable(sites []*site) bool {
	return w.stable != "" && hasPod(sites, func(p *cache.Pod) bool { return p.Active() && revisionOf(p) == w.stable })
}

// awaitsUpdate tells whether a revision is on trial and has a Pod that is not available.
func (w strategy) awaitsUpdate(d *step, sites []*site, now time.Time) bool {
	return w.stable != "" && hasPod(sites, func(p *cache.Pod) bool { return revisionOf(p) == w.update && !w.available(d, p, now) })
}

// hasPod tells whether a node that is to have a Pod has such a one, which is not stopping.
func hasPod(sites []*site, such func(*cache.Pod) bool) bool {
	return slices.ContainsFunc(sites, func(s *site) bool {
		return s.wanted && slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return !p.Deleting && such(p) })
	})
}

// makeRoom removes an old Pod beside which the new one has no room, one at a time.
func (w strategy) makeRoom(d *step, sites []*site, now time.Time) {
	for _, s := range sites {
		next := w.current(s)
		if !s.wanted || s.away || next == nil || !next.Waiting() || next.Refused == "" || w.missing(d, sites, s, now) > 0 {
			continue
		}
		for _, p := range s.pods {
			if p != next && p.Active() {
				d.remove = append(d.remove, removal{pod: p, why: "pod " + next.Key.Name + " has no room beside it"})
			}
		}
		if len(d.remove) > 0 {
			return
		}
	}
}

// replaceOutdated brings the new revision to more nodes: first to those whose Pod is broken.
func (w strategy) replaceOutdated(d *step, sites []*site, now time.Time) {
	var outdated []*site
	surging := 0
	for _, s := range sites {
		switch {
		case !s.wanted || s.away:
		case w.isOutdated(s):
			outdated = append(outdated, s)
		case len(s.pods) > 1:
			surging++
		}
	}
	slices.SortStableFunc(outdated, func(a, b *site) int { return rank(w.isBroken(b)) - rank(w.isBroken(a)) })
	leaving := 0
	for _, s := range outdated {
		missing := w.missing(d, sites, s, now) + leaving
		if w.surge > 0 && w.isUp(d, s, now) {
			if missing > 0 || surging >= w.atOnce(d, sites, w.surge, now) {
				return
			}
			surging++
			d.create = append(d.create, creation{s.node, w.update})
			continue
		}
		if missing >= w.atOnce(d, sites, w.unavailable, now) {
			return
		}
		leaving++
		for _, p := range s.pods {
			if p.Active() {
				d.remove = append(d.remove, removal{pod: p, why: "its template is replaced", broken: w.isBroken(s)})
			}
		}
	}
}

func (d *step) lookAgain(in time.Duration) {
	if in > 0 && (d.again == 0 || in < d.again) {
		d.again = in
	}
}

func rank(yes bool) int {
	if yes {
		return 1
	}
	return 0
}
