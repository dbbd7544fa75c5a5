package containerspec

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// labelEphemeral is the container label that marks an ephemeral container.
const labelEphemeral = "ephemeral"

// IsEphemeral reports whether an attempt is that of an ephemeral container.
func IsEphemeral(s container.Status) bool { return s.Labels[labelEphemeral] != "" }

// Ephemeral returns a Pod's ephemeral containers. They are not among its Members, because they
// affect neither its phase nor its readiness.
func Ephemeral(pod *corev1.Pod) (out []Member) {
	for i := range pod.Spec.EphemeralContainers {
		out = append(out, Member{Container: podspec.AsContainer(&pod.Spec.EphemeralContainers[i]), Role: RoleEphemeral})
	}
	return out
}

// AllMembers returns the Members of a Pod, followed by its ephemeral containers.
func AllMembers(pod *corev1.Pod) []Member { return append(Members(pod), Ephemeral(pod)...) }

// applyEphemeral completes the spec of an ephemeral container. Such a container has no resources of
// its own, and a Pod's cgroup has no limits. It therefore gets the limits of the whole Pod, and is
// the first to be killed if the node runs out of memory.
func applyEphemeral(spec *container.Spec, pod *corev1.Pod) {
	spec.Labels[labelEphemeral] = "true"
	spec.Resources.OOMScoreAdj = oomBestEffort
	spec.Resources.MemoryBytes = podMemoryLimit(pod)
	spec.Resources.CPUMilli = podspec.Limits(&pod.Spec).CPU
	podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
		if c.Resources.Limits.Cpu().IsZero() {
			spec.Resources.CPUMilli = 0
		}
	})
}
