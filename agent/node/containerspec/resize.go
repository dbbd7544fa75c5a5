package containerspec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// Allocation returns the CPU and memory settings of a container.
func Allocation(c *corev1.Container) container.Allocation {
	limits := c.Resources.Limits
	requests := c.Resources.Requests
	return container.Allocation{
		CPUMilli: limits.Cpu().MilliValue(), CPUShares: requests.Cpu().MilliValue(),
		MemoryBytes: limits.Memory().Value(), MemoryRequest: requests.Memory().Value(),
	}
}

// Resized reports whether an attempt has other resources than its container.
func Resized(pod *corev1.Pod, m Member, attempt container.Status) bool {
	return podspec.MayBeResized(pod) && m.Role != RoleEphemeral && attempt.Allocation != Allocation(m.Container)
}

// RestartsToResize reports whether only a new attempt can have the resources of the container.
func RestartsToResize(pod *corev1.Pod, m Member, attempt container.Status) bool {
	if !Resized(pod, m, attempt) {
		return false
	}
	have := attempt.Allocation
	want := Allocation(m.Container)
	return (have.CPUMilli != want.CPUMilli || have.CPUShares != want.CPUShares) && podspec.RestartsOnResize(m.Container, corev1.ResourceCPU) ||
		(have.MemoryBytes != want.MemoryBytes || have.MemoryRequest != want.MemoryRequest && have.MemoryRequest != 0) && podspec.RestartsOnResize(m.Container, corev1.ResourceMemory)
}

// ActualResources returns the resources of a container, with the CPU and memory of an attempt that
// has not been resized yet.
func ActualResources(c *corev1.Container, have container.Allocation) *corev1.ResourceRequirements {
	out := c.Resources.DeepCopy()
	set := func(list corev1.ResourceList, name corev1.ResourceName, q *resource.Quantity) {
		if want, ok := list[name]; ok && want.Cmp(*q) != 0 {
			list[name] = *q
			if q.IsZero() {
				delete(list, name)
			}
		}
	}
	set(out.Limits, corev1.ResourceCPU, resource.NewMilliQuantity(have.CPUMilli, resource.DecimalSI))
	set(out.Requests, corev1.ResourceCPU, resource.NewMilliQuantity(have.CPUShares, resource.DecimalSI))
	set(out.Limits, corev1.ResourceMemory, resource.NewQuantity(have.MemoryBytes, resource.BinarySI))
	set(out.Requests, corev1.ResourceMemory, resource.NewQuantity(have.MemoryRequest, resource.BinarySI))
	return out
}
