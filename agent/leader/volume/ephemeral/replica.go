package ephemeral

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// composePrefix starts the annotations that a per-replica claim inherits from that of replica 0. It
// also inherits those that choose the kind of volume.
const composePrefix = "compose.skein.dev/"

// ensureReplicaClaim creates the claim of a per-replica volume as a copy of the claim of replica 0,
// unless the claim exists. It ignores other volumes.
func (c *creator) ensureReplicaClaim(ctx context.Context, volume *corev1.Volume) (done bool, err error) {
	index := mountopts.Replica(c.pod.Annotations)
	if index == 0 || volume.PersistentVolumeClaim == nil {
		return true, nil
	}

	name := volume.PersistentVolumeClaim.ClaimName
	modelName, hasIndex := strings.CutSuffix(name, mountopts.ReplicaClaim("", index))
	options, _ := mountopts.Parse(c.pod.Annotations[mountopts.Annotation]) // the node reports errors
	if !hasIndex || !options[volume.Name].PerReplica {
		return true, nil
	}
	if _, exists := c.term.Store.Get(claimKey(c.pod.Namespace, name)); exists {
		return true, nil
	}

	row, exists := c.term.Store.Get(claimKey(c.pod.Namespace, modelName))
	if !exists {
		return false, nil
	}
	model, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return false, err
	}
	return c.create(ctx, c.replicaClaim(name, model))
}

// replicaClaim returns a copy of model for the Pod's replica index. The claim has no owner, so that
// the next Pod with the same index can use it.
func (c *creator) replicaClaim(name string, model *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	annotations := map[string]string{}
	for key, value := range model.Annotations {
		if strings.HasPrefix(key, composePrefix) || key == storage.AnnotationThin || key == storage.AnnotationMirrored {
			annotations[key] = value
		}
	}
	annotations[mountopts.AnnotationReplica] = c.pod.Annotations[mountopts.AnnotationReplica]

	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: model.Labels, Annotations: annotations},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      model.Spec.AccessModes,
			Resources:        model.Spec.Resources,
			StorageClassName: model.Spec.StorageClassName,
			VolumeMode:       model.Spec.VolumeMode,
		},
	}
}
