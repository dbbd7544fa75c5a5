package apps

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// replicaSets returns a ReplicaSet and a ReplicationController, each with 2 replicas at generation
// 2.
func replicaSets(status appsv1.ReplicaSetStatus) map[*kind.Kind]kind.Object {
	meta := metav1.ObjectMeta{Name: "web", Namespace: "shop", Generation: 2}
	out := map[*kind.Kind]kind.Object{
		ReplicaSetKind():            &appsv1.ReplicaSet{ObjectMeta: meta, Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(2))}},
		ReplicationControllerKind(): &corev1.ReplicationController{ObjectMeta: meta, Spec: corev1.ReplicationControllerSpec{Replicas: new(int32(2))}},
	}
	for _, obj := range out {
		r := ReplicasOf(obj)
		r.SetStatus(status)
	}
	return out
}

func unplacedPods() []*corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web-x"}}
	p.Status.Phase = corev1.PodPending
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: "no node has capacity"}}
	return []*corev1.Pod{p}
}

func TestReplicaSetHealthNamesWorstPod(t *testing.T) {
	for k, obj := range replicaSets(appsv1.ReplicaSetStatus{ReadyReplicas: 2}) {
		if got := k.Health(obj, unplacedPods); got.Desired != 2 || len(got.Problems) > 0 {
			t.Errorf("healthy %s: Health = %+v, want 2 desired Pods and no problems", k.Name, got)
		}
	}
	for k, obj := range replicaSets(appsv1.ReplicaSetStatus{ReadyReplicas: 1}) {
		got, want := k.Health(obj, unplacedPods), k.Singular+" shop/web: 1 of 2 Pods ready; web-x: "
		if len(got.Problems) != 1 || !strings.HasPrefix(got.Problems[0], want) || !strings.Contains(got.Problems[0], "no node has capacity") {
			t.Errorf("%s with a missing Pod: got %q, want %q and the reason", k.Name, got.Problems, want)
		}
	}
}

// podStates is a fake whose explanation of a Pod contains only the Pod's name.
type podStates struct{ fakeFacts }

func (podStates) Explain(obj kind.Object) *kind.Explanation {
	return &kind.Explanation{State: "pod/" + obj.GetName() + " is pending"}
}

func TestExplainReplicaSet(t *testing.T) {
	conditions := []appsv1.ReplicaSetCondition{
		{Type: ReplicasOutdated, Status: corev1.ConditionTrue, Message: "1 Pod uses an older template"},
		{Type: ReplicasClash, Status: corev1.ConditionTrue, Message: "pod/debug"},
	}
	for name, tt := range map[string]struct {
		status appsv1.ReplicaSetStatus
		pods   []*corev1.Pod
		about  []string
		words  []string
	}{
		"healthy":     {appsv1.ReplicaSetStatus{Replicas: 2, AvailableReplicas: 2}, nil, []string{"fine"}, []string{"rs/web has 2 of 2 available"}},
		"excess Pod":  {appsv1.ReplicaSetStatus{Replicas: 3, AvailableReplicas: 3}, nil, []string{"fine"}, []string{"2 of 2 available, 1 to be removed"}},
		"pending Pod": {appsv1.ReplicaSetStatus{Replicas: 2, AvailableReplicas: 1}, unplacedPods(), []string{"pod"}, []string{"1 of 2 available", "pod/web-x is pending"}},
		"outdated and foreign Pods": {
			appsv1.ReplicaSetStatus{ObservedGeneration: 2, Conditions: conditions},
			nil,
			[]string{"template", "labels"},
			[]string{"do not match the template: 1 Pod uses an older template", "Other Pods that match the selector: pod/debug"},
		},
		"stale conditions": {appsv1.ReplicaSetStatus{ObservedGeneration: 1, Conditions: conditions}, nil, []string{"fine"}, nil},
	} {
		for k, obj := range replicaSets(tt.status) {
			e := &kind.Explanation{Object: "rs/web", Now: time.Unix(100, 0)}
			k.Explain(e, obj, podStates{fakeFacts{pods: tt.pods}})
			var about []string
			for _, m := range e.Findings {
				about = append(about, m.About)
			}
			if text := flatten(e); !slices.Equal(about, tt.about) || slices.ContainsFunc(tt.words, func(w string) bool { return !strings.Contains(text, w) }) {
				t.Errorf("%s, %s: got %q in %s\nwant %q with %q", name, k.Name, about, text, tt.about, tt.words)
			}
		}
	}
}
