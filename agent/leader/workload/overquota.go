package workload

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// WhyOverQuota is the reason given for deleting the Pods that [OverQuota] returns.
const WhyOverQuota = "the Pod it was meant to replace is no longer being evicted, and the namespace is over its quota"

// OverQuota returns the Pods that must be deleted because a drain was canceled. These Pods were
// allowed to exceed the namespace's quota because they were replacing evicted Pods, and the evicted
// Pods are now staying. deleting lists the Pods that are already being removed. The cache must be
// locked.
func OverQuota(c *cache.Cache, pods, deleting []*cache.Pod) (out []*cache.Pod) {
	var gone []string
	for _, p := range deleting {
		gone = append(gone, p.Placed().Key)
	}
	for _, p := range pods {
		if p.Replaces == "" || p.Node == "" || !p.Active() || slices.Contains(deleting, p) {
			continue
		}
		if old := firstActive(c, p, p.Replaces, p.Original); old == nil || old.Evicted != "" || !old.Ready {
			continue
		}
		c.View.Without(gone, func() {
			if c.View.OverQuota(p.Placed()) {
				out = append(out, p)
			}
		})
		if slices.Contains(out, p) {
			gone = append(gone, p.Placed().Key)
		}
	}
	return out
}

// Replaced is a set of the names of Pods that have an active replacement. Such a Pod must not get a
// second one, because each replacement may exceed a quota.
type Replaced map[string]bool

// Add records the Pods that p replaces, directly or through earlier replacements.
func (r Replaced) Add(p *cache.Pod) {
	if p.Replaces == "" || !p.Active() {
		return
	}
	r[p.Replaces] = true
	if p.Original != "" {
		r[p.Original] = true
	}
}

// EvictedPod returns the record for the replacement of the evicted Pod p. The cache must be locked.
func EvictedPod(c *cache.Cache, p *cache.Pod) object.ReplacedPod {
	out := object.ReplacedPod{Pod: p.Key.Name, Node: p.Node, Reason: string(corev1.DisruptionTarget), Why: p.Evicted}
	if original := firstActive(c, p, p.Original, p.Replaces); original != nil {
		out.Original = original.Key.Name
	}
	return out
}

// firstActive returns the first of the named Pods that is active and has the same owner as p, or
// nil.
func firstActive(c *cache.Cache, p *cache.Pod, names ...string) *cache.Pod {
	for _, name := range names {
		other := c.Pods[state.Key{Kind: object.KindPod, Namespace: p.Key.Namespace, Name: name}]
		if other != nil && other.Owner == p.Owner && other.Active() {
			return other
		}
	}
	return nil
}
