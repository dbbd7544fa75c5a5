package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
)

// An ImageUse is a container with its image.
type ImageUse struct {
	Pod                 *corev1.Pod // must not be modified
	Name, Image, Digest string
	StartedAt           time.Time // zero if it is about to start
	Restart             bool      // the Pod has started it before
}

// recordImage passes the image of a container that is about to start to Config.RecordImage.
func (n *Node) recordImage(ctx context.Context, pod *corev1.Pod, spec *container.Spec) error {
	if n.cfg.RecordImage == nil {
		return nil
	}

	return n.cfg.RecordImage(ctx, ImageUse{
		Pod: pod, Name: spec.ID.Name, Image: spec.Labels[labelImageName], Digest: spec.Labels[labelImage], Restart: spec.ID.Attempt > 0,
	})
}

// RunningImages returns the running containers of the Pods in the local state, except those that are
// being stopped.
func (n *Node) RunningImages(ctx context.Context) ([]ImageUse, error) {
	statuses, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return nil, err
	}

	pods := map[string]*corev1.Pod{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		pods[string(pod.UID)] = pod
	}

	var uses []ImageUse
	for _, status := range statuses {
		pod := pods[status.ID.Pod]
		if status.State != container.Running || pod == nil || pod.DeletionTimestamp != nil {
			continue
		}

		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			if c.Name == status.ID.Name {
				image := cmp.Or(status.Labels[labelImageName], c.Image)
				uses = append(uses, ImageUse{Pod: pod, Name: c.Name, Image: image, Digest: status.Labels[labelImage], StartedAt: status.StartedAt})
			}
		}
	}
	return uses, nil
}
