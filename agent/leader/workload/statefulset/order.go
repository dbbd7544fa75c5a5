package statefulset

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// WaitsFor implements [workload.Ordered]. See [strategy.createMissing].
func (s *Controller) WaitsFor(p *cache.Pod) string {
	key, _ := s.WorkloadOf(p)
	set, ok := s.Read(key).(*appsv1.StatefulSet)
	if !ok || set.Spec.PodManagementPolicy == appsv1.ParallelPodManagement {
		return ""
	}
	start := 0
	if set.Spec.Ordinals != nil {
		start = int(set.Spec.Ordinals.Start)
	}
	for ordinal := start; ordinal < ordinalIn(set, p); ordinal++ {
		name := podName(set, ordinal)
		if other := s.Cache.Pods[state.Key{Kind: object.KindPod, Namespace: set.Namespace, Name: name}]; other == nil || !other.Ready {
			return name
		}
	}
	return ""
}
