package ephemeral

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/mountopts"
)

// createReplicaClaim creates the claim of a per-replica volume as a copy of the claim of replica 0.
// The claim has no owner, so that the next Pod with the same index can use it. createReplicaClaim
// returns false if the caller should retry.
func (c *Controller) createReplicaClaim(ctx context.Context, admission *controller.Admission, pod *corev1.Pod, v *corev1.Volume) (done bool, err error) {
	index := mountopts.Replica(pod.Annotations)
	if index == 0 || v.PersistentVolumeClaim == nil {
		return true, nil
	}
	key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: v.PersistentVolumeClaim.ClaimName}
	first, ok := strings.CutSuffix(key.Name, mountopts.ReplicaClaim("", index))
	options, _ := mountopts.Parse(pod.Annotations[mountopts.Annotation]) // the node reports errors
	if _, exists := c.Store.Get(key); exists || !ok || !options[v.Name].PerReplica {
		return true, nil
	}
	row, exists := c.Store.Get(state.Key{Kind: key.Kind, Namespace: key.Namespace, Name: first})
	if !exists {
		return false, nil
	}
	model, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return false, err
	}
	annotations := map[string]string{}
	for name, value := range model.Annotations {
		if strings.HasPrefix(name, "compose.skein.dev/") {
			annotations[name] = value
		}
	}
	annotations[mountopts.AnnotationReplica] = pod.Annotations[mountopts.AnnotationReplica]
	return c.create(ctx, admission, pod, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: key.Name, Labels: model.Labels, Annotations: annotations},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: model.Spec.AccessModes, Resources: model.Spec.Resources,
			StorageClassName: model.Spec.StorageClassName, VolumeMode: model.Spec.VolumeMode,
		},
	})
}
