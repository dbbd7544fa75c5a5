package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
)

// Obstacle implements [workload.Mover].
func (d *Controller) Obstacle(p *cache.Pod) workload.Obstacle {
	key, _ := d.WorkloadOf(p)
	row, ok := d.Store.Get(key)
	if !ok {
		return workload.Obstacle{Reason: "it is being deleted"}
	}
	full, err := object.Decode[appsv1.Deployment](row)
	if err != nil || full.DeletionTimestamp != nil {
		return workload.Obstacle{Reason: "it is being deleted"}
	}
	e := &rollout{Controller: d, d: full, row: row, now: d.Now(), strategy: strategyOf(full)}
	e.load(nil)
	outdated := func(other *cache.Pod) bool { return other.Active() && other.Owner != e.pods.currentUID }
	switch {
	case e.strategy.paused:
		return workload.Obstacle{Reason: "its rollout is paused"}
	case e.isProgressing() || slices.ContainsFunc(e.allPods(), outdated):
		return workload.Obstacle{Reason: "a rollout is in progress"}
	}
	if o := workload.Unsteady(e.allPods(), e.strategy.replicas); o.Reason != "" {
		return o
	}
	switch {
	case e.strategy.hostPath != "":
		return workload.Obstacle{Reason: "its Pods write to the host path " + e.strategy.hostPath + ", which would not move with them"}
	case e.strategy.exclusive:
		return workload.Obstacle{Reason: "its Pod is exclusive, so it must stop before it is replaced", StopsFirst: true}
	case !e.strategy.startsFirst() && !e.strategy.surgesForMoves():
		return workload.Obstacle{Reason: "its strategy stops a Pod before it starts the replacement", StopsFirst: true}
	}
	return workload.Obstacle{}
}

// surgesForMoves reports whether a Move starts the new Pod first although updates do not. A Compose
// service stops first by default, to keep versions apart. If it has several replicas, it evidently
// tolerates one more of the same version.
func (w strategy) surgesForMoves() bool {
	return w.noOverlap && w.replicas > 1 && !w.recreate && !w.exclusive && !w.perReplica && w.hostPath == ""
}

// allowMoves allows one extra Pod while the only Pods to replace are those with a Move.
func (e *rollout) allowMoves() {
	if !e.strategy.surgesForMoves() || !slices.ContainsFunc(e.pods.old, (*cache.Pod).Active) {
		return
	}
	for _, p := range e.pods.old {
		if e.pods.isOutdated(p) || p.Active() && !p.Eviction.Move {
			return
		}
	}
	e.strategy.surge = 1
	e.strategy.noOverlap = false
}

// podsOnTrial returns the Pods whose failure counts against the current revision. A replacement
// that fails while the Pod that it rebalances still serves only cancels that move.
func (e *rollout) podsOnTrial() []*cache.Pod {
	if !slices.ContainsFunc(e.pods.current, e.Cache.Expendable) {
		return e.pods.current
	}
	return slices.DeleteFunc(slices.Clone(e.pods.current), e.Cache.Expendable)
}
