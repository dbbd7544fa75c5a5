package quota

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// Takes is what a Pod takes of the quotas of its namespace, and what LimitRanges look at.
func Takes(s *corev1.PodSpec) *usage.Pod {
	requests, limits := podspec.Requests(s), podspec.Limits(s)
	out := &usage.Pod{Ends: s.ActiveDeadlineSeconds != nil, Class: s.PriorityClassName, BestEffort: true}
	out.Takes = usage.Amounts{
		usage.Pods: 1, usage.RequestsCPU: requests.CPU, usage.RequestsMemory: requests.Memory, usage.RequestsDisk: requests.Disk,
		usage.LimitsCPU: limits.CPU, usage.LimitsMemory: limits.Memory, usage.LimitsDisk: limits.Disk,
	}
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			c := &list[i]
			out.Containers = append(out.Containers, usage.Container{Name: c.Name, Says: saidBy(&c.Resources)})
			for _, r := range mustBeSet {
				of := c.Resources.Requests
				if r.limit {
					of = c.Resources.Limits
				}
				if n, set := of[r.name]; !set || n.IsZero() {
					out.Unset[r.Resource] = cmp.Or(out.Unset[r.Resource], c.Name)
				} else {
					out.BestEffort = false
				}
			}
		}
	}
	return out
}

func saidBy(r *corev1.ResourceRequirements) usage.Amounts {
	requests, limits := podspec.AmountsOf(r.Requests), podspec.AmountsOf(r.Limits)
	return usage.Amounts{
		usage.RequestsCPU: requests.CPU, usage.RequestsMemory: requests.Memory, usage.RequestsDisk: requests.Disk,
		usage.LimitsCPU: limits.CPU, usage.LimitsMemory: limits.Memory, usage.LimitsDisk: limits.Disk,
	}
}

// mustBeSet are the resources that each container has to give where a quota bounds them, as in
// Kubernetes: what it leaves out it might use without end.
var mustBeSet = []struct {
	usage.Resource
	name  corev1.ResourceName
	limit bool
}{
	{usage.RequestsCPU, corev1.ResourceCPU, false},
	{usage.RequestsMemory, corev1.ResourceMemory, false},
	{usage.LimitsCPU, corev1.ResourceCPU, true},
	{usage.LimitsMemory, corev1.ResourceMemory, true},
}
