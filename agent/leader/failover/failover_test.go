package failover_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// onNode runs create while only one node accepts Pods.
func onNode(w *leadertest.World, node string, create func()) {
	cordon := func(value bool) {
		for _, name := range leadertest.ThreeNodes {
			w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = value && name != node })
		}
	}
	cordon(true)
	create()
	w.Advance(10 * time.Second)
	cordon(false)
	w.Settle()
}

// outcomes describes each workload, as in "down: waits capacity".
func outcomes(n *skeinv1.NodeFailover) map[string]string {
	out := map[string]string{}
	for _, w := range n.GetWorkloads() {
		var pods []string
		for _, p := range w.GetPods() {
			text := strings.TrimSpace(p.GetOutcome() + " " + p.GetCause())
			if p.GetPreemptedBy() != "" {
				text = "preempted and " + text
			}
			pods = append(pods, text)
		}
		out[w.GetObject().GetName()] = w.GetOutcome() + ": " + strings.Join(pods, ", ")
	}
	return out
}

func exclusiveSet(s *appsv1.StatefulSet) {
	s.Spec.Template.Annotations = map[string]string{object.AnnotationExclusive: "true"}
}

func hostPort(d *appsv1.Deployment) {
	d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
}

func onlyOnN3(d *appsv1.Deployment) {
	d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n3"}
}

func TestPredictionIsWhatHappens(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		onN3, anywhere func(*leadertest.World)
		want           map[string]string
		problems       int32
	}{
		"replicas": {
			onN3: func(w *leadertest.World) {
				w.Deploy("one", 1, "app:v1")
				w.Deploy("both", 2, "app:v1")
				w.Deploy("cron", 1, "app:v1", leadertest.Exclusive)
				w.PutReplicaSet("set", 1, "app:v1")
			},
			anywhere: func(w *leadertest.World) {
				w.Deploy("web", 3, "app:v1")
				w.PutDaemonSet("agent", "app:v1")
			},
			want: map[string]string{
				"one": "interrupted: moves", "both": "interrupted: moves, moves", "cron": "interrupted: moves", "set": "interrupted: moves",
				"web": "continues: moves", "agent": "continues: stays",
			},
		},
		"rules": {
			anywhere: func(w *leadertest.World) {
				w.Deploy("apart", 3, "app:v1", leadertest.AntiAffinity("apart"))
				w.Deploy("proxy", 3, "app:v1", hostPort)
				w.Deploy("pinned", 1, "app:v1", onlyOnN3)
			},
			want:     map[string]string{"apart": "continues: waits placement", "proxy": "continues: waits port", "pinned": "down: waits placement"},
			problems: 1,
		},
		"the first workload takes the capacity": {
			onN3: func(w *leadertest.World) {
				w.Deploy("a", 2, "app:v1", leadertest.Requests("1", "1Mi"))
				w.Deploy("b", 1, "app:v1", leadertest.Requests("1", "1Mi"))
			},
			anywhere: func(w *leadertest.World) { w.Deploy("big", 2, "app:v1", leadertest.Requests("3", "1Mi")) },
			want:     map[string]string{"a": "interrupted: moves, moves", "b": "down: waits capacity"},
			problems: 1,
		},
		"preemption": {
			onN3: func(w *leadertest.World) {
				w.PutPriorityClass("high", 100)
				w.Deploy("vip", 1, "app:v1", leadertest.CPUAndPriority("3", "high"))
			},
			anywhere: func(w *leadertest.World) { w.Deploy("batch", 2, "app:v1", leadertest.Requests("3", "1Mi")) },
			want:     map[string]string{"vip": "interrupted: moves", "batch": "continues: preempted and waits capacity"},
		},
		"a budget forbids preemption": {
			onN3: func(w *leadertest.World) {
				w.PutPriorityClass("high", 100)
				w.Deploy("vip", 1, "app:v1", leadertest.CPUAndPriority("3", "high"))
			},
			anywhere: func(w *leadertest.World) {
				w.Deploy("batch", 2, "app:v1", leadertest.Requests("3", "1Mi"))
				w.PutBudget("batch", 2)
			},
			want:     map[string]string{"vip": "down: waits capacity"},
			problems: 1,
		},
		"StatefulSets": {
			onN3: func(w *leadertest.World) {
				w.PutStatefulSet("plain", 1, "db:v1")
				w.PutStatefulSet("fenced", 2, "db:v1", exclusiveSet)
			},
			want:     map[string]string{"plain": "down: waits statefulset", "fenced": "interrupted: moves, moves"},
			problems: 1,
		},
		"Jobs and a bare Pod": {
			onN3: func(w *leadertest.World) {
				w.PutJob("retried", "app:v1")
				w.PutJob("strict", "app:v1", func(s *batchv1.JobSpec) {
					s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
						Action:          batchv1.PodFailurePolicyActionFailJob,
						OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}},
					}}}
				})
				w.Put(&corev1.Pod{
					ObjectMeta: metav1.ObjectMeta{Name: "bare", Namespace: "default", UID: "bare"},
					Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "app:v1"}}},
					Status:     corev1.PodStatus{Phase: corev1.PodPending},
				})
			},
			want:     map[string]string{"retried": "interrupted: moves", "strict": "down: ends job", "bare": "down: ends unmanaged"},
			problems: 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				if tt.onN3 != nil {
					onNode(w, "n3", func() { tt.onN3(w) })
				}
				if tt.anywhere != nil {
					tt.anywhere(w)
				}
				w.Advance(time.Minute)
				got := w.FailAsPredicted("n3", w.Sleep, time.Minute)
				if diff := cmp.Diff(tt.want, outcomes(got)); diff != "" || got.GetProblems() != tt.problems {
					w.T.Errorf("got %d problems, want %d; outcomes (-want +got):\n%s", got.GetProblems(), tt.problems, diff)
				}
			})
		})
	}
}

// In a full cluster, the outcome depends on the order of all steps.
func TestPredictionInFullCluster(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
				random := rand.New(rand.NewPCG(seed, 0))
				for i, left := 0, 14000; left > 3000; i++ {
					replicas := 1 + random.IntN(3)
					cpu := 250 * (1 + random.IntN(4))
					left -= replicas * cpu
					w.Deploy(fmt.Sprint("app", i), int32(replicas), "app:v1", leadertest.Requests(fmt.Sprint(cpu, "m"), "1Mi"))
					w.Settle()
				}
				w.Advance(time.Minute)
				w.FailAsPredicted(fmt.Sprint("n", 2+random.IntN(3)), w.Sleep, 10*time.Second)
			})
		})
	}
}

func TestPredictionsAreIndependentAndChangeNothing(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutPriorityClass("high", 100)
		w.Deploy("vip", 1, "app:v1", leadertest.CPUAndPriority("3", "high"))
		w.Deploy("batch", 2, "app:v1", leadertest.Requests("3", "1Mi"))
		w.Deploy("web", 4, "app:v1")
		w.PutJob("report", "app:v1")
		w.Advance(time.Minute)
		before := len(w.Transactions())
		all, err := w.Leader().PredictFailover(w.Ctx, failover.Request{})
		if err != nil || len(all.GetNodes()) != 3 {
			t.Fatalf("PredictFailover() = %v, %v; want three nodes", all, err)
		}
		for _, n := range all.GetNodes() {
			if diff := cmp.Diff(w.Predict(n.GetNode()), n, protocmp.Transform()); diff != "" {
				t.Errorf("the prediction for %s depends on the other nodes' (-alone +together):\n%s", n.GetNode(), diff)
			}
		}

		w.Settle()
		if len(w.Transactions()) != before {
			t.Errorf("predicting led to %d transactions", len(w.Transactions())-before)
		}
	})
}

func TestQuorum(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		onNode(w, "n1", func() { w.Deploy("cron", 1, "app:v1", leadertest.Exclusive) })
		onNode(w, "n2", func() { w.Deploy("web", 1, "app:v1") })
		w.Advance(time.Minute)
		if q := w.Predict("n2").GetQuorum(); !q.GetKept() || q.GetRemaining() != 2 {
			t.Errorf("with three voters: %v, want the quorum kept by two", q)
		}
		impaired, err := w.Leader().PredictFailover(w.Ctx, failover.Request{Nodes: []string{"n2"}, Impaired: []string{"n3"}})
		if err != nil {
			t.Fatal(err)
		}
		got := impaired.GetNodes()[0]
		want := map[string]string{"cron": "down: waits quorum", "web": "down: waits quorum"}
		if diff := cmp.Diff(want, outcomes(got)); diff != "" || got.GetQuorum().GetKept() || !strings.Contains(got.GetQuorum().GetFix(), "n3") {
			t.Errorf("with an impaired voter: %v, want no quorum because of n3; outcomes (-want +got):\n%s", got.GetQuorum(), diff)
		}
	})
}

func TestPushedImageOnOneNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		digest := "sha256:" + strings.Repeat("1", 64)
		w.Put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("app:v1"), UID: "image"}, Spec: object.ImageSpec{Reference: "app:v1", Digest: digest}})
		hold := func(n *corev1.Node) { n.Status.Images = []corev1.ContainerImage{{Names: []string{"app:v1", digest}}} }
		w.EditNode("n3", hold)
		onNode(w, "n3", func() { w.Deploy("web", 1, "app:v1") })
		w.Advance(time.Minute)
		if got := outcomes(w.Predict("n3"))["web"]; got != "down: waits image" {
			t.Errorf("with one copy: %q, want it to wait for the image", got)
		}
		w.EditNode("n2", hold)
		if got := outcomes(w.Predict("n3"))["web"]; got != "interrupted: moves" {
			t.Errorf("with two copies: %q, want it to move", got)
		}
	})
}
