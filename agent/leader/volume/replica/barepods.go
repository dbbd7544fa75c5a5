package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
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
func (p *pass) savePods(g *group, stopping []*cache.Pod) {
	v := g.volumes[0]
	for _, cached := range stopping {
		pod, err := controller.ReadPod(p.term.Store, cached)
		if err != nil || cached.Owner != "" || cached.Deleting {
			continue
		}
		if cached.Finished() && pod.Status.Reason != core.ReasonNodeLost {
			continue
		}

		v.state.Pods = slices.DeleteFunc(v.state.Pods, func(saved *corev1.Pod) bool {
			return saved.Name == pod.Name
		})
		v.state.Pods = append(v.state.Pods, unscheduledCopy(pod))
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

// recreatePods recreates the Pods saved with a volume, once the volume's move is over and the Pods'
// names are free.
func (p *pass) recreatePods(v *volume) error {
	if v.moveIsStopping() || v.state.Reverting() {
		return nil
	}

	var waiting []*corev1.Pod
	for _, pod := range v.state.Pods {
		if _, taken := p.term.Store.Get(object.KeyOf(pod)); taken {
			waiting = append(waiting, pod)
			continue
		}

		pod.UID = types.UID(p.term.UID())
		pod.CreationTimestamp = controller.Stamp(p.now)
		pod.Generation = 1
		pod.Status.Phase = corev1.PodPending
		if err := p.putObject(pod, 0); err != nil {
			return err
		}
		p.eventAbout(controller.AboutObject(pod), corev1.EventTypeNormal, "MadeAgain",
			"recreated the Pod after stopping it to move or revert its data; the data is now on "+v.owner())
	}

	if len(waiting) > 0 {
		p.requeueAfter(recreateRetryInterval)
	}
	v.state.Pods = waiting
	return nil
}
