package quota

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// PodUsage returns the amounts that a Pod is charged in its namespace's quotas, and the values that
// LimitRanges check.
func PodUsage(s *corev1.PodSpec) *usage.Pod {
	requests := podspec.Requests(s)
	limits := podspec.Limits(s)
	out := &usage.Pod{HasDeadline: s.ActiveDeadlineSeconds != nil, Class: s.PriorityClassName, BestEffort: true, Extended: podspec.ExtendedRequests(s)}
	out.Amounts = usage.Amounts{
		usage.Pods: 1, usage.RequestsCPU: requests.CPU, usage.RequestsMemory: requests.Memory, usage.RequestsDisk: requests.Disk,
		usage.LimitsCPU: limits.CPU, usage.LimitsMemory: limits.Memory, usage.LimitsDisk: limits.Disk,
	}
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			c := &list[i]
			out.Containers = append(out.Containers, usage.Container{Name: c.Name, Amounts: declaredAmounts(&c.Resources)})
			for _, r := range mustBeSet {
				resources := c.Resources.Requests
				if r.limit {
					resources = c.Resources.Limits
				}
				if n, set := resources[r.name]; !set || n.IsZero() {
					out.Unset[r.Resource] = cmp.Or(out.Unset[r.Resource], c.Name)
				} else {
					out.BestEffort = false
				}
			}
		}
	}
	return out
}

func declaredAmounts(r *corev1.ResourceRequirements) usage.Amounts {
	requests, limits := podspec.AmountsOf(r.Requests), podspec.AmountsOf(r.Limits)
	return usage.Amounts{
		usage.RequestsCPU: requests.CPU, usage.RequestsMemory: requests.Memory, usage.RequestsDisk: requests.Disk,
		usage.LimitsCPU: limits.CPU, usage.LimitsMemory: limits.Memory, usage.LimitsDisk: limits.Disk,
	}
}

// mustBeSet are the resources that every container must specify if a quota limits them, as in
// Kubernetes. Otherwise the container's usage would be unbounded.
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
