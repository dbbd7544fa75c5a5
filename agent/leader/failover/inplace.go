package failover

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// mirrorCommand reports whether the bind mounts of a project in place tie c's Pod to the lost node, and
// returns the command that converts them. That is empty if it would be refused, or if the Pod would still
// need the node afterwards.
func (l *loss) mirrorCommand(c *casualty) (command string, inPlace bool) {
	project, _ := object.PlacementOf(l.Store, c.pod.Key.Namespace) // admission reports errors
	row, exists := l.Store.Get(c.pod.Key)
	if project == nil || project.Spec.Node != l.node || !exists {
		return "", false
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return "", false // the cache logs the error
	}

	template, _ := object.PodTemplateOf(pod)
	paths := slices.DeleteFunc(placement.Paths(template), func(path string) bool { return !project.Status.IsOnNode(path) })
	if len(paths) == 0 {
		return "", false
	}

	paths = outermost(paths)
	neighbors, err := object.PlacementsOn(l.Store, l.node)
	isRefused := slices.ContainsFunc(paths, func(path string) bool { return !placement.IsConvertible(neighbors, pod.Namespace, path) })
	mounts, _ := placement.MountsOf(template)
	if err != nil || isRefused || mounts.OwnNode {
		return "", true
	}
	return inplace.MirrorCommand(pod.Namespace, paths...), true
}

// outermost omits the paths that are below another one, with which they are converted.
func outermost(paths []string) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		return slices.ContainsFunc(paths, func(other string) bool { return other != path && inplace.Within(path, other) })
	})
}
