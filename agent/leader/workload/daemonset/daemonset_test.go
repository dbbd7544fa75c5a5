package daemonset_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
)

func TestDaemonSetRunsOnEveryNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		w.Join("n4")
		w.Settle()
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready, n4 v1 ready")
		s := leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey("logs"))).Status
		got := []int32{s.DesiredNumberScheduled, s.CurrentNumberScheduled, s.UpdatedNumberScheduled, s.NumberReady, s.NumberAvailable, s.NumberUnavailable, s.NumberMisscheduled}
		if want := []int32{4, 4, 4, 4, 4, 0, 0}; !slices.Equal(got, want) {
			t.Errorf("status counts = %v, want %v", got, want)
		}
	})
}

func TestDaemonSetFollowsNodeLabels(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("gpu", "v1", func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = map[string]string{"gpu": "yes"} })
		w.Settle()
		w.WantDaemonPods("gpu", "")
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"gpu": "yes"} })
		w.Settle()
		w.WantDaemonPods("gpu", "n2 v1 ready")
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = nil })
		w.Settle()
		w.WantDaemonPods("gpu", "")
	})
}

// A dead node must not block the update of the other nodes. The dead node is updated when it
// returns.
func TestDeadNodeDoesNotBlockUpdate(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.PowerOff("n3")
		w.Advance(5 * time.Second)
		w.PutDaemonSet("logs", "v2")
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v1")
		if p := object.KindsByName[object.KindDaemonSet].Progress(leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey("logs"))), nil); !p.Done || !strings.Contains(p.Summary, "n3") {
			t.Errorf("progress = %+v, want done, with a summary that mentions n3", p)
		}
		w.Restore("n3")
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
	})
}

func TestNodeLostAfterUpdateBlocksRollout(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.PutDaemonSet("logs", "v2", func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 5 })
		w.Advance(8 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v1 ready")
		w.PowerOff("n2")
		w.Advance(time.Minute)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2, n3 v1 ready")
		none := func() []*corev1.Pod { return nil }
		if h := object.KindsByName[object.KindDaemonSet].Health(leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey("logs"))), none); len(h.Problems) != 1 ||
			!strings.Contains(h.Problems[0], "node n2 is unreachable after being updated to revision 2") {
			t.Errorf("problems = %q, want only that n2 is unreachable after its update", h.Problems)
		}
		w.Restore("n2")
		reportReady(w, "n2")
		w.Advance(time.Minute)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
	})
}

// A bad version stops at the first node. That node is then rolled back to the last healthy version.
func TestDaemonSetRollsBackBadVersion(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.PutDaemonSet("logs", "bad")
		w.Advance(time.Minute)
		w.WantDaemonPods("logs", "n1 bad, n2 v1 ready, n3 v1 ready")
		w.Advance(10 * time.Minute) // the bad Pod never crashes, so the revision has to time out
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		if p := object.KindsByName[object.KindDaemonSet].Progress(leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey("logs"))), nil); !p.RolledBack || !strings.Contains(p.Failure, "revision 2 was rolled back to revision 1") {
			t.Errorf("progress = %+v, want a rollback from revision 2 to revision 1", p)
		}
		w.Join("n4")
		w.Settle()
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready, n4 v1 ready")
		w.PutDaemonSet("logs", "v3")
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v3 ready, n2 v3 ready, n3 v3 ready, n4 v3 ready")
	})
}

// An earlier revision would not fix crashes that a release's files cause.
func TestDaemonSetLeavesFailureToReleaseOfFiles(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		inProject := func(d *appsv1.DaemonSet) { d.Labels = leadertest.ProjectLabels(d.Name) }
		w.PutDaemonSet("logs", "v1", inProject)
		w.Advance(10 * time.Minute) // the cluster's start would excuse the crashes

		w.PutDaemonSet("logs", "logs:minute", inProject) // crashes after a minute
		w.Advance(10 * time.Second)

		w.Deploy("db", 1, "db:sick") // keeps the release active
		history := &release.History{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "history"},
			Run: &release.Run{
				Files: []release.File{{Claim: "config", State: release.FileWritten}},
				Steps: []release.Step{
					{Service: "logs", Workload: release.Ref{Kind: object.KindDaemonSet, Name: "logs"}, Files: []string{"config"}, State: release.StepUpdating},
					{Service: "db", Workload: release.Ref{Kind: object.KindDeployment, Name: "db"}, Files: []string{"config"}, State: release.StepUpdating},
				},
			},
		}
		w.Put(history)
		w.Advance(3 * time.Minute)
		if got := w.DaemonPods("logs"); strings.Contains(got, "v1") {
			t.Errorf("Pods during the release = %q, want no rollback", got)
		}

		w.Delete(object.KeyOf(history))
		w.Advance(time.Minute)
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
	})
}

func TestDaemonSetPodsSurviveDrainAndShutdown(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		before := uidsOn(w, "n2", "logs")
		w.AnnounceShutdown("n2", 30*time.Second)
		w.Advance(10 * time.Second)
		if on := w.PodsByNode(); on["n2"] != 1 || uidsOn(w, "n2", "logs") != before {
			t.Fatalf("Pods by node = %v; DaemonSet Pod = %q, want %q", on, uidsOn(w, "n2", "logs"), before)
		}
		// The host stops the Pod. No replacement is created until the node is back.
		for _, p := range w.Pods() {
			if p.Spec.NodeName == "n2" {
				p.Status.Phase = corev1.PodSucceeded
				w.Put(p)
			}
		}
		created := w.Events("logs")["SuccessfulCreate"]
		w.Advance(15 * time.Second)
		if got := w.Events("logs")["SuccessfulCreate"]; got != created {
			t.Errorf("created %d Pods for a node that is shutting down, want 0", got-created)
		}
		w.PowerOff("n2")
		w.Advance(20 * time.Second)
		w.Restore("n2")
		w.Advance(20 * time.Second)
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		if got := w.Events("logs")["SuccessfulCreate"]; got != created+1 {
			t.Errorf("created %d Pods after the node returned, want 1", got-created)
		}
	})
}

// reportReady makes a returning node report that its Pods are still ready.
func reportReady(w *leadertest.World, node string) {
	for _, p := range w.Pods() {
		for i := range p.Status.Conditions {
			if c := &p.Status.Conditions[i]; p.Spec.NodeName == node && c.Type == corev1.PodReady {
				c.Status = corev1.ConditionTrue
				p.Status.Reason = ""
				w.Put(p)
			}
		}
	}
}

func uidsOn(w *leadertest.World, node, app string) string {
	var out []string
	for _, p := range w.Pods() {
		if p.Spec.NodeName == node && p.Labels["app"] == app {
			out = append(out, string(p.UID))
		}
	}
	return strings.Join(out, " ")
}

// A Pod that does not fit on its node stays pending until the node has enough capacity.
func TestDaemonSetPodWaitsForCapacity(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("big", 1, "big:v1", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"big": "yes"}
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("8Gi")}
		})
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"big": "yes"} })
		w.Settle()
		w.PutDaemonSet("logs", "v1", func(d *appsv1.DaemonSet) {
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}
		})
		w.Advance(20 * time.Second)
		w.WantDaemonPods("logs", " v1, n1 v1 ready, n3 v1 ready")
		w.Delete(leadertest.DeploymentKey("big"))
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
	})
}

// A cordon only keeps out Pods that can run elsewhere, so it does not apply to a DaemonSet's Pods.
func TestDaemonSetRunsOnCordonedNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.EditNode("n2", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		w.EditNode("n3", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "team", Value: "red", Effect: corev1.TaintEffectNoSchedule}}
		})
		w.PutDaemonSet("logs", "v1")
		w.PutDaemonSet("all", "v1", func(d *appsv1.DaemonSet) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		})
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready")
		w.WantDaemonPods("all", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		w.PutDaemonSet("logs", "v2")
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready")
	})
}

func daemonProgress(w *leadertest.World, name string) kind.Progress {
	w.T.Helper()
	return object.KindsByName[object.KindDaemonSet].Progress(leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey(name))), nil)
}

// A DaemonSet without Pods creates all its Pods from the new revision. The test sets
// minReadySeconds so that a Pod of the old revision, if one were created, would last long enough to
// be seen.
func TestDaemonSetFromEmptyUsesNewRevision(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.PutDaemonSet("logs", "v1", func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = map[string]string{"off": "yes"} })
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "")
		w.PutDaemonSet("logs", "v2", func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 60 })
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
		w.Join("n4") // while no Pod is available yet
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready, n4 v2 ready")
	})
}

func TestDaemonSetRecreatesLastHealthyPod(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.PutDaemonSet("logs", "bad")
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 bad, n2 v1 ready")
		for _, p := range w.Pods() {
			if p.Spec.NodeName == "n2" {
				w.Delete(object.KeyOf(p))
			}
		}
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 bad, n2 v1 ready")
	})
}

func TestDaemonSetKeepsPodOnTaintedNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		health := func() kind.Health {
			return object.KindsByName[object.KindDaemonSet].Health(leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey("logs"))), func() []*corev1.Pod { return nil })
		}
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.EditNode("n2", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "team", Effect: corev1.TaintEffectNoSchedule}}
		})
		w.Settle()
		if h := health(); h.Desired != 3 || len(h.Problems) > 0 {
			t.Errorf("health before update = %+v, want 3 Pods and no problems", h)
		}
		w.PutDaemonSet("logs", "v2")
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v1 ready, n3 v2 ready")
		const want = "2 of 2 available; node n2 is tainted: existing Pods there keep running but are not " +
			"updated until the template tolerates the taint"
		if p := daemonProgress(w, "logs"); !p.Done || p.Summary != want {
			t.Errorf("progress = %+v, want %q", p, want)
		}
		if h := health(); len(h.Problems) != 1 || !strings.Contains(h.Problems[0], "n2 is tainted") {
			t.Errorf("health after update = %+v, want one problem about the taint on n2", h)
		}
		w.PutDaemonSet("logs", "v2", func(d *appsv1.DaemonSet) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Key: "team", Operator: corev1.TolerationOpExists}}
		})
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
		if p := daemonProgress(w, "logs"); p.Summary != "3 of 3 available" {
			t.Errorf("progress with a toleration = %+v, want 3 of 3 available", p)
		}
	})
}

func TestDaemonSetOnDeleteReportsOutdatedPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		w.PutDaemonSet("logs", "v2", func(d *appsv1.DaemonSet) { d.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType })
		w.Advance(5 * time.Second)
		w.WantDaemonPods("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		const want = "3 of 3 available, 3 outdated and replaced only when deleted (OnDelete)"
		if p := daemonProgress(w, "logs"); !p.Done || p.Summary != want {
			t.Errorf("progress = %+v, want %q", p, want)
		}
	})
}

func TestNodeCountsAsUpdatedAfterOldPodExits(t *testing.T) {
	surge := func(d *appsv1.DaemonSet) {
		d.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{MaxSurge: new(intstr.FromInt32(1))}
		d.Spec.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 20}}}
	}
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		wantProgress := func(summary string, done bool) {
			t.Helper()
			if p := daemonProgress(w, "logs"); p.Summary != summary || p.Done != done || p.Failure != "" {
				t.Errorf("Pods %s: progress = %+v, want %q and done=%t", w.DaemonPods("logs"), p, summary, done)
			}
		}
		w.PutDaemonSet("logs", "v1", surge)
		w.Settle()
		w.PutDaemonSet("logs", "bad", surge)
		w.Advance(time.Minute)
		w.WantDaemonPods("logs", "n1 bad, n1 v1 ready")
		wantProgress("1 of 1 available, 0 of 1 updated", false)

		w.PutDaemonSet("logs", "app:away", surge)
		w.Advance(time.Minute)
		w.WantDaemonPods("logs", "n1 app:away, n1 v1 ready")
		wantProgress("1 of 1 available, 0 of 1 updated", false)
		health := object.KindsByName[object.KindDaemonSet].Health(leadertest.Decode[appsv1.DaemonSet](w, leadertest.MustGet(w, leadertest.DaemonSetKey("logs"))), w.Pods)
		if len(health.Problems) != 1 || !strings.Contains(health.Problems[0], "rollout is stuck") {
			t.Errorf("problems = %q, want a stalled rollout", health.Problems)
		}

		w.Advance(10 * time.Minute)
		w.WantDaemonPods("logs", "n1 v1 ready")
		if p := daemonProgress(w, "logs"); !p.RolledBack {
			t.Errorf("progress = %+v, want a rollback", p)
		}

		w.PutDaemonSet("logs", "v3", surge)
		w.Advance(10 * time.Second)
		w.WantDaemonPods("logs", "n1 v3 ready") // the old Pod is still terminating
		wantProgress("1 of 1 available, 0 of 1 updated", false)
		w.Advance(30 * time.Second)
		wantProgress("1 of 1 available", true)
	})
}
