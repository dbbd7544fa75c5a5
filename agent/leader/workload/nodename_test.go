package workload_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func onNode(node string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) { d.Spec.Template.Spec.NodeName = node }
}

func TestTemplateNodeName(t *testing.T) {
	t.Parallel()
	const node = "n4"
	set := func(s *appsv1.StatefulSet) {
		s.Spec.Template.Spec.NodeName = node
		s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
	}
	for name, put := range map[string]func(*leadertest.World){
		"Deployment":  func(w *leadertest.World) { w.Deploy("web", 3, "web:v1", onNode(node)) },
		"StatefulSet": func(w *leadertest.World) { w.PutStatefulSet("web", 3, "web:v1", set) },
		"claims":      func(w *leadertest.World) { w.PutStatefulSet("web", 3, "web:v1", set, leadertest.ClaimTemplate("1Gi")) },
		"Job": func(w *leadertest.World) {
			w.PutJob("web", "web:v1", func(j *batchv1.JobSpec) {
				j.Template.Spec.NodeName = node
				j.Parallelism = new(int32(3))
				j.Completions = new(int32(3))
			})
		},
		"ReplicaSet": func(w *leadertest.World) {
			w.PutReplicaSet("web", 0, "web:v1")
			w.Settle()
			s := leadertest.Decode[appsv1.ReplicaSet](w, leadertest.MustGet(w, state.Key{Kind: object.KindReplicaSet, Namespace: "default", Name: "web"}))
			s.Spec.Template.Spec.NodeName = node
			s.Spec.Replicas = new(int32(3))
			w.Put(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				put(w)
				w.Settle()
				if got := w.UnschedulableMessage(); !strings.Contains(got, "needs "+node) {
					t.Errorf("before the node joins, the Pods are pending with %q, want the node's name", got)
				}
				w.Join(node, func(n *corev1.Node) {
					n.Spec.Unschedulable = true
					n.Spec.Taints = []corev1.Taint{{Key: "storage", Effect: corev1.TaintEffectNoSchedule}}
				})
				w.Advance(5 * time.Second)
				if got, want := w.PodsByNode(), map[string]int{node: 3}; !maps.Equal(got, want) {
					t.Errorf("Pods by node = %v, want %v", got, want)
				}
			})
		})
	}
}

func TestDrainDoesNotCycleNamedPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", onNode("n3"))
		w.Deploy("db", 1, "web:v1", onNode("n3"), leadertest.Recreate)
		w.Settle()
		before := serving(w, "web:v1")
		w.Drain("n3", time.Hour, false)
		w.Advance(time.Minute)
		if got := serving(w, "web:v1"); len(got) != 2 || !maps.Equal(got, before) {
			t.Errorf("serving Pods = %v, want %v", got, before)
		}
	})
}

// Earlier releases scheduled Pods without regard to their template's nodeName.
func TestPodsThatPredateNodeNameStay(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", onNode("n4"))
		w.Settle()
		w.StopLeader()
		old := w.OnlyPod()
		old.Spec.NodeName = "n1"
		old.Spec.Affinity = nil
		old.Spec.Tolerations = nil
		old.Status.Conditions = nil
		w.Put(old)
		w.StartLeader()
		w.Advance(time.Minute)
		if p := w.OnlyPod(); p.UID != old.UID || p.Spec.NodeName != "n1" {
			t.Fatalf("got pod %s on %q, want pod %s on n1", p.Name, p.Spec.NodeName, old.Name)
		}
		w.EditDeployment("web", leadertest.Replicas(2))
		w.Advance(time.Minute)
		w.Join("n4")
		w.Advance(5 * time.Second)
		if got, want := w.PodsByNode(), map[string]int{"n1": 1, "n4": 1}; !maps.Equal(got, want) {
			t.Errorf("Pods by node = %v, want %v", got, want)
		}
	})
}
