package pods

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// No controller recreates a bare Pod. If a bare Pod is stopped so that its volume can move, the Pod
// is saved in the volume's state and recreated once the data has moved.

// recreateRetryInterval is how often to check whether the name of a saved Pod is free.
const recreateRetryInterval = time.Second

// savePods saves the bare Pods in stopping to the state of the group's first volume. It keeps the
// Pods that an earlier move has saved, which may still be terminating.
func (s *Stopper) savePods(g *model.Group, stopping []*cache.Pod) {
	v := g.Volumes[0]
	for _, cached := range stopping {
		pod, err := controller.ReadPod(s.View.Store, cached)
		if err != nil || cached.Owner != "" || cached.Deleting {
			continue
		}
		if cached.Finished() && pod.Status.Reason != core.ReasonNodeLost {
			continue
		}

		v.State.Pods = slices.DeleteFunc(v.State.Pods, func(saved *corev1.Pod) bool {
			return saved.Name == pod.Name
		})
		v.State.Pods = append(v.State.Pods, unscheduledCopy(pod))
	}
}

// unscheduledCopy returns a Pod without its identity, history, node and volumes.
func unscheduledCopy(pod *corev1.Pod) *corev1.Pod {
	annotations := maps.Clone(pod.Annotations)
	maps.DeleteFunc(annotations, func(key, _ string) bool {
		return object.IsHistoryAnnotation(key) || slices.Contains(storage.VolumeAnnotations, key)
	})

	spec := pod.Spec
	spec.NodeName = ""

	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name:        pod.Name,
			Namespace:   pod.Namespace,
			Labels:      pod.Labels,
			Annotations: annotations,
		},
		Spec: spec,
	}
}

// Recreate recreates the Pods saved with a volume, once the volume's move is over and the Pods'
// names are free.
func (s *Stopper) Recreate(v *model.Volume) error {
	if v.MoveIsStopping() || v.State.Reverting() {
		return nil
	}

	var waiting []*corev1.Pod
	for _, pod := range v.State.Pods {
		if _, taken := s.View.Store.Get(object.KeyOf(pod)); taken {
			waiting = append(waiting, pod)
			continue
		}

		pod.UID = types.UID(s.Txn.NewUID())
		pod.CreationTimestamp = controller.Stamp(s.View.Now)
		pod.Generation = 1
		pod.Status.Phase = corev1.PodPending
		if err := s.Txn.PutObject(pod, 0); err != nil {
			return err
		}
		s.Txn.EventAbout(controller.AboutObject(pod), corev1.EventTypeNormal, "MadeAgain",
			"recreated the Pod after stopping it to move or revert its data; the data is now on "+v.Owner())
	}

	if len(waiting) > 0 {
		s.Txn.RequeueAfter(recreateRetryInterval)
	}
	v.State.Pods = waiting
	return nil
}
