package failover

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/inplace"
)

// mirrorCommand reports whether the bind mounts of a project in place tie c's Pod to the lost node, and
// returns the command that converts them. That is empty if the Pod would still need the node afterwards.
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
	paths := slices.DeleteFunc(placement.Paths(template), func(path string) bool {
		_, converted := project.Status.VolumeOf(path)
		return converted
	})
	if len(paths) == 0 {
		return "", false
	}

	mounts, _ := placement.MountsOf(template)
	needsHost := slices.ContainsFunc(paths, func(path string) bool {
		return inplace.BelongsToHost(path, project.Spec.Directory) || inplace.Within(project.Spec.Directory, path)
	})
	if needsHost || mounts.OwnNode {
		return "", true
	}
	return inplace.MirrorCommand(pod.Namespace, paths...), true
}
