package podspec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Amounts holds resource requests or limits.
type Amounts struct {
	CPU    int64 // millicores
	Memory int64 // bytes
	Disk   int64 // bytes of ephemeral storage: writable layers, logs and emptyDir volumes
}

func (a Amounts) plus(b Amounts) Amounts {
	return Amounts{a.CPU + b.CPU, a.Memory + b.Memory, a.Disk + b.Disk}
}

func (a Amounts) atLeast(b Amounts) Amounts {
	return Amounts{max(a.CPU, b.CPU), max(a.Memory, b.Memory), max(a.Disk, b.Disk)}
}

// AmountsOf converts a container's resource list.
func AmountsOf(l corev1.ResourceList) Amounts {
	return Amounts{l.Cpu().MilliValue(), l.Memory().Value(), l.StorageEphemeral().Value()}
}

// Requests returns a Pod's effective requests. For each resource, that is the greater of two
// amounts: the sum over the containers and sidecars, and the largest sum of an init container and
// the sidecars that start before it. The Pod's overhead is added to the result.
func Requests(s *corev1.PodSpec) Amounts {
	return effective(s, func(r *corev1.ResourceRequirements) corev1.ResourceList { return r.Requests }).plus(AmountsOf(s.Overhead))
}

// Limits returns a Pod's effective limits, computed like [Requests]. The overhead does not limit a
// resource that has no limit.
func Limits(s *corev1.PodSpec) Amounts {
	limits := effective(s, func(r *corev1.ResourceRequirements) corev1.ResourceList { return r.Limits })
	overhead := AmountsOf(s.Overhead)
	add := func(limit, overhead int64) int64 {
		if limit == 0 {
			return 0
		}
		return limit + overhead
	}
	return Amounts{add(limits.CPU, overhead.CPU), add(limits.Memory, overhead.Memory), add(limits.Disk, overhead.Disk)}
}

func effective(s *corev1.PodSpec, list func(*corev1.ResourceRequirements) corev1.ResourceList) Amounts {
	var sum, peak Amounts
	for i := range s.InitContainers {
		c := &s.InitContainers[i]
		total := sum.plus(AmountsOf(list(&c.Resources)))
		peak = peak.atLeast(total)
		if IsSidecar(c) {
			sum = total
		}
	}
	for i := range s.Containers {
		sum = sum.plus(AmountsOf(list(&s.Containers[i].Resources)))
	}
	return sum.atLeast(peak)
}

// RequestList returns Requests and ExtendedRequests as a resource list, omitting zero values.
func RequestList(s *corev1.PodSpec) corev1.ResourceList {
	a := Requests(s)
	out := corev1.ResourceList{}
	if a.CPU > 0 {
		out[corev1.ResourceCPU] = *resource.NewMilliQuantity(a.CPU, resource.DecimalSI)
	}
	if a.Memory > 0 {
		out[corev1.ResourceMemory] = *resource.NewQuantity(a.Memory, resource.BinarySI)
	}
	if a.Disk > 0 {
		out[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(a.Disk, resource.BinarySI)
	}
	for name, n := range ExtendedRequests(s) {
		out[corev1.ResourceName(name)] = *resource.NewQuantity(n, resource.DecimalSI)
	}
	return out
}
