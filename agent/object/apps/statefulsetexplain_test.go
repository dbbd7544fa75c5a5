package apps

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// fakeFacts is a kind.Facts with fixed Pods and Nodes.
type fakeFacts struct {
	kind.Facts
	pods  []*corev1.Pod
	nodes []*corev1.Node
}

func (k fakeFacts) Pods(kind.Object) []*corev1.Pod { return k.pods }

func (fakeFacts) Leaderless(string) *kind.Leaderless { return nil }

func (k fakeFacts) All(name string) (out []kind.Object) {
	if name == "Node" {
		for _, n := range k.nodes {
			out = append(out, n)
		}
	}
	return out
}

// flatten returns an explanation as a single line.
func flatten(e *kind.Explanation) string { return strings.Join(strings.Fields(e.String()), " ") }

func TestExplainStatefulSetNamesLostNode(t *testing.T) {
	controller := true
	now := metav1.Time{Time: time.Unix(100, 0)}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db-0", DeletionTimestamp: &now}, Spec: corev1.PodSpec{NodeName: "n3"}}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", Controller: &controller}}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}}
	for reason, lost := range map[string]bool{core.ReasonNodeLost: true, core.ReasonAgentGone: false} {
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: reason}}
		e := &kind.Explanation{Object: "statefulset/db", Now: now.Time}
		explainStatefulSet(e, &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}, fakeFacts{pods: []*corev1.Pod{pod}, nodes: []*corev1.Node{node}})
		text := flatten(e)
		if got := strings.Contains(text, "n3 is lost") && strings.Contains(text, `"skein node rm n3"`); got != lost {
			t.Errorf("%s: mentions the lost node = %v, want %v: %s", reason, got, lost, text)
		}
	}
}

// A Pod's volume stays in use until the Pod is deleted.
func TestStatefulSetScaleDownWaitsForStoppingPods(t *testing.T) {
	none := int32(0)
	s := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{Replicas: &none}}
	progress := StatefulSetKind().Progress
	if got := progress(s, []*corev1.Pod{{}}); got.Done || !strings.Contains(got.Summary, "1 Pod still stopping") {
		t.Errorf("with a stopping Pod: Progress = %+v, want it to wait for that Pod", got)
	}
	if got := progress(s, nil); !got.Done {
		t.Errorf("without Pods: Progress = %+v, want done", got)
	}
}
