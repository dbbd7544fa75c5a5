package deployment

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// writesReplicaClaims reports whether a template is that of a Compose service with a writable
// anonymous volume for each replica.
func writesReplicaClaims(t *corev1.PodTemplateSpec) bool {
	if t.Annotations[object.AnnotationImageDigests] == "" {
		return false
	}

	options, _ := mountopts.Parse(t.Annotations[mountopts.Annotation]) // the node reports errors
	writes := func(m corev1.VolumeMount) bool { return options[m.Name].PerReplica && !m.ReadOnly }
	return slices.ContainsFunc(slices.Concat(t.Spec.InitContainers, t.Spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, writes)
	})
}

// keepReplicaClaims makes each new Pod wait until its predecessor has exited. An extra Pod would get
// the next replica index, and therefore empty claims. The converter gives such a service the
// Recreate strategy, but an undo or a rollback restores only the template.
func (w *strategy) keepReplicaClaims() {
	if w.recreate {
		return
	}
	w.perReplica = true
	w.noOverlap = true
	w.surge = 0
	w.unavailable = max(1, w.unavailable)
}

// assignReplicaClaims gives each new Pod the lowest free replica index, and points the Pod's
// per-replica volumes at the claims of that index. Package ephemeral creates the claims. A Pod
// holds its index until it has finished or is deleted, so two Pods never use the same claim at
// once.
func (e *rollout) assignReplicaClaims(pods []*corev1.Pod) {
	options, _ := mountopts.Parse(pods[0].Annotations[mountopts.Annotation]) // the node reports errors
	perReplica := func(v corev1.Volume) bool { return options[v.Name].PerReplica && v.PersistentVolumeClaim != nil }
	if !slices.ContainsFunc(pods[0].Spec.Volumes, perReplica) {
		return
	}
	if e.indexes == nil {
		e.indexes = map[int]bool{}
		for _, p := range slices.Concat(e.pods.current, e.pods.base, e.pods.old) {
			if !p.Finished() {
				e.indexes[p.Replica] = true
			}
		}
	}
	index := 0
	for _, p := range pods {
		for e.indexes[index] {
			index++
		}
		e.indexes[index] = true
		if index == 0 {
			continue
		}
		p.Annotations[mountopts.AnnotationReplica] = strconv.Itoa(index)
		p.Annotations[corev1.PodDeletionCost] = strconv.Itoa(-index) // scale down from the highest index
		for _, v := range p.Spec.Volumes {
			if perReplica(v) {
				v.PersistentVolumeClaim.ClaimName = mountopts.ReplicaClaim(v.PersistentVolumeClaim.ClaimName, index)
			}
		}
	}
}
