package deployment

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/scheduling"
)

// Normally a new Pod starts before an old Pod stops, as far as the strategy allows. The order is
// reversed if the Pods need a resource that only one Pod can hold, or write to a path that only one
// Pod should write to.

// stopFirst makes each new Pod wait until its predecessor has exited, if dir is not empty.
func (w *strategy) stopFirst(dir string) {
	w.hostPath = dir
	if dir != "" {
		w.surge = 0
		w.unavailable = max(1, w.unavailable)
	}
}

// neededPorts returns the host ports that unscheduled Pods are waiting for.
func (e *rollout) neededPorts(pods []*cache.Pod) (out []scheduling.Port) {
	for _, p := range pods {
		if p.Node != "" || len(p.Shape.Ports) == 0 || !p.Active() {
			continue
		}
		if refused := e.Cache.View.Refuse(p.Placed()); refused != nil && refused.Has(scheduling.Ports) {
			out = append(out, p.Shape.Ports...)
		}
	}
	return out
}

// conflictingPod returns an old Pod that prevents a new Pod from being scheduled on any node
// because of affinity or spread rules. Unless that old Pod is removed, a rollout with one Pod per
// node would never finish.
func (e *rollout) conflictingPod(newPods, old []*cache.Pod) *cache.Pod {
	for _, p := range newPods {
		if p.Node != "" || !p.Active() {
			continue
		}
		refused := e.Cache.View.Refuse(p.Placed())
		if refused == nil || !refused.Has(scheduling.Apart) && !refused.Has(scheduling.Repelled) && !refused.Has(scheduling.Skewed) {
			return nil // the other new Pods are identical
		}
		for _, o := range old {
			if o.Node == "" || o.Evicted != "" || !o.Active() {
				continue
			}
			e.Cache.View.Without([]string{o.Placed().Key}, func() { refused = e.Cache.View.Refuse(p.Placed()) })
			if refused == nil {
				return o
			}
		}
		return nil
	}
	return nil
}

// preventOverlap limits creations so that the number of Pods, including terminating Pods, does not
// exceed the replica count. It applies only if old and new Pods must not overlap.
func (w strategy) preventOverlap(d *step, pods podSets) {
	if w.hostPath == "" && !w.noOverlap {
		return
	}
	present := 0
	for _, p := range slices.Concat(pods.current, pods.base, pods.old) {
		if !p.Finished() {
			present++
		}
	}
	room := max(0, w.replicas-present)
	d.restore = min(d.restore, room)
	d.create = min(d.create, room-d.restore)
}

// unblockNewPod removes one old Pod if that Pod prevents a new Pod from being scheduled. The old
// Pod may hold a host port or quota that the new Pod needs, or the two may not be allowed to run
// alongside each other. The removal may make one Pod unavailable even if the strategy allows none,
// because the rollout could not finish otherwise.
func (w strategy) unblockNewPod(d *step, current podCounts, old []*cache.Pod, available int) {
	ports := current.neededPorts
	if available < w.replicas {
		return
	}
	if p := current.conflictingPod; p != nil && slices.Contains(old, p) {
		d.removeAll([]*cache.Pod{p}, "old and new Pods cannot run at the same time")
		return
	}
	if p := current.holdsQuota; p != nil && slices.Contains(old, p) {
		d.removeAll([]*cache.Pod{p}, "a new Pod needs the quota that the old Pod uses")
		return
	}
	if len(ports) == 0 {
		return
	}
	var holders []*cache.Pod
	for _, p := range old {
		// Removing an evicted Pod would not help, because its node accepts no new Pods.
		if p.Evicted == "" && p.Node != "" && scheduling.Overlap(p.Shape.Ports, ports) {
			holders = append(holders, p)
		}
	}
	d.removeAll(workload.Surplus(holders, 1), "a new Pod needs the same host port")
}
