package deployment

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// recordReplaced annotates each new Pod with the Pod that it replaces and the reason. The old Pod
// may be deleted by the time a user asks why it was replaced.
func (e *rollout) recordReplaced(created []*corev1.Pod) {
	if e.toReplace == nil {
		e.toReplace = append([]object.ReplacedPod{}, e.replaced()...)
	}
	n := min(len(created), len(e.toReplace))
	for i, p := range created[:n] {
		object.RecordReplacedPod(p, e.toReplace[i])
	}
	e.toReplace = e.toReplace[n:]
}

// replaced returns the Pods that this step replaces because they were lost with their node, were
// evicted or have terminated.
func (e *rollout) replaced() (out []object.ReplacedPod) {
	leaving := cache.Pods{}
	hasReplacement := workload.Replaced{}
	for _, rev := range e.revisions {
		for key, p := range e.Cache.ByOwner[rev.uid] {
			hasReplacement.Add(p)
			if e.without[key] && (p.Active() || p.Exclusive) || p.Evicted != "" && p.Active() {
				leaving[key] = p
			}
		}
	}
	for _, p := range leaving.Sorted() {
		switch {
		case e.without[p.Key]:
			out = append(out, e.lostWithNode(p))
		case !hasReplacement[p.Key.Name]:
			out = append(out, workload.EvictedPod(e.Cache, p))
		}
	}
	for _, gone := range e.step.remove {
		if p := gone.pod; p.Finished() {
			out = append(out, object.ReplacedPod{Pod: p.Key.Name, Node: p.Node, Reason: string(p.Phase), Why: e.terminationReason(p)})
		}
	}
	return out
}

// terminationReason returns the message or reason from the status of a terminated Pod.
func (e *rollout) terminationReason(p *cache.Pod) string {
	const fallback = "the Pod has terminated"
	row, ok := e.Store.Get(p.Key)
	if !ok {
		return fallback
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return fallback
	}
	return cmp.Or(pod.Status.Message, pod.Status.Reason, fallback)
}

// lostWithNode returns the record for a Pod that was lost with its node.
func (e *rollout) lostWithNode(p *cache.Pod) object.ReplacedPod {
	out := object.ReplacedPod{Pod: p.Key.Name, Node: p.Node, Reason: object.ReasonNodeLost}
	if r, fresh := e.Cache.Losses[p.Node]; fresh {
		out.Why = r.Evidence
		out.At = r.At
		return out
	}
	row, ok := e.Store.Get(state.Key{Kind: object.KindNode, Name: p.Node})
	if !ok {
		out.Reason = "NodeRemoved"
		out.Why = "its node was removed from the cluster"
		return out
	}
	if n, err := object.Decode[corev1.Node](row); err == nil {
		c := core.NodeCondition(n, corev1.NodeReady)
		out.Why = c.Message
		out.At = c.LastTransitionTime.Time
	}
	return out
}

// removeOverQuota removes replacement Pods that were allowed to exceed the quota during a drain, if
// the drain has since been canceled. If the step was going to remove a surplus pending Pod, the
// replacement is removed instead.
func (e *rollout) removeOverQuota() {
	removing := make([]*cache.Pod, len(e.step.remove))
	for i, r := range e.step.remove {
		removing[i] = r.pod
	}
	for _, p := range workload.OverQuota(e.Cache, slices.Concat(e.pods.current, e.pods.base), removing) {
		rm := removal{p, workload.WhyOverQuota}
		if i := slices.IndexFunc(e.step.remove, func(r removal) bool { return r.pod.Waiting() && r.pod.Owner == p.Owner }); i >= 0 {
			e.step.remove[i] = rm
		} else {
			e.step.remove = append(e.step.remove, rm)
		}
	}
}
