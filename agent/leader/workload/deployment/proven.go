package deployment

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
)

// A trial is the phase of a rollout in which no Pod of the current revision is available yet.
// During the trial, the last healthy revision, called the proven revision, serves all traffic and
// keeps the minimum number of available Pods. If a Pod is lost or the Deployment is scaled up, the
// missing Pods are created from the proven revision.
type trial struct {
	minAvailable int          // minimum number of serving Pods
	keep         []*cache.Pod // Pods of the proven revision, including starting ones
	missing      int          // additional Pods needed from the proven revision
}

// trialOf returns the Pods that the proven revision must keep. It keeps none once a Pod of the
// current revision is available, or if the proven revision has no ready Pod.
func (w strategy) trialOf(proven string, current, old podCounts) trial {
	t := trial{minAvailable: max(0, w.replicas-w.unavailable)}
	serves := func(p *cache.Pod) bool { return p.Owner == proven && p.Ready }
	if proven == "" || current.available > 0 || !slices.ContainsFunc(old.active, serves) {
		return t
	}
	others := old.failed
	if slices.ContainsFunc(current.active, func(p *cache.Pod) bool { return p.Shape != nil && (len(p.Shape.Ports) > 0 || p.Shape.Rules.Excludes()) }) {
		others++ // an old Pod may have been removed to free a host port or to satisfy anti-affinity
	}
	for _, p := range old.active {
		switch {
		case p.Owner == proven && p.Evicted == "":
			t.keep = append(t.keep, p)
		case p.Ready: // an evicted Pod is kept until it has a replacement
			others++
		}
	}
	need := max(0, t.minAvailable-others)
	t.missing = max(0, need-len(t.keep))
	surplus := workload.Surplus(t.keep, len(t.keep)-need)
	t.keep = slices.DeleteFunc(t.keep, func(p *cache.Pod) bool { return slices.Contains(surplus, p) })
	return t
}
