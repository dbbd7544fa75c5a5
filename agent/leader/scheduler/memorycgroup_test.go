package scheduler_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

func TestMemoryLimitRequiresMemoryCgroup(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		node := leadertest.Decode[corev1.Node](w, leadertest.MustGet(w, state.Key{Kind: object.KindNode, Name: "n1"}))
		fixed := node.DeepCopy()
		node.Status.Conditions = append(node.Status.Conditions, core.MissingPrerequisite(string(core.NodeMemoryCgroup), "missing"))
		w.Put(node)
		limits := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}
		w.Put(&corev1.Pod{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: object.KindPod},
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p", UID: "p"},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "c", Resources: corev1.ResourceRequirements{Limits: limits}}}},
		})
		w.Sleep(time.Second)
		if got := w.UnschedulableMessage(); !strings.Contains(got, "cgroup_enable=memory") {
			t.Errorf("got message %q, want it to suggest cgroup_enable=memory", got)
		}
		w.Put(fixed)
		w.Sleep(time.Second)
		if got := w.OnlyPod().Spec.NodeName; got != "n1" {
			t.Errorf("after the fix the Pod is on %q, want n1", got)
		}
	})
}
