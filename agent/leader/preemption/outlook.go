package preemption

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/scheduling"
)

// Outlook predicts whether preemption would make room for an unschedulable Pod, on which node, and
// with which victims. It returns nil if the scheduler has not tried the Pod yet. The caller must
// hold the cache's lock.
func (p *Controller) Outlook(pod *cache.Pod) (out *scheduling.Outlook) {
	view := p.Cache.View
	priority, ok := view.Priority(pod.Shape)
	if !ok || p.waiting[pod.Key] == nil {
		return nil
	}
	if pod.Nominated != "" {
		return &scheduling.Outlook{Priority: priority.Value, Node: pod.Nominated, Kept: true, Ending: true, Victims: view.Victims(p.terminatingPods(pod.Nominated))}
	}
	p.forEachWaiting(func(candidate *cache.Pod, request scheduling.Pod, c scheduling.Choice) (done bool) {
		if candidate != pod {
			return false
		}
		out = &scheduling.Outlook{Priority: priority.Value, Never: priority.NonPreempting}
		if c.Refused == nil {
			out.Node = c.Node
			out.Ending = true
			return true
		}
		plan := view.Preempt(request, p.guard)
		if plan == nil {
			plan = view.Preempt(request, p.unguarded)
			if plan != nil {
				out.Budgets = p.blockingBudgets(plan.Pods)
			}
		}
		if plan != nil {
			out.Node = plan.Node
			out.Victims = view.Victims(plan.Pods)
			return true
		}
		view.ExplainNoPreemption(request, out)
		return true
	})
	if out != nil && out.Ending {
		out.Victims = view.Victims(p.terminatingPods(out.Node))
	}
	return out
}

// terminatingPods returns the terminating Pods that still hold resources on a node.
func (p *Controller) terminatingPods(node string) (keys []string) {
	for _, candidate := range p.Cache.ByNode[node].Sorted() {
		if candidate.Deleting && candidate.Holds() {
			keys = append(keys, candidate.Placed().Key)
		}
	}
	return keys
}

// unguarded returns a predicate that reports whether a Pod may be preempted, ignoring budgets.
func (p *Controller) unguarded() func(key string) bool {
	return func(key string) bool { return preemptible(p.podByKey(key)) }
}

// blockingBudgets returns the budgets that preempting all of the given Pods would violate.
func (p *Controller) blockingBudgets(keys []string) (out []string) {
	allowed := p.allowances()
	for _, key := range keys {
		candidate := p.podByKey(key)
		budgets := allowed(candidate.Key.Namespace)
		if budgets == nil {
			continue
		}
		for _, name := range budgets.BlockedBy(candidate) {
			out = append(out, candidate.Key.Namespace+"/"+name)
		}
		budgets.Spend(candidate)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
