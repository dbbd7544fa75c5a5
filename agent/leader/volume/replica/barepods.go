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

// A Pod that belongs to no workload is made again by nobody. One that stops for its volume is
// kept with that, and made again where the data is then.

// keepPods notes the Pods that nobody else makes again with the first volume of their group.
func (p *pass) keepPods(g *group, stopping []*cache.Pod) {
	v := g.volumes[0]
	var kept []*corev1.Pod
	for _, pod := range stopping {
		full, err := controller.ReadPod(p.Store, pod)
		if err != nil || pod.Owner != "" || pod.Deleting || pod.Finished() && full.Status.Reason != core.ReasonNodeLost {
			continue
		}
		again := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: full.Name, Namespace: full.Namespace, Labels: full.Labels, Annotations: maps.Clone(full.Annotations)}, Spec: full.Spec}
		maps.DeleteFunc(again.Annotations, func(key, _ string) bool {
			return object.IsHistoryAnnotation(key) || slices.Contains(storage.VolumeAnnotations, key)
		})
		again.Spec.NodeName = ""
		kept = append(kept, again)
	}
	if len(kept) > 0 {
		v.state.Pods = kept
	}
}

// remakePods makes the Pods again that were kept with a volume, once it is where it stays and
// their names are free.
func (p *pass) remakePods(v *volume) error {
	if v.Move != nil && v.Move.Stopping {
		return nil
	}
	var waiting []*corev1.Pod
	for _, pod := range v.state.Pods {
		if _, taken := p.Store.Get(object.KeyOf(pod)); taken {
			waiting = append(waiting, pod)
			continue
		}
		pod.UID, pod.CreationTimestamp, pod.Generation = types.UID(p.UID()), controller.Stamp(p.now), 1
		pod.Status.Phase = corev1.PodPending
		op, err := object.Put(pod, 0)
		if err != nil {
			return err
		}
		p.ops = append(p.ops, op)
		p.events = append(p.events, controller.NewEvent(controller.AboutObject(pod), corev1.EventTypeNormal, "MadeAgain", "it was stopped for its data, which is on "+v.owner()+" now"))
	}
	if len(waiting) > 0 {
		p.after(time.Second)
	}
	v.state.Pods = waiting
	return nil
}
