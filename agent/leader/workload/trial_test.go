package workload_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

// forEachTrial runs test for each kind of workload that has a trial period. The cluster has been
// running for a while. release updates the workload "web" to web:v2, whose trial then begins.
func forEachTrial(t *testing.T, test func(w *leadertest.World, release func())) {
	t.Helper()
	for kind, put := range map[string]func(w *leadertest.World, image string){
		"Deployment": func(w *leadertest.World, image string) { w.Deploy("web", 2, image, leadertest.Rolling(1, 0)) },
		"DaemonSet":  func(w *leadertest.World, image string) { w.PutDaemonSet("web", image) },
	} {
		t.Run(kind, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				put(w, "web:v1")
				w.Sleep(10 * time.Minute)
				test(w, func() {
					put(w, "web:v2")
					w.Sleep(10 * time.Second)
				})
			})
		})
	}
}

// exitWeb lets the container of each Pod of "web" exit and restart n times in quick succession.
func exitWeb(w *leadertest.World, n int) {
	for range n {
		for _, p := range w.Pods() {
			if p.Labels["app"] != "web" || p.DeletionTimestamp != nil {
				continue
			}
			restarts := int32(1)
			if len(p.Status.ContainerStatuses) > 0 {
				restarts += p.Status.ContainerStatuses[0].RestartCount
			}
			status := leadertest.CrashLoopStatus(restarts)
			status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
			p.Status.ContainerStatuses = []corev1.ContainerStatus{status}
			w.Put(p)
		}
		w.Sleep(300 * time.Millisecond)
	}
}

// wantRollback waits for a rollback of "web", and checks whether it has happened.
func wantRollback(w *leadertest.World, when string, want bool) {
	w.T.Helper()
	w.Sleep(10 * time.Second)
	got := slices.ContainsFunc(w.Pods(), func(p *corev1.Pod) bool { return p.Spec.Containers[0].Image == "web:v1" })
	if got != want {
		w.T.Fatalf("%s: rolled back = %t, want %t", when, got, want)
	}
}

func TestLateCrashIsRolledBack(t *testing.T) {
	t.Parallel()
	forEachTrial(t, func(w *leadertest.World, release func()) {
		release()
		w.Sleep(4 * time.Minute)
		w.Deploy("other", 1, "other:sick") // without an outage, other Pods excuse nothing

		exitWeb(w, 2)
		wantRollback(w, "after two exits", true)
	})
}

func TestExitsDuringOutageCauseNoRollback(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]func(w *leadertest.World){
		"power loss": func(w *leadertest.World) { w.PowerOff("n3") },
		"shutdown":   func(w *leadertest.World) { w.AnnounceShutdown("n3", 10*time.Minute) },
		"drain": func(w *leadertest.World) {
			for node := range w.AppPodsByNode("db") {
				w.Drain(node, time.Hour, false)
			}
		},
		"new leader": func(w *leadertest.World) {
			w.StopLeader()
			w.StartLeader()
		},
	} {
		for order, exitsFirst := range map[string]bool{"exits before detection": true, "exits after detection": false} {
			t.Run(name+", "+order, func(t *testing.T) {
				t.Parallel()
				forEachTrial(t, func(w *leadertest.World, release func()) {
					w.Deploy("db", 1, "db:v1")
					release()

					if exitsFirst {
						exitWeb(w, 2)
						outage(w)
					} else {
						outage(w)
						w.Sleep(5 * time.Second)
						exitWeb(w, 2)
					}
					wantRollback(w, "during the outage", false)

					w.Sleep(90 * time.Second)
					exitWeb(w, 1)
					wantRollback(w, "after the first exit since the outage", false)
					exitWeb(w, 1)
					wantRollback(w, "after the second exit since the outage", true)
				})
			})
		}
	}
}

func TestOutageLastsWhileOtherPodsAreDown(t *testing.T) {
	t.Parallel()
	forEachTrial(t, func(w *leadertest.World, release func()) {
		w.Deploy("db", 1, "db:v1", onNode("n3"))
		release()
		w.PowerOff("n3")
		w.Sleep(2 * time.Minute)

		exitWeb(w, 2)
		wantRollback(w, "while the database is down", false)

		w.StopLeader()
		w.StartLeader()
		w.Sleep(90 * time.Second)
		exitWeb(w, 2)
		wantRollback(w, "under a new leader", false)
	})
}
