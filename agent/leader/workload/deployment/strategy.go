package deployment

import (
	"cmp"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/scheduling"
)

// A strategy holds the rollout parameters of a Deployment.
type strategy struct {
	replicas      int
	surge         int  // extra Pods allowed during a rollout
	unavailable   int  // Pods that may be unavailable during a rollout
	roundedDown   bool // unavailable is 0 only because a percentage was rounded down
	minReady      time.Duration
	settleTime    time.Duration // lower bound on minReady for Pods without a probe
	unproven      string        // see [rollout.unprovenRevision]
	reporting     workload.Reporting
	recreate      bool // create no new Pod until all old Pods have exited
	paused        bool
	exclusive     bool   // at most one Pod, including terminating ones
	canary        int    // Pods of the current revision until promotion; 0 means all
	failing       bool   // the current revision failed and is not being rolled back
	replaceReason string // why old Pods are removed; empty means the template changed
	hostPath      string // host path that Pods write to; old and new Pods must not overlap
	noOverlap     bool   // terminating Pods count as replicas; set for Compose services without surge
	perReplica    bool   // each replica writes to its own claims, so there is never an extra Pod
	proportional  bool   // scaling during a rollout adds Pods to both revisions, as in Kubernetes
	rescaled      bool   // the spec has changed since the last step
}

// podSets groups the existing Pods of a Deployment. Old Pods are those to be replaced, because they
// belong to an older revision or were evicted.
type podSets struct {
	current        []*cache.Pod
	base           []*cache.Pod // Pods of the base revision
	old            []*cache.Pod
	currentUID     string            // UID of the current revision
	present        int               // all exclusive Pods, including terminating and terminated ones
	hasBase        bool              // there is a base revision
	proven         string            // UID of the last healthy revision while the current one is on trial
	neededPorts    []scheduling.Port // host ports that new Pods are waiting for
	conflictingPod *cache.Pod        // old Pod that blocks a new one; see [rollout.conflictingPod]
	holdsQuota     *cache.Pod        // old Pod whose quota a new one needs; see [rollout.holdsQuota]
}

// isOutdated reports whether an old Pod belongs to another revision. It returns false for an
// evicted Pod of the current revision.
func (c podSets) isOutdated(p *cache.Pod) bool { return p.Evicted == "" || p.Owner != c.currentUID }

// step is the set of changes to make in one sync.
type step struct {
	create       int // Pods to create from the current revision
	restore      int // Pods to create from the base or proven revision
	remove       []removal
	requeueAfter time.Duration // requeue after this delay, if nonzero
}

type removal struct {
	pod *cache.Pod
	why string
}

// failedPodDelay is the minimum time from a failed Pod's creation to its replacement. It keeps Pods
// that fail immediately from being recreated in a tight loop.
const failedPodDelay = 10 * time.Second

// Plan returns the next step from the existing Pods toward the desired state. It is called again
// after every change.
func (w strategy) Plan(pods podSets, now time.Time) step {
	var d step
	if w.paused {
		pods = pods.paused()
	}
	trusted := w
	if w.failing {
		trusted.minReady = max(w.minReady, steadyPeriod)
	}
	current := trusted.countPods(&d, pods.current, now)
	current.neededPorts = pods.neededPorts
	current.conflictingPod = pods.conflictingPod
	current.holdsQuota = pods.holdsQuota
	serving := w
	// A ready old Pod is serving, so keep it until it is replaced.
	serving.minReady = 0
	serving.settleTime = 0
	base := serving.countPods(&d, pods.base, now)
	old := serving.countPods(&d, pods.old, now)
	for _, p := range old.active {
		if _, left := trusted.available(p, now); left > 0 && p.Evicted != "" {
			old.available-- // it may be a new Pod, so it must not justify a removal yet
			d.requeueIn(left)
		}
	}
	switch {
	case w.exclusive:
		w.planExclusive(&d, current, old, pods.present)
	case w.recreate && slices.ContainsFunc(pods.old, pods.isOutdated):
		// No new Pod is created while any old Pod exists, even a terminating one.
		d.removeAll(old.active, w.removalReason())
		d.removeAll(workload.Surplus(current.active, len(current.active)-w.replicas), "the workload was scaled down")
	case pods.hasBase:
		w.planCanary(&d, current, base, old)
	default:
		w.planRolling(&d, current, old, pods.proven)
		if w.recreate { // an evicted Pod counts as a replica until it has exited
			d.create = max(0, min(d.create, w.replicas-len(current.active)-current.failed-len(pods.old)))
		}
	}
	w.preventOverlap(&d, pods)
	return d
}

func (w strategy) removalReason() string { return cmp.Or(w.replaceReason, "the template has changed") }

// podCounts summarizes one group of Pods.
type podCounts struct {
	active         []*cache.Pod
	available      int
	unavailable    int // active but not available
	failed         int // failed and waiting to be replaced
	neededPorts    []scheduling.Port
	conflictingPod *cache.Pod
	holdsQuota     *cache.Pod
}

// countPods summarizes pods and adds removals for the terminated ones to d.
func (w strategy) countPods(d *step, pods []*cache.Pod, now time.Time) podCounts {
	var p podCounts
	for _, pod := range pods {
		switch {
		case pod.Deleting:
		case pod.Finished():
			if left := failedPodDelay - now.Sub(pod.CreatedAt); left > 0 {
				d.requeueIn(left)
				p.failed++
				continue
			}
			d.remove = append(d.remove, removal{pod, "the Pod has terminated"})
		default:
			p.active = append(p.active, pod)
			ok, left := w.available(pod, now)
			if ok {
				p.available++
			} else {
				p.unavailable++
			}
			d.requeueIn(left)
		}
	}
	return p
}

// planRolling creates as many new Pods as the surge allows, and removes as many old Pods as it can
// while enough Pods remain available.
func (w strategy) planRolling(d *step, current, old podCounts, proven string) {
	total := len(current.active) + len(old.active) + current.failed
	trial := w.trialOf(proven, current, old)
	room := max(0, w.replicas+w.surge-total)
	d.restore = min(room, trial.missing)
	d.create = max(0, min(w.replicas-len(current.active)-current.failed, room-d.restore))
	w.divideRoom(d, room, current, old, proven)
	if len(trial.keep) == 0 {
		trial.keep = w.starting(current, old, proven, trial.minAvailable)
	}
	d.removeAll(workload.Surplus(current.active, w.excess(current, len(trial.keep))), "the workload was scaled down")
	if len(old.active) == 0 {
		return
	}
	rest := slices.DeleteFunc(slices.Clone(old.active), func(p *cache.Pod) bool { return slices.Contains(trial.keep, p) })
	unavailable := old.unavailable
	for _, p := range trial.keep {
		if !p.Ready {
			unavailable--
		}
	}
	// Old Pods that are not ready serve no requests, so they can be removed. The exception is the
	// starting Pods that the proven revision needs.
	spare := unavailable + max(0, min(old.available, min(current.available, w.replicas)+old.available-trial.minAvailable))
	d.removeAll(workload.Surplus(rest, spare), w.removalReason())
	if spare == 0 {
		w.unblockNewPod(d, current, old.active, current.available+old.available)
	}
}

func (d *step) removeAll(pods []*cache.Pod, why string) {
	for _, p := range pods {
		d.remove = append(d.remove, removal{p, cmp.Or(p.Evicted, why)})
	}
}

func (d *step) requeueIn(delay time.Duration) {
	if delay > 0 && (d.requeueAfter == 0 || delay < d.requeueAfter) {
		d.requeueAfter = delay
	}
}
