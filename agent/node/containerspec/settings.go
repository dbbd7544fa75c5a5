package containerspec

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// applySettings overrides the defaults in spec with the container's settings annotation.
func applySettings(spec *container.Spec, pod *corev1.Pod, c *corev1.Container) error {
	key := podspec.AnnotationSettings + c.Name
	s, err := podspec.ParseSettings(pod.Annotations[key])
	if err != nil {
		return fmt.Errorf("annotation %s: %w", key, err)
	}
	spec.Resources.PIDs = cmp.Or(s.PIDs, spec.Resources.PIDs)
	spec.Resources.CPUSet = s.CPUSet
	if s.OOMScoreAdj != nil {
		// Keep the score above those of the agent and the shim, so that the kernel kills them last.
		spec.Resources.OOMScoreAdj = max(*s.OOMScoreAdj, oomGuaranteed)
	}
	spec.Umask = s.Umask
	spec.LogLimit = s.LogBytes
	if s.LogDriver == podspec.LogNone {
		spec.LogLimit = -1
	}
	spec.GroupNames = s.Groups
	spec.Security.RaisesLimits = s.RaisesLimits()
	return nil
}

// IsComposeService reports whether a Pod was converted from a Compose file. It checks two
// annotations because either may be missing: the output of "skein convert" has no image digests,
// and a service on the host network has no networks.
func IsComposeService(pod *corev1.Pod) bool {
	return pod.Annotations[object.AnnotationImageDigests] != "" || pod.Annotations[podspec.AnnotationNetworks] != ""
}
