package preemption

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/scheduling"
)

// Outlook says what preemption does for a Pod that waits and that no node takes, nil if nobody has
// tried to place it yet. The cache is locked.
func (p *Controller) Outlook(pod *cache.Pod) (out *scheduling.Outlook) {
	view := p.Cache.View
	rank, known := view.Priority(pod.Shape)
	if !known || p.waiting[pod.Key] == nil {
		return nil
	}
	if pod.Nominated != "" {
		return &scheduling.Outlook{Priority: rank.Value, Node: pod.Nominated, Kept: true, Ending: true, Victims: view.Victims(p.ending(pod.Nominated))}
	}
	p.each(func(one *cache.Pod, asked scheduling.Pod, c scheduling.Choice) (done bool) {
		if one != pod {
			return false
		}
		out = &scheduling.Outlook{Priority: rank.Value, Never: rank.Patient}
		if c.Refused == nil {
			out.Node, out.Ending = c.Node, true
			return true
		}
		plan := view.Preempt(asked, p.guard)
		if plan == nil {
			if plan = view.Preempt(asked, p.unguarded); plan != nil {
				out.Budgets = p.against(plan.Pods)
			}
		}
		if plan != nil {
			out.Node, out.Victims = plan.Node, view.Victims(plan.Pods)
			return true
		}
		view.Futile(asked, out)
		return true
	})
	if out != nil && out.Ending {
		out.Victims = view.Victims(p.ending(out.Node))
	}
	return out
}

// ending are the Pods of a node that are being stopped.
func (p *Controller) ending(node string) (keys []string) {
	for _, one := range p.Cache.ByNode[node].Sorted() {
		if one.Deleting && one.Holds() {
			keys = append(keys, one.Placed().Key)
		}
	}
	return keys
}

// unguarded answers with who may be stopped whatever budgets say.
func (p *Controller) unguarded() func(key string) bool {
	return func(key string) bool { return stoppable(p.podOf(key)) }
}

// against are the budgets that some Pods cannot be stopped for together.
func (p *Controller) against(keys []string) (out []string) {
	allowed := p.allowances()
	for _, key := range keys {
		one := p.podOf(key)
		budgets := allowed(one.Key.Namespace)
		if budgets == nil {
			continue
		}
		for _, name := range budgets.Against(one) {
			out = append(out, one.Key.Namespace+"/"+name)
		}
		budgets.Spend(one)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
