package scheduler_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

// enlarge makes a Pod so large that fourteen do not fit into one transaction.
func enlarge(s *corev1.PodSpec) {
	s.Containers[0].Env = []corev1.EnvVar{{Name: "TEXT", Value: strings.Repeat("a", 300<<10)}}
}

func enlargeDeployment(d *appsv1.Deployment) { enlarge(&d.Spec.Template.Spec) }

func TestLargePodsAreBatched(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, name := range leadertest.ThreeNodes {
			w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		}
		w.Deploy("web", 15, "web:v1", enlargeDeployment)
		w.Settle()
		if n := len(w.Pods()); n != 15 {
			t.Fatalf("%d Pods were created, want 15", n)
		}
		for _, name := range leadertest.ThreeNodes {
			w.Uncordon(name)
		}
		w.Settle()
		w.WantComplete("web", 15)
		w.Deploy("web", 0, "web:v1", enlargeDeployment)
		w.Advance(10 * time.Second)
		if n := len(w.Pods()); n != 0 {
			t.Errorf("%d Pods are left, want 0", n)
		}
	})
}

func TestLargeJobAndStatefulSetPods(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutJob("work", "web:v1", func(s *batchv1.JobSpec) {
			s.Parallelism = new(int32(15))
			s.Completions = new(int32(15))
			enlarge(&s.Template.Spec)
		})
		w.PutStatefulSet("db", 15, "db:v1", func(s *appsv1.StatefulSet) {
			s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
			enlarge(&s.Spec.Template.Spec)
		})
		w.Settle()
		if n := len(w.Pods()); n != 30 {
			t.Errorf("%d Pods were created, want 30", n)
		}
	})
}

func TestNodeLossWithLargePods(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, name := range leadertest.ThreeNodes[:2] {
			w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		}
		names := []string{"a", "b", "c", "d", "e"}
		for _, name := range names {
			w.Deploy(name, 2, "web:v1", enlargeDeployment)
		}
		w.Settle()
		w.Uncordon("n1")
		w.PowerOff("n3")
		w.Advance(2 * time.Second)
		if byNode := w.PodsByNode(); byNode["n1"] != 10 {
			t.Errorf("after 2 s Pods are on %v, want 10 on n1", byNode)
		}
	})
}

func TestLimitsAreAppliedBeforeBinding(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, name := range leadertest.ThreeNodes {
			w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		}
		w.Deploy("web", 300, "web:v1") // too many to update in one transaction
		w.Settle()
		w.StopLeader()
		putLimitRange(w, corev1.LimitRangeItem{Default: memory("1Mi")})
		for _, name := range leadertest.ThreeNodes {
			w.Uncordon(name)
		}
		w.StartLeader()
		w.Settle()
		if got := memoryLimits(w); got != "1Mi" {
			t.Errorf("the Pods have the limits %q, want 1Mi for all", got)
		}
	})
}
