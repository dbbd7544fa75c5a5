package replicaset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object/core"
)

// maxTerminated is the number of terminated Pods per replica that are kept for inspection.
const maxTerminated = 3

// A strategy holds the parameters from a ReplicaSet's spec.
type strategy struct {
	replicas int
	minReady time.Duration
}

// step is the set of changes to make in one sync.
type step struct {
	adopt        []*cache.Pod // unowned Pods to adopt instead of creating new ones
	create       int
	remove       []removal
	release      []*cache.Pod // surplus Pods that a user created
	requeueAfter time.Duration
}

type removal struct {
	pod *cache.Pod
	why string
}

// fromTemplate reports whether p was created from its owner's template. It returns false for an
// adopted Pod.
func fromTemplate(p *cache.Pod) bool { return p.Labels[appsv1.ControllerRevisionHashLabelKey] != "" }

// Plan returns the next step toward the desired number of Pods. unowned lists the Pods without an
// owner that match the selector.
func (w strategy) Plan(pods, unowned []*cache.Pod, now time.Time) step {
	var d step
	var active, evicted, terminated []*cache.Pod
	available := 0
	for _, p := range pods {
		switch {
		case p.Deleting:
		case p.Finished():
			terminated = append(terminated, p)
		case p.Evicted != "":
			evicted = append(evicted, p)
		default:
			active = append(active, p)
			if w.available(&d, p, now) {
				available++
			}
		}
	}
	if missing := w.replicas - len(active); missing > 0 {
		unowned = slices.DeleteFunc(slices.Clone(unowned), func(p *cache.Pod) bool { return !p.Active() || p.Evicted != "" })
		d.adopt = unowned[:min(len(unowned), missing)]
		if left := w.backoff(terminated) - now.Sub(newest(terminated)); len(terminated) > 0 && left > 0 {
			d.requeueIn(left)
		} else {
			d.create = missing - len(d.adopt)
		}
	}
	for _, p := range workload.Surplus(active, len(active)-w.replicas) {
		if fromTemplate(p) {
			d.remove = append(d.remove, removal{p, "the workload was scaled down"})
		} else {
			d.release = append(d.release, p)
		}
	}
	// An evicted Pod is kept until its replacement is available.
	for _, p := range workload.Surplus(evicted, len(evicted)+available-w.replicas) {
		d.remove = append(d.remove, removal{p, p.Evicted})
	}
	w.pruneTerminated(&d, terminated, available)
	return d
}

// available reports whether p has been ready for long enough. If p is ready but needs more time,
// available schedules a requeue.
func (w strategy) available(d *step, p *cache.Pod, now time.Time) bool {
	if !p.Active() || !p.Ready {
		return false
	}
	need := w.minReady
	if !p.Probed {
		need = max(need, core.SettleTime)
	}
	if left := need - now.Sub(p.Since); need > 0 && left > 0 {
		d.requeueIn(left)
		return false
	}
	return true
}

// backoff returns the delay from the creation of the newest terminated Pod to the creation of the
// next Pod. The delay doubles each time as many Pods have terminated as there are replicas.
func (w strategy) backoff(terminated []*cache.Pod) time.Duration {
	return min(workload.MaxBackoff, workload.InitialBackoff<<min(10, max(0, len(terminated)-1)/max(1, w.replicas)))
}

func newest(pods []*cache.Pod) time.Time {
	var out time.Time
	for _, p := range pods {
		if p.CreatedAt.After(out) {
			out = p.CreatedAt
		}
	}
	return out
}

// pruneTerminated removes terminated Pods. Once enough replicas are available, it removes all of
// them. Until then, it removes only the oldest Pods in excess of maxTerminated per replica.
func (w strategy) pruneTerminated(d *step, terminated []*cache.Pod, available int) {
	slices.SortFunc(terminated, func(a, b *cache.Pod) int { return a.CreatedAt.Compare(b.CreatedAt) })
	if available < w.replicas {
		terminated = terminated[:max(0, len(terminated)-maxTerminated*max(1, w.replicas))]
	}
	for _, p := range terminated {
		d.remove = append(d.remove, removal{p, "the Pod has terminated"})
	}
}

func (d *step) requeueIn(delay time.Duration) {
	if delay > 0 && (d.requeueAfter == 0 || delay < d.requeueAfter) {
		d.requeueAfter = delay
	}
}
