package object

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// MainContainers returns the regular containers and the sidecars of a Pod or a template. The first is
// the default for commands. If Compose services share the Pod, that is the service whose name the Pod
// has. It is a sidecar if the others wait until it is healthy.
func MainContainers(namespace string, labels map[string]string, spec *corev1.PodSpec) []*corev1.Container {
	var all []*corev1.Container
	for i := range spec.Containers {
		all = append(all, &spec.Containers[i])
	}
	for i := range spec.InitContainers {
		if c := &spec.InitContainers[i]; podspec.IsSidecar(c) {
			all = append(all, c)
		}
	}

	own := slices.IndexFunc(all, func(c *corev1.Container) bool { return c.Name == labels[release.LabelService] })
	if own <= 0 || !release.InProject(namespace, labels) {
		return all
	}
	return slices.Concat(all[own:own+1], all[:own], all[own+1:])
}
