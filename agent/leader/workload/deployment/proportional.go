package deployment

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// Kubernetes divides the Pods that scaling adds during a rollout among the revisions, in proportion
// to their sizes. This file does the same for Deployments whose tools expect it.

// shareOf returns the rounded part of n that corresponds to part out of whole.
func shareOf(n, part, whole int) int { return (2*n*part + whole) / (2 * whole) }

// divideRoom divides the room for more Pods between the current and the proven revision. It leaves
// the step as it is unless the spec has just changed and both revisions have Pods.
func (w strategy) divideRoom(d *step, room int, current, old podCounts, proven string) {
	if !w.proportional || !w.rescaled || len(current.active) == 0 ||
		!slices.ContainsFunc(old.active, func(p *cache.Pod) bool { return p.Owner == proven && p.Evicted == "" }) {
		return
	}
	share := shareOf(room, len(current.active), len(current.active)+len(old.active))
	missing := max(0, w.replicas-len(current.active)-current.failed)
	d.create = min(share, missing)
	d.restore = 0
	if missing > 0 {
		d.restore = min(room-d.create, max(0, w.replicas-len(old.active)))
	}
}

// starting returns the starting Pods of the proven revision that are needed to reach minAvailable.
// The rollout would otherwise remove the Pods that divideRoom has just added. It returns none while
// a new Pod is unscheduled, because that Pod may need their place.
func (w strategy) starting(current, old podCounts, proven string, minAvailable int) (out []*cache.Pod) {
	if !w.proportional || slices.ContainsFunc(current.active, (*cache.Pod).Waiting) {
		return nil
	}
	for _, p := range old.active {
		isStarting := p.Owner == proven && p.Evicted == "" && p.Node != "" && !p.Ready && p.Restarts == 0
		if isStarting && current.available+old.available+len(out) < minAvailable {
			out = append(out, p)
		}
	}
	return out
}

// excess returns how many Pods of the current revision to remove after scaling down. Unavailable
// ones also go if they exceed the surge together with the kept Pods of the proven revision.
func (w strategy) excess(current podCounts, kept int) int {
	n := len(current.active) - w.replicas
	if !w.proportional {
		return n
	}
	return max(n, min(current.unavailable, n+kept-w.surge))
}
