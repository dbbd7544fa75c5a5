package leader

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

// enlarge makes a Pod so large that fourteen do not fit into one transaction.
func enlarge(s *corev1.PodSpec) {
	s.Containers[0].Env = []corev1.EnvVar{{Name: "TEXT", Value: strings.Repeat("a", 300<<10)}}
}

func enlargeDeployment(d *appsv1.Deployment) { enlarge(&d.Spec.Template.Spec) }

func TestLargePodsAreMadeBoundAndRemovedInSeveralTransactions(t *testing.T) {
	inWorld(t, three, func(w *world) {
		for _, name := range three {
			w.editNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		}
		w.deploy("web", 15, "web:v1", enlargeDeployment)
		w.settle()
		if n := len(w.pods()); n != 15 {
			t.Fatalf("%d Pods were made, want 15", n)
		}
		for _, name := range three {
			w.uncordon(name)
		}
		w.settle()
		w.wantComplete("web", 15)
		w.deploy("web", 0, "web:v1", enlargeDeployment)
		w.pass(10 * time.Second)
		if n := len(w.pods()); n != 0 {
			t.Errorf("%d Pods are left", n)
		}
	})
}

func TestLargePodsOfAJobAndAStatefulSetAreMade(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.runJob("work", "web:v1", func(s *batchv1.JobSpec) {
			s.Parallelism, s.Completions = new(int32(15)), new(int32(15))
			enlarge(&s.Template.Spec)
		})
		w.statefulSet("db", 15, "db:v1", func(s *appsv1.StatefulSet) {
			s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
			enlarge(&s.Spec.Template.Spec)
		})
		w.settle()
		if n := len(w.pods()); n != 30 {
			t.Errorf("%d Pods were made, want 30", n)
		}
	})
}

func TestANodeWithLargePodsOfManyWorkloadsIsDeclaredLost(t *testing.T) {
	inWorld(t, three, func(w *world) {
		for _, name := range three[:2] {
			w.editNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		}
		names := []string{"a", "b", "c", "d", "e"}
		for _, name := range names {
			w.deploy(name, 2, "web:v1", enlargeDeployment)
		}
		w.settle()
		w.uncordon("n1")
		w.cut("n3")
		w.pass(2 * time.Second)
		if on := w.on(); on["n1"] != 10 {
			t.Errorf("after 2 s Pods are on %v, want 10 on n1", on)
		}
	})
}

func TestNoWaitingPodIsBoundBeforeItHasItsLimits(t *testing.T) {
	inWorld(t, three, func(w *world) {
		for _, name := range three {
			w.editNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		}
		w.deploy("web", 300, "web:v1") // more than one transaction renews
		w.settle()
		w.resign()
		w.limitRange(corev1.LimitRangeItem{Default: memory("1Mi")})
		for _, name := range three {
			w.uncordon(name)
		}
		w.begin()
		w.settle()
		if got := w.limitsOf(); got != "1Mi" {
			t.Errorf("the Pods have the limits %q, want 1Mi for all", got)
		}
	})
}
