package podspec

import corev1 "k8s.io/api/core/v1"

// QOSClass returns the quality of service class of a Pod.
func QOSClass(s *corev1.PodSpec) corev1.PodQOSClass {
	guaranteed := true
	bestEffort := true
	EachContainer(s, func(c *corev1.Container) {
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			limit := c.Resources.Limits[name]
			request := c.Resources.Requests[name]
			guaranteed = guaranteed && !limit.IsZero() && limit.Cmp(request) == 0
			bestEffort = bestEffort && limit.IsZero() && request.IsZero()
		}
	})
	switch {
	case guaranteed:
		return corev1.PodQOSGuaranteed
	case bestEffort:
		return corev1.PodQOSBestEffort
	}
	return corev1.PodQOSBurstable
}
