package workload

import (
	"slices"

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
		old := c.Pods[state.Key{Kind: object.KindPod, Namespace: p.Key.Namespace, Name: p.Replaces}]
		if old == nil || old.Owner != p.Owner || old.Evicted != "" || !old.Active() || !old.Ready {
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
