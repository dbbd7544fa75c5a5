package job_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// wantEnd fails the test unless the Job finished with the given condition and counts.
func wantEnd(w *leadertest.World, name string, condType batchv1.JobConditionType, reason string, succeeded, failed int32) {
	w.T.Helper()
	j := w.Job(name)
	c := batch.FinishedCondition(j)
	s := j.Status
	if c.Type != condType || c.Reason != reason || s.Succeeded != succeeded || s.Failed != failed || s.Active != 0 {
		w.T.Errorf("%s finished as %q (%s: %s) with %d succeeded, %d failed, %d active; want %s (%s), %d, %d, 0",
			name, c.Type, c.Reason, c.Message, s.Succeeded, s.Failed, s.Active, condType, reason, succeeded, failed)
	}
}

// indexed makes a Job Indexed with the given completions and parallelism.
func indexed(completions, parallelism int32) func(*batchv1.JobSpec) {
	return func(s *batchv1.JobSpec) {
		mode := batchv1.IndexedCompletion
		s.CompletionMode = &mode
		s.Completions = &completions
		s.Parallelism = &parallelism
	}
}

// watchWorkers fails the test if the store ever has two unfinished Pods with the same index, or
// more than limit unfinished Pods.
func watchWorkers(w *leadertest.World, limit int) {
	running := map[state.Key]string{}
	w.Watch(func(txn *logv1.Txn) {
		for _, op := range txn.GetOps() {
			if op.GetKey().GetKind() != object.KindPod || op.GetCheck() {
				continue
			}
			key := state.Key{Kind: object.KindPod, Namespace: op.GetKey().GetNamespace(), Name: op.GetKey().GetName()}
			delete(running, key)
			row, ok := w.Store.Get(key)
			if !ok {
				continue
			}
			p, err := object.Decode[corev1.Pod](row)
			if err != nil {
				w.T.Error(err)
				continue
			}
			if !core.PodFinished(p) && p.Labels[batchv1.JobNameLabel] != "" {
				running[key] = p.Labels[batchv1.JobCompletionIndexAnnotation]
			}
		}
		seen := map[string]bool{}
		for key, index := range running {
			if index != "" && seen[index] {
				w.T.Errorf("%v: two Pods with index %s, including %s", running, index, key.Name)
			}
			seen[index] = true
		}
		if len(running) > limit {
			w.T.Errorf("got %d concurrent Pods, want at most %d", len(running), limit)
		}
	})
}

func TestJobRunsToCompletion(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		watchWorkers(w, 2)
		w.PutJob("resize", "app:works", indexed(5, 2))
		time.Sleep(time.Second)
		for _, p := range w.Pods() {
			index := p.Labels[batchv1.JobCompletionIndexAnnotation]
			env := p.Spec.Containers[0].Env
			if p.Spec.Hostname != "resize-"+index || !strings.HasPrefix(p.Name, "resize-"+index+"-") || len(env) != 1 || env[0].Value != index || p.Annotations[batchv1.JobCompletionIndexAnnotation] != index {
				t.Errorf("pod %s has index %q, hostname %s, env %v; want the same index in all of them", p.Name, index, p.Spec.Hostname, env)
			}
		}
		w.Advance(20 * time.Second)
		wantEnd(w, "resize", batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 5, 0)
		if s := w.Job("resize").Status; s.CompletedIndexes != "0-4" || s.CompletionTime == nil || *s.Ready != 0 {
			t.Errorf("status = %+v, want completed indexes 0-4, a completion time and no ready Pods", s)
		}
		if n := len(w.Pods()); n != 5 {
			t.Errorf("got %d Pods, want 5 kept for their logs", n)
		}
		w.Delete(leadertest.JobKey("resize"))
		w.Settle()
		if n := len(w.Pods()); n != 0 {
			t.Errorf("%d Pods remain after deleting the Job", n)
		}
	})
}

// The delay between Pods doubles, as in Kubernetes.
func TestJobBacksOffUntilLimit(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		start := time.Now()
		w.PutJob("migrate", "app:breaks", func(s *batchv1.JobSpec) { s.BackoffLimit = new(int32(2)) })
		w.Advance(time.Minute)
		wantEnd(w, "migrate", batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded, 0, 3)
		var after []string
		for _, p := range w.Pods() {
			after = append(after, p.CreationTimestamp.Sub(start.Truncate(time.Second)).String())
		}
		slices.Sort(after)
		if got := strings.Join(after, " "); got != "0s 11s 32s" {
			t.Errorf("Pods were created after %s, want 0s 11s 32s", got)
		}
		if c := batch.FinishedCondition(w.Job("migrate")); !strings.Contains(c.Message, "exit code 3") {
			t.Errorf("condition message = %q, want the exit code", c.Message)
		}
	})
}

// A drain is not a failure, so a Job with a backoff limit of 0 continues on another node.
func TestDrainedJobContinuesElsewhere(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		watchWorkers(w, 1)
		w.PutJob("migrate", "app:works", func(s *batchv1.JobSpec) { s.BackoffLimit = new(int32(0)) })
		w.Settle()
		first := w.OnlyPod()
		w.Drain(first.Spec.NodeName, time.Minute, false)
		w.Advance(20 * time.Second)
		wantEnd(w, "migrate", batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 1, 0)
		if r := batch.RecordOf(w.Job("migrate")); r.Moved != 1 || batch.JobText(w.Job("migrate")) != "1 of 1 complete, moved once" {
			t.Errorf("moved %d times, want 1: %s", r.Moved, r.LastMoved)
		}
	})
}

func TestJobOnLostNodeContinuesAfterLease(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		awayFromLeader(w)
		watchWorkers(w, 1)
		w.PutJob("migrate", "app:works", func(s *batchv1.JobSpec) { s.BackoffLimit = new(int32(0)) })
		w.Settle()
		w.PowerOff(w.OnlyPod().Spec.NodeName)
		w.Advance(30 * time.Second)
		wantEnd(w, "migrate", batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 1, 0)
		if r := batch.RecordOf(w.Job("migrate")); r.Moved != 1 {
			t.Errorf("moved %d times, want 1", r.Moved)
		}
	})
}

// A missing image is reported within seconds, and fails the Job after a grace period.
func TestJobWithMissingImageFails(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutJob("migrate", "app:missing")
		w.Advance(3 * time.Second)
		if c := batch.JobCondition(w.Job("migrate"), batch.JobStuck); c.Reason != "ImagePullBackOff" || !strings.Contains(c.Message, "image or tag not found") {
			t.Errorf("Stuck condition has reason %q and message %q, want ImagePullBackOff with the cause", c.Reason, c.Message)
		}
		w.Advance(11 * time.Minute)
		wantEnd(w, "migrate", batchv1.JobFailed, "ImagePullBackOff", 0, 1)
		w.PutJob("typo", "app:misspelt")
		w.Advance(10 * time.Second)
		wantEnd(w, "typo", batchv1.JobFailed, object.ReasonStartError, 0, 1)
	})
}

// No matter when the leader changes, each Pod is counted exactly once.
func TestPodsAreCountedOnceAcrossLeaders(t *testing.T) {
	t.Parallel()
	for at := 0; at < 8; at += leadertest.Stride(1) {
		t.Run(fmt.Sprint(at), func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
				watchWorkers(w, 3)
				w.PutJob("batch", "app:works", func(s *batchv1.JobSpec) {
					s.Completions = new(int32(6))
					s.Parallelism = new(int32(3))
				})
				time.Sleep(5*time.Second + time.Duration(at)*50*time.Millisecond)
				w.StopLeader()
				time.Sleep(time.Duration(at) * 100 * time.Millisecond)
				w.StartLeader()
				w.Advance(20 * time.Second)
				wantEnd(w, "batch", batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 6, 0)
				if n := len(w.Pods()); n != 6 {
					t.Errorf("created %d Pods for 6 completions", n)
				}
			})
		})
	}
}

func TestFinishedJobIsDeletedAfterTTL(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutJob("once", "app:works", func(s *batchv1.JobSpec) { s.TTLSecondsAfterFinished = new(int32(100)) })
		w.Advance(90 * time.Second)
		wantEnd(w, "once", batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 1, 0)
		w.Advance(30 * time.Second)
		if _, ok := w.Store.Get(leadertest.JobKey("once")); ok || len(w.Pods()) > 0 {
			t.Errorf("Job exists: %t, with %d Pods; want both deleted", ok, len(w.Pods()))
		}
		if w.Events("once")[batch.ReasonExpired] != 1 {
			t.Errorf("events = %v, want one for the expiry", w.Events("once"))
		}
	})
}

func TestSuspendedJobHasNoPods(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutJob("later", "app:works")
		w.Settle()
		j := w.Job("later")
		j.Spec.Suspend = new(true)
		w.Put(j)
		w.Advance(10 * time.Second)
		j = w.Job("later")
		if len(w.Pods()) > 0 || batch.JobState(j) != "Suspended" || j.Status.Failed > 0 {
			t.Errorf("got %d Pods, state %s, %d failed; want 0, Suspended, 0", len(w.Pods()), batch.JobState(j), j.Status.Failed)
		}
		j.Spec.Suspend = new(false)
		w.Put(j)
		w.Advance(10 * time.Second)
		wantEnd(w, "later", batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 1, 0)
	})
}

// awayFromLeader cordons the leader, so that Pods run on nodes that the test can power off.
func awayFromLeader(w *leadertest.World) {
	time.Sleep(lease.Wait) // a new leader first waits for earlier leases to expire
	w.EditNode(w.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
}

func onCondition(action batchv1.PodFailurePolicyAction, condType corev1.PodConditionType, status corev1.ConditionStatus) func(*batchv1.JobSpec) {
	return func(s *batchv1.JobSpec) {
		s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{
			{Action: action, OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: condType, Status: status}}},
		}}
	}
}

func TestDisruptionTargetRule(t *testing.T) {
	t.Parallel()
	limit := func(n int32) func(*batchv1.JobSpec) { return func(s *batchv1.JobSpec) { s.BackoffLimit = &n } }
	perIndex := func(s *batchv1.JobSpec) { indexed(1, 1)(s); s.BackoffLimitPerIndex = new(int32(3)) }
	for disruption, disrupt := range map[string]func(w *leadertest.World, node string){
		"drained": func(w *leadertest.World, node string) { w.Drain(node, time.Minute, false) },
		"lost":    (*leadertest.World).PowerOff,
		"lost while draining": func(w *leadertest.World, node string) {
			w.Drain(node, time.Minute, false)
			w.PowerOff(node)
		},
	} {
		for name, tt := range map[string]struct {
			action            batchv1.PodFailurePolicyAction
			spec              func(*batchv1.JobSpec)
			condType          batchv1.JobConditionType
			reason            string
			succeeded, failed int32
		}{
			"FailJob":                {batchv1.PodFailurePolicyActionFailJob, limit(3), batchv1.JobFailed, batchv1.JobReasonPodFailurePolicy, 0, 1},
			"FailIndex":              {batchv1.PodFailurePolicyActionFailIndex, perIndex, batchv1.JobFailed, batchv1.JobReasonFailedIndexes, 0, 1},
			"Count beyond the limit": {batchv1.PodFailurePolicyActionCount, limit(0), batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded, 0, 1},
			"Count within the limit": {batchv1.PodFailurePolicyActionCount, limit(1), batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 1, 1},
			"Ignore":                 {batchv1.PodFailurePolicyActionIgnore, limit(0), batchv1.JobComplete, batchv1.JobReasonCompletionsReached, 1, 0},
		} {
			t.Run(disruption+"/"+name, func(t *testing.T) {
				leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
					awayFromLeader(w)
					watchWorkers(w, 1)
					w.PutJob("migrate", "app:works", tt.spec, onCondition(tt.action, corev1.DisruptionTarget, corev1.ConditionTrue))
					w.Settle()
					disrupt(w, w.OnlyPod().Spec.NodeName)
					w.Advance(45 * time.Second)
					wantEnd(w, "migrate", tt.condType, tt.reason, tt.succeeded, tt.failed)
				})
			})
		}
	}
}

func TestConditionRuleMatchesFailedPods(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutJob("matches", "app:breaks", onCondition(batchv1.PodFailurePolicyActionFailJob, corev1.PodReady, corev1.ConditionFalse))
		w.PutJob("other", "app:breaks", onCondition(batchv1.PodFailurePolicyActionFailJob, corev1.DisruptionTarget, corev1.ConditionTrue),
			func(s *batchv1.JobSpec) { s.BackoffLimit = new(int32(1)) })
		w.Advance(30 * time.Second)
		wantEnd(w, "matches", batchv1.JobFailed, batchv1.JobReasonPodFailurePolicy, 0, 1)
		wantEnd(w, "other", batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded, 0, 2)
	})
}

func TestPreemptedJobRecordsMove(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1000)
		w.PutJob("migrate", "app:works", func(s *batchv1.JobSpec) {
			s.BackoffLimit = new(int32(0))
			s.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("3")}
			s.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 2}}}
		})
		w.Advance(time.Second)
		w.Deploy("urgent", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Advance(time.Minute)
		j := w.Job("migrate")
		if r := batch.RecordOf(j); r.Moved != 1 || !strings.Contains(r.LastMoved, "higher-priority Pod") || j.Status.Failed != 0 {
			t.Errorf("failed = %d, record = %+v; want one move due to preemption", j.Status.Failed, r)
		}
	})
}

func stopsSlowly(s *batchv1.JobSpec) {
	s.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 20}}}
}

func TestSuspendedJobIgnoresNodeLoss(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		awayFromLeader(w)
		w.PutJob("migrate", "app:works", stopsSlowly, onCondition(batchv1.PodFailurePolicyActionFailJob, corev1.DisruptionTarget, corev1.ConditionTrue))
		w.Settle()
		j := w.Job("migrate")
		j.Spec.Suspend = new(true)
		w.Put(j)
		w.Settle()
		w.PowerOff(w.OnlyPod().Spec.NodeName)
		w.Advance(45 * time.Second)
		j = w.Job("migrate")
		if len(w.Pods()) > 0 || batch.JobState(j) != "Suspended" || j.Status.Failed > 0 {
			t.Errorf("got %d Pods, state %s, %d failed; want 0, Suspended, 0", len(w.Pods()), batch.JobState(j), j.Status.Failed)
		}
	})
}

// A leader that runs an older build drops unknown fields when it writes the Job's record. A
// preempted Pod must be counted only once even if the record is lost.
func TestPreemptedPodIsCountedOnceWithoutRecord(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1000)
		w.PutJob("migrate", "app:works", stopsSlowly, onCondition(batchv1.PodFailurePolicyActionCount, corev1.DisruptionTarget, corev1.ConditionTrue), func(s *batchv1.JobSpec) {
			s.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("3")}
		})
		w.Advance(time.Second)
		w.Deploy("urgent", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Advance(2 * time.Second)
		j := w.Job("migrate")
		if j.Status.Failed != 1 || *j.Status.Terminating != 1 {
			t.Fatalf("got %d failed and %d terminating Pods, want 1 and 1", j.Status.Failed, *j.Status.Terminating)
		}
		delete(j.Annotations, batch.AnnotationRecord)
		w.Put(j)
		w.Advance(time.Minute)
		if w.Job("migrate").Status.Failed != 1 {
			t.Errorf("%d Pods failed, want 1", w.Job("migrate").Status.Failed)
		}
	})
}

func TestIgnoredFailuresBackOffAndDoNotPileUp(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutJob("poll", "app:breaks", func(s *batchv1.JobSpec) {
			s.BackoffLimit = new(int32(0))
			s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
				Action:      batchv1.PodFailurePolicyActionIgnore,
				OnExitCodes: &batchv1.PodFailurePolicyOnExitCodesRequirement{Operator: batchv1.PodFailurePolicyOnExitCodesOpIn, Values: []int32{3}},
			}}}
		})
		w.Advance(time.Minute)
		early := w.Pods()
		if len(early) != 3 {
			t.Fatalf("got %d Pods after a minute, want 3", len(early))
		}
		health := object.KindsByName[object.KindJob].Health(w.Job("poll"), w.Pods)
		if len(health.Problems) != 1 || !strings.Contains(health.Problems[0], "backing off after 3 failures ignored by podFailurePolicy") {
			t.Errorf("problems = %q, want the backoff", health.Problems)
		}
		w.Advance(75 * time.Minute)
		j := w.Job("poll")
		if r := batch.RecordOf(j); r.Run.Ignored != 13 || len(w.Pods()) != 10 || j.Status.Failed != 0 || batch.JobState(j) != "Running" {
			t.Errorf("%s with %d ignored failures, %d counted and %d Pods; want Running, 13, 0 and 10", batch.JobState(j), r.Run.Ignored, j.Status.Failed, len(w.Pods()))
		}
		for _, p := range w.Pods() {
			if slices.ContainsFunc(early, func(old *corev1.Pod) bool { return old.Name == p.Name }) {
				t.Errorf("pod %s was kept although it is among the three oldest", p.Name)
			}
		}
	})
}

func TestIgnoredDisruptionHasNoBackoff(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutJob("migrate", "app:works", onCondition(batchv1.PodFailurePolicyActionIgnore, corev1.DisruptionTarget, corev1.ConditionTrue))
		w.Settle()
		from := w.OnlyPod().Spec.NodeName
		w.Drain(from, time.Minute, false)
		w.Advance(4 * time.Second)
		if node := w.OnlyPod().Spec.NodeName; node == from {
			t.Errorf("Pod is still on %s", node)
		}
	})
}

func TestPodsStoppedByFailingJobCountAsFailed(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		deadline := func(s *batchv1.JobSpec) { s.ActiveDeadlineSeconds = new(int64(3)) }
		w.PutJob("late", "app:works", deadline, indexed(3, 2), stopsSlowly)
		w.PutJob("unplaced", "app:works", deadline, func(s *batchv1.JobSpec) { s.Template.Spec.NodeSelector = map[string]string{"no": "such"} })
		w.PutJob("restarts", "app:crash", func(s *batchv1.JobSpec) {
			s.BackoffLimit = new(int32(1))
			s.Template.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
		})
		w.Advance(time.Minute)
		wantEnd(w, "late", batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded, 0, 2)
		wantEnd(w, "unplaced", batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded, 0, 1)
		wantEnd(w, "restarts", batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded, 0, 1)
	})
}
