package workload_test

import (
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

// podsWithImage returns the Pods that run image and are not terminating.
func podsWithImage(w *leadertest.World, image string) []*corev1.Pod {
	return slices.DeleteFunc(w.Pods(), func(p *corev1.Pod) bool {
		return p.Spec.Containers[0].Image != image || p.DeletionTimestamp != nil
	})
}

// reserveLeader keeps Pods off the leader's node, so that the agent of any Pod can be stopped.
func reserveLeader(w *leadertest.World) {
	w.EditNode("n1", func(n *corev1.Node) {
		n.Spec.Taints = []corev1.Taint{{Key: "reserved", Effect: corev1.TaintEffectNoSchedule}}
	})
}

// settlingKinds maps names to functions that apply the workload "web" with an image.
type settlingKinds map[string]func(w *leadertest.World, image string)

// allSettlingKinds returns the kinds of workloads whose Pods must settle.
func allSettlingKinds() settlingKinds {
	return settlingKinds{
		"Deployment": func(w *leadertest.World, image string) { w.Deploy("web", 1, image, leadertest.NoProbe) },
		"Deployment with probe and minReadySeconds": func(w *leadertest.World, image string) {
			w.Deploy("web", 1, image, func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 5 })
		},
		"DaemonSet": func(w *leadertest.World, image string) {
			w.PutDaemonSet("web", image, func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].ReadinessProbe = nil })
		},
		"StatefulSet": func(w *leadertest.World, image string) {
			w.PutStatefulSet("web", 2, image, func(s *appsv1.StatefulSet) { s.Spec.Template.Spec.Containers[0].ReadinessProbe = nil })
		},
	}
}

// forEachSettling runs test for each of the given kinds of workloads. The workload "web" has
// just been updated to a version that exits. Its first Pod, bad, is ready, and reports its exit only
// after eleven seconds. No other Pod of web:v1 may be replaced.
func forEachSettling(t *testing.T, kinds settlingKinds, test func(w *leadertest.World, kind string, bad *corev1.Pod)) {
	t.Helper()
	for kind, put := range kinds {
		t.Run(kind, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				reserveLeader(w)
				put(w, "web:v1")
				w.Sleep(10 * time.Minute)

				put(w, "web:unreported")
				for !slices.ContainsFunc(podsWithImage(w, "web:unreported"), core.PodReady) {
					w.Sleep(100 * time.Millisecond)
				}
				working := podsWithImage(w, "web:v1")

				test(w, kind, podsWithImage(w, "web:unreported")[0])

				remaining := podsWithImage(w, "web:v1")
				for _, p := range working {
					if !slices.ContainsFunc(remaining, func(o *corev1.Pod) bool { return o.UID == p.UID }) {
						w.T.Errorf("the working Pod %s was replaced", p.Name)
					}
				}
			})
		})
	}
}

func TestPodDoesNotSettleWithoutLeader(t *testing.T) {
	t.Parallel()
	forEachSettling(t, allSettlingKinds(), func(w *leadertest.World, kind string, _ *corev1.Pod) {
		w.StopLeader()
		w.Sleep(10 * time.Second)
		w.StartLeader()
		w.Sleep(20 * time.Second)

		want := 0
		if kind == "StatefulSet" {
			want = 1 // it is not rolled back once a container has run
		}
		if got := len(podsWithImage(w, "web:unreported")); got != want {
			w.T.Errorf("%d Pods run the version that exits, want %d", got, want)
		}
	})
}

func TestPodDoesNotSettleWithoutAgent(t *testing.T) {
	t.Parallel()
	kinds := allSettlingKinds()
	delete(kinds, "DaemonSet") // its rollout skips a node whose agent is down

	forEachSettling(t, kinds, func(w *leadertest.World, _ string, bad *corev1.Pod) {
		w.CrashAgent(bad.Spec.NodeName)
		w.Sleep(10 * time.Second)
	})
}

// A host can reboot so fast that it never becomes suspect. If it was the leader, the next leader has no
// closed stream to go by either.
func TestPodDoesNotSettleBeforeItsNodeConnectsToNewLeader(t *testing.T) {
	t.Parallel()
	kinds := allSettlingKinds()
	delete(kinds, "DaemonSet") // its rollout skips a node whose agent is down

	forEachSettling(t, kinds, func(w *leadertest.World, _ string, bad *corev1.Pod) {
		w.StopLeader()
		w.Freeze(bad.Spec.NodeName)
		w.CloseStreams(bad.Spec.NodeName)
		w.StartLeader()
		w.Sleep(10 * time.Second)
	})
}

func TestRolloutContinuesWhenAgentReturns(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		reserveLeader(w)
		w.Deploy("web", 1, "web:v1", leadertest.NoProbe)
		w.Sleep(time.Minute)
		w.Deploy("web", 1, "web:v2", leadertest.NoProbe)
		w.Sleep(time.Second)

		node := podsWithImage(w, "web:v2")[0].Spec.NodeName
		w.CrashAgent(node)
		w.Sleep(10 * time.Second)
		w.Restore(node)
		w.Sleep(5 * time.Second)

		w.WantComplete("web", 1)
	})
}

func TestLeaderChangeKeepsCanaryAvailable(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		canary := func(d *appsv1.Deployment) { d.Annotations = map[string]string{object.AnnotationCanary: "1"} }
		w.Deploy("web", 3, "web:v1", leadertest.NoProbe, canary)
		w.Sleep(time.Minute)
		w.Deploy("web", 3, "web:v2", leadertest.NoProbe, canary)
		w.Sleep(time.Minute)

		w.StopLeader()
		w.StartLeader()
		w.Sleep(1500 * time.Millisecond)

		if s := w.Deployment("web").Status; s.UpdatedReplicas != 1 || s.AvailableReplicas != 3 {
			w.T.Errorf("%d Pods are updated and %d are available, want 1 and 3", s.UpdatedReplicas, s.AvailableReplicas)
		}
	})
}
