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

// savePods saves the bare Pods in stopping to the state of the group's first volume. It keeps the
// Pods that an earlier move has saved, which may still be terminating.
func (p *pass) savePods(g *group, stopping []*cache.Pod) {
	v := g.volumes[0]
	for _, pod := range stopping {
		full, err := controller.ReadPod(p.Store, pod)
		if err != nil || pod.Owner != "" || pod.Deleting || pod.Finished() && full.Status.Reason != core.ReasonNodeLost {
			continue
		}
		clone := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: full.Name, Namespace: full.Namespace, Labels: full.Labels, Annotations: maps.Clone(full.Annotations)}, Spec: full.Spec}
		maps.DeleteFunc(clone.Annotations, func(key, _ string) bool {
			return object.IsHistoryAnnotation(key) || slices.Contains(storage.VolumeAnnotations, key)
		})
		clone.Spec.NodeName = ""
		v.state.Pods = slices.DeleteFunc(v.state.Pods, func(saved *corev1.Pod) bool { return saved.Name == clone.Name })
		v.state.Pods = append(v.state.Pods, clone)
	}
}

// recreatePods recreates the Pods saved with a volume, once the volume's move is over and the Pods'
// names are free.
func (p *pass) recreatePods(v *volume) error {
	if v.Move != nil && v.Move.Stopping {
		return nil
	}
	var waiting []*corev1.Pod
	for _, pod := range v.state.Pods {
		if _, taken := p.Store.Get(object.KeyOf(pod)); taken {
			waiting = append(waiting, pod)
			continue
		}
		pod.UID = types.UID(p.UID())
		pod.CreationTimestamp = controller.Stamp(p.now)
		pod.Generation = 1
		pod.Status.Phase = corev1.PodPending
		op, err := object.Put(pod, 0)
		if err != nil {
			return err
		}
		p.ops = append(p.ops, op)
		p.events = append(p.events, controller.NewEvent(controller.AboutObject(pod), corev1.EventTypeNormal, "MadeAgain", "recreated the Pod after stopping it to move its data; the data is now on "+v.owner()))
	}
	if len(waiting) > 0 {
		p.after(time.Second)
	}
	v.state.Pods = waiting
	return nil
}
