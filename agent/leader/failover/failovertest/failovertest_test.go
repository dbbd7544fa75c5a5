package failovertest

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestCompare(t *testing.T) {
	t.Parallel()
	pod := func(name, node string) corev1.Pod {
		return corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), OwnerReferences: []metav1.OwnerReference{{UID: "web", Controller: new(true)}}},
			Spec:       corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{Phase: corev1.PodRunning},
		}
	}
	lost, other := pod("lost", "n3"), pod("other", "n1")
	moves := &skeinv1.PodFailover{Name: "lost", Outcome: "moves", To: "n2"}
	waits := &skeinv1.PodFailover{Name: "lost", Outcome: "waits"}
	for name, tt := range map[string]struct {
		predicted *skeinv1.PodFailover
		after     []corev1.Pod
		differs   bool
	}{
		"moves":              {moves, []corev1.Pod{other, pod("new", "n2")}, false},
		"waits":              {waits, []corev1.Pod{other}, false},
		"does not move":      {moves, []corev1.Pod{other}, true},
		"does not wait":      {waits, []corev1.Pod{other, pod("new", "n2")}, true},
		"moves elsewhere":    {moves, []corev1.Pod{other, pod("new", "n1")}, true},
		"another Pod stops":  {moves, []corev1.Pod{pod("new", "n2")}, true},
		"the Pod is omitted": {&skeinv1.PodFailover{Name: "other", Outcome: "waits"}, []corev1.Pod{other}, true},
	} {
		prediction := &skeinv1.NodeFailover{Node: "n3", Workloads: []*skeinv1.WorkloadFailover{{
			Object: &skeinv1.ObjectRef{Namespace: "default", Name: "web"}, Pods: []*skeinv1.PodFailover{tt.predicted},
		}}}
		if diffs := Compare(prediction, []corev1.Pod{lost, other}, tt.after, time.Minute); len(diffs) > 0 != tt.differs {
			t.Errorf("%s: Compare() = %q, want a difference: %v", name, diffs, tt.differs)
		}
	}
}
