package deployment

import (
	"cmp"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/scheduling"
)

// A strategy is what a Deployment asks for.
type strategy struct {
	replicas    int
	surge       int  // how many more there may be while they are replaced
	unavailable int  // how many of them may be missing then
	roundedDown bool // that is 0 only because its percentage is of too few replicas
	minReady    time.Duration
	settleTime  time.Duration // the least of it for a Pod of which no probe tells that it is well
	recreate    bool          // none of the new before all of the old are gone
	paused      bool
	exclusive   bool   // never two, not even one that stops beside one that starts
	canary      int    // how many Pods of the current revision do until it is promoted; 0: all
	failing     bool   // the current revision has failed, and is not rolled back
	because     string // why old Pods go; empty: their template is replaced
	hostPath    string // of the machine, that Pods write to: none begins before another is gone
	noOverlap   bool   // a Compose service without surge: a terminating Pod still takes its place
}

// A podSets is what there is: the Pods of the current revision that may stay, and those
// to replace, which are of older ones or evicted.
type podSets struct {
	current    []*cache.Pod
	base       []*cache.Pod // of the revision that keeps what the current one may not have yet
	old        []*cache.Pod
	currentUID string            // uid of the current revision
	present    int               // of exclusive ones: all in their slot, those that stop and those that ended too
	hasBase    bool              // there is such a revision
	proven     string            // uid of the revision among the old ones that was healthy last, while the current one is on trial
	wantPorts  []scheduling.Port // of nodes, for which new Pods wait, as others have them
	inTheWay   *cache.Pod        // an old one that a new one may not run beside, see [rollout.inTheWay]
	holdsQuota *cache.Pod        // an old one whose part of a quota a new one needs, see [rollout.holdsQuota]
}

// isOutdated tells whether an old Pod is of another revision, and has not merely to leave its
// node.
func (c podSets) isOutdated(p *cache.Pod) bool { return p.Evicted == "" || p.Owner != c.currentUID }

// A step is what to do about the difference.
type step struct {
	create  int // of the current revision
	restore int // of the base, or of the proven revision
	remove  []removal
	again   time.Duration // look again then, without anything having changed; 0: no need
}

type removal struct {
	pod *cache.Pod
	why string
}

// failedStay is how long a Pod that failed stays before it is replaced, counted
// from its creation: one that fails at once is not made again at once.
const failedStay = 10 * time.Second

// Plan says how to get from what there is to what is wanted, one step at a time:
// it is asked again after each change.
func (w strategy) Plan(have podSets, now time.Time) step {
	var d step
	if w.paused {
		have = have.paused()
	}
	trusted := w
	if w.failing {
		trusted.minReady = max(w.minReady, steadyPeriod)
	}
	current := trusted.countPods(&d, have.current, now)
	current.wantPorts, current.inTheWay, current.holdsQuota = have.wantPorts, have.inTheWay, have.holdsQuota
	serving := w
	serving.minReady, serving.settleTime = 0, 0 // what is ready serves, however new it is: it must not go before there is another
	base := serving.countPods(&d, have.base, now)
	old := serving.countPods(&d, have.old, now)
	for _, p := range old.active {
		if _, left := trusted.available(p, now); left > 0 && p.Evicted != "" {
			old.available-- // it may be of the current revision: no old one goes for it yet
			d.lookAgain(left)
		}
	}
	switch {
	case w.exclusive:
		w.planExclusive(&d, current, old, have.present)
	case w.recreate && slices.ContainsFunc(have.old, have.isOutdated):
		// Those that are still stopping count too.
		d.removeAll(old.active, w.replaced())
		d.removeAll(workload.Surplus(current.active, len(current.active)-w.replicas), "fewer replicas are wanted")
	case have.hasBase:
		w.planCanary(&d, current, base, old)
	default:
		w.planRolling(&d, current, old, have.proven)
		if w.recreate { // who leaves its node has its place until it is gone
			d.create = max(0, min(d.create, w.replicas-len(current.active)-current.spent-len(have.old)))
		}
	}
	w.limitToRoom(&d, have)
	return d
}

func (w strategy) replaced() string { return cmp.Or(w.because, "its template is replaced") }

// A podCounts is the Pods of one side that count.
type podCounts struct {
	active     []*cache.Pod
	available  int
	idle       int // active ones that are not available
	spent      int // failed ones that wait for their replacement
	wantPorts  []scheduling.Port
	inTheWay   *cache.Pod
	holdsQuota *cache.Pod
}

// countPods counts the Pods that count, and lets go of those that have ended.
func (w strategy) countPods(d *step, pods []*cache.Pod, now time.Time) podCounts {
	var p podCounts
	for _, pod := range pods {
		switch {
		case pod.Deleting:
		case pod.Finished():
			if left := failedStay - now.Sub(pod.CreatedAt); left > 0 {
				d.lookAgain(left)
				p.spent++
				continue
			}
			d.remove = append(d.remove, removal{pod, "it has ended"})
		default:
			p.active = append(p.active, pod)
			ok, left := w.available(pod, now)
			if ok {
				p.available++
			} else {
				p.idle++
			}
			d.lookAgain(left)
		}
	}
	return p
}

// planRolling makes new Pods as far as the surge allows, and removes old ones as far
// as enough Pods are available without them.
func (w strategy) planRolling(d *step, current, old podCounts, proven string) {
	total := len(current.active) + len(old.active) + current.spent
	trial := w.trialOf(proven, current, old)
	room := max(0, w.replicas+w.surge-total)
	d.restore = min(room, trial.make)
	d.create = max(0, min(w.replicas-len(current.active)-current.spent, room-d.restore))
	d.removeAll(workload.Surplus(current.active, len(current.active)-w.replicas), "fewer replicas are wanted")
	if len(old.active) == 0 {
		return
	}
	rest := slices.DeleteFunc(slices.Clone(old.active), func(p *cache.Pod) bool { return slices.Contains(trial.keep, p) })
	idle := old.idle
	for _, p := range trial.keep {
		if !p.Ready {
			idle--
		}
	}
	// Old Pods that are not ready serve no requests; they may all go, but for those that start.
	spare := idle + max(0, min(old.available, min(current.available, w.replicas)+old.available-trial.least))
	if d.removeAll(workload.Surplus(rest, spare), w.replaced()); spare == 0 {
		w.freeHostPort(d, current, old.active, current.available+old.available)
	}
}

func (d *step) removeAll(pods []*cache.Pod, why string) {
	for _, p := range pods {
		d.remove = append(d.remove, removal{p, cmp.Or(p.Evicted, why)})
	}
}

func (d *step) lookAgain(in time.Duration) {
	if in > 0 && (d.again == 0 || in < d.again) {
		d.again = in
	}
}
