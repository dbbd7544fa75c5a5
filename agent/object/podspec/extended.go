package podspec

import (
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"
)

// IsExtended reports whether name is an extended resource, such as example.com/license. A node has
// as many units of it as a client has written to the Node's status.
func IsExtended(name corev1.ResourceName) bool {
	text := string(name)
	return strings.Contains(text, "/") && !strings.Contains(text, corev1.ResourceDefaultNamespacePrefix) &&
		!strings.HasPrefix(text, corev1.DefaultResourceRequestsPrefix) &&
		len(validation.IsQualifiedName(corev1.DefaultResourceRequestsPrefix+text)) == 0
}

// ExtendedOf returns the positive amounts of the extended resources in a list, or nil.
func ExtendedOf(list corev1.ResourceList) (out map[string]int64) {
	for name, n := range list {
		if n.Sign() <= 0 || !IsExtended(name) {
			continue
		}
		if out == nil {
			out = map[string]int64{}
		}
		out[string(name)] = min(n.Value(), MaxExtended+1)
	}
	return out
}

// MaxExtended is the largest amount of an extended resource on a node. Sums of such amounts do not
// overflow.
const MaxExtended = 1 << 50

// ExtendedRequests returns a Pod's effective requests for extended resources, computed like
// [Requests]. It returns nil if there are none.
func ExtendedRequests(s *corev1.PodSpec) map[string]int64 {
	var sum, peak map[string]int64
	add := func(c *corev1.Container, keep bool) {
		for name, n := range ExtendedOf(c.Resources.Limits) { // a request must equal its limit
			if peak == nil {
				sum = map[string]int64{}
				peak = map[string]int64{}
			}

			peak[name] = max(peak[name], sum[name]+n)
			if keep {
				sum[name] += n
			}
		}
	}
	for i := range s.InitContainers {
		add(&s.InitContainers[i], IsSidecar(&s.InitContainers[i]))
	}
	for i := range s.Containers {
		add(&s.Containers[i], true)
	}
	return peak
}

// CopyExtended replaces the extended resources in a list with those of another list.
func CopyExtended(to *corev1.ResourceList, from corev1.ResourceList) {
	out := to.DeepCopy()
	maps.DeleteFunc(out, func(name corev1.ResourceName, _ resource.Quantity) bool { return IsExtended(name) })
	for name, n := range from {
		if !IsExtended(name) {
			continue
		}
		if out == nil {
			out = corev1.ResourceList{}
		}
		out[name] = n.DeepCopy()
	}
	*to = out
}
