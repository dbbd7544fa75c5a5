package job

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// A fixture simulates a running Job. Each sync plans one step and applies it.
type fixture struct {
	t       *testing.T
	job     *batchv1.Job
	last    *plan
	pods    []*worker
	created int
}

func newFixture(t *testing.T, change ...func(*batchv1.JobSpec)) *fixture {
	t.Helper()
	j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "j", Namespace: "default", UID: "u"}}
	j.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: "i"}}}
	for _, c := range change {
		c(&j.Spec)
	}
	batch.DefaultJobSpec(&j.Spec)
	return &fixture{t: t, job: j}
}

// sync plans and applies one step.
func (s *fixture) sync() *plan {
	s.t.Helper()
	p := &plan{
		job: s.job.DeepCopy(), workers: slices.Clone(s.pods), now: time.Now(), record: batch.RecordOf(s.job),
		since: func(_ string, stamp time.Time) time.Duration { return time.Since(stamp) },
	}
	var err error
	if p.done, err = batch.ParseIndexes(s.job.Status.CompletedIndexes); err != nil {
		s.t.Fatal(err)
	}
	if f := s.job.Status.FailedIndexes; f != nil {
		if p.failed, err = batch.ParseIndexes(*f); err != nil {
			s.t.Fatal(err)
		}
	}
	p.build()
	s.pods = slices.DeleteFunc(s.pods, func(w *worker) bool { return w.Finished() }) // counted, whatever the outcome
	for _, r := range p.stop {
		pod := *r.Pod
		pod.Deleting = true
		pod.Ready = false
		r.Pod = &pod
	}
	for _, index := range p.create {
		s.created++
		name := fmt.Sprintf("p%d", s.created)
		s.pods = append(s.pods, &worker{index: index, Pod: &cache.Pod{
			Key: state.Key{Kind: "Pod", Name: name}, Node: "n1", Phase: corev1.PodRunning, CreatedAt: time.Now(), Since: time.Now(), Ready: true,
		}})
	}
	s.job = p.job
	s.last = p
	if err := batch.SetRecord(s.job, p.record); err != nil {
		s.t.Fatal(err)
	}
	return p
}

// exit makes the named Pods exit with the given code, and runs the next step.
func (s *fixture) exit(code int32, names ...string) *plan {
	s.t.Helper()
	for _, name := range names {
		i := slices.IndexFunc(s.pods, func(w *worker) bool { return w.Key.Name == name })
		if i < 0 {
			s.t.Fatalf("no Pod %s in %s", name, s.running())
		}
		pod := *s.pods[i].Pod
		w := *s.pods[i]
		obj := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}}
		obj.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: "Error"}}}}
		obj.Status.Phase = corev1.PodSucceeded
		if code != 0 {
			obj.Status.Phase = corev1.PodFailed
		}
		pod.Phase = obj.Status.Phase
		pod.Ready = false
		w.Pod = &pod
		w.outcome = outcomeOf(obj, false)
		s.pods[i] = &w
	}
	return s.sync()
}

// running lists the existing Pods with their indexes.
func (s *fixture) running() string {
	var out []string
	for _, w := range s.pods {
		text := w.Key.Name
		if w.index != noIndex {
			text += fmt.Sprint("=", w.index)
		}
		if w.Deleting {
			text += " stops"
		}
		out = append(out, text)
	}
	return strings.Join(out, ", ")
}

func (s *fixture) want(running string, condition batchv1.JobConditionType, reason string) {
	s.t.Helper()
	if got := s.running(); got != running {
		s.t.Errorf("Pods = %q, want %q", got, running)
	}
	if c := batch.FinishedCondition(s.job); c.Type != condition || c.Reason != reason {
		s.t.Errorf("finished as %q (%s: %s), want %q (%s)", c.Type, c.Reason, c.Message, condition, reason)
	}
}

func inBubble(t *testing.T, test func(t *testing.T)) { t.Helper(); synctest.Test(t, test) }

func indexed(completions, parallelism int32) func(*batchv1.JobSpec) {
	return func(s *batchv1.JobSpec) {
		s.CompletionMode = new(batchv1.IndexedCompletion)
		s.Completions = &completions
		s.Parallelism = &parallelism
	}
}

func TestIndexesRunInOrder(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, indexed(4, 2))
		s.sync()
		s.want("p1=0, p2=1", "", "")
		s.exit(0, "p2")
		s.want("p1=0, p3=2", "", "")
		s.exit(0, "p1", "p3")
		s.want("p4=3", "", "")
		if got := s.job.Status.CompletedIndexes; got != "0-2" {
			t.Errorf("completed indexes = %s, want 0-2", got)
		}
		s.exit(0, "p4")
		s.want("", batchv1.JobComplete, batchv1.JobReasonCompletionsReached)
	})
}

// A success does not reset the failure count. With a limit of 2, the third failure fails the Job.
func TestSuccessDoesNotResetFailureCount(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, func(s *batchv1.JobSpec) {
			s.Completions = new(int32(4))
			s.BackoffLimit = new(int32(2))
		})
		s.sync()
		for i, exit := range []int32{1, 0, 1, 0, 1} {
			s.exit(exit, fmt.Sprint("p", i+1))
			if exit != 0 && i < 4 {
				s.want("", "", "")
				time.Sleep(s.last.requeueAfter)
				s.sync()
			}
		}
		s.want("", batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded)
		if s.job.Status.Failed != 3 || s.job.Status.Succeeded != 2 {
			t.Errorf("got %d failed and %d succeeded, want 3 and 2", s.job.Status.Failed, s.job.Status.Succeeded)
		}
	})
}

func TestBackoffDoublesUntilSuccess(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, func(s *batchv1.JobSpec) {
			s.Completions = new(int32(2))
			s.BackoffLimit = new(int32(100))
		})
		s.sync()
		var got []time.Duration
		for range 9 {
			got = append(got, s.exit(1, s.pods[0].Key.Name).requeueAfter.Round(time.Second))
			time.Sleep(s.last.requeueAfter)
			s.sync()
		}
		if text := fmt.Sprint(got); text != "[10s 20s 40s 1m20s 2m40s 5m20s 10m0s 10m0s 10m0s]" {
			t.Errorf("delays = %s, want them to double from 10s up to 10m", text)
		}
		s.exit(0, s.pods[0].Key.Name)
		s.exit(1, s.pods[0].Key.Name)
		if s.last.requeueAfter != 10*time.Second {
			t.Errorf("delay after a success = %s, want 10s", s.last.requeueAfter)
		}
	})
}

func TestBackoffLimitPerIndex(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, indexed(3, 3), func(s *batchv1.JobSpec) { s.BackoffLimitPerIndex = new(int32(1)) })
		s.sync()
		s.exit(1, "p2")
		s.want("p1=0, p3=2", "", "")
		time.Sleep(initialBackoff)
		s.sync()
		s.want("p1=0, p3=2, p4=1", "", "")
		s.exit(1, "p4")
		s.want("p1=0, p3=2", "", "")
		if f := s.job.Status.FailedIndexes; f == nil || *f != "1" {
			t.Errorf("failed indexes = %v, want 1", f)
		}
		s.exit(0, "p1", "p3")
		s.want("", batchv1.JobFailed, batchv1.JobReasonFailedIndexes)
	})
}

func TestMaxFailedIndexes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, indexed(5, 5), func(s *batchv1.JobSpec) {
			s.BackoffLimitPerIndex = new(int32(0))
			s.MaxFailedIndexes = new(int32(1))
		})
		s.sync()
		s.exit(1, "p1")
		s.exit(1, "p2")
		s.want("p3=2 stops, p4=3 stops, p5=4 stops", "", "")
		s.pods = nil // their nodes confirm the deletion
		s.sync()
		s.want("", batchv1.JobFailed, batchv1.JobReasonMaxFailedIndexesExceeded)
	})
}

func TestFailureAndSuccessPolicies(t *testing.T) {
	exits := func(action batchv1.PodFailurePolicyAction, codes ...int32) batchv1.PodFailurePolicyRule {
		return batchv1.PodFailurePolicyRule{Action: action, OnExitCodes: &batchv1.PodFailurePolicyOnExitCodesRequirement{Operator: batchv1.PodFailurePolicyOnExitCodesOpIn, Values: codes}}
	}
	policy := func(s *batchv1.JobSpec) {
		s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{
			exits(batchv1.PodFailurePolicyActionIgnore, 7), exits(batchv1.PodFailurePolicyActionFailJob, 42), exits(batchv1.PodFailurePolicyActionFailIndex, 3),
		}}
		s.BackoffLimitPerIndex = new(int32(5))
	}
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, indexed(3, 3), policy)
		s.sync()
		s.exit(7, "p1")
		s.want("p2=1, p3=2", "", "")
		time.Sleep(initialBackoff)
		s.sync()
		s.want("p2=1, p3=2, p4=0", "", "")
		if s.job.Status.Failed != 0 {
			t.Errorf("failed = %d, want 0 for an ignored failure", s.job.Status.Failed)
		}
		s.exit(3, "p2")
		if f := s.job.Status.FailedIndexes; *f != "1" {
			t.Errorf("failed indexes = %s, want 1", *f)
		}
		s.exit(42, "p3")
		s.pods = nil
		s.sync()
		s.want("", batchv1.JobFailed, batchv1.JobReasonPodFailurePolicy)
		if c := batch.FinishedCondition(s.job); c.Message != "Container main for pod default/p3 failed with exit code 42 matching FailJob rule at index 1" {
			t.Errorf("message = %q, want it to name the exit code and the FailJob rule", c.Message)
		}
	})
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, indexed(4, 4), func(s *batchv1.JobSpec) {
			s.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededIndexes: new("0"), SucceededCount: new(int32(1))}}}
		})
		s.sync()
		s.exit(0, "p2")
		s.want("p1=0, p3=2, p4=3", "", "")
		s.exit(0, "p1")
		s.pods = nil
		s.sync()
		s.want("", batchv1.JobComplete, batchv1.JobReasonSuccessPolicy)
	})
}

// Records written by earlier releases have no count of ignored failures. Ignored failures must
// still extend the backoff that such a record holds.
func TestIgnoredFailuresExtendBackoffOfOldRecord(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, indexed(1, 1), func(s *batchv1.JobSpec) {
			s.BackoffLimitPerIndex = new(int32(1))
			s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
				Action:      batchv1.PodFailurePolicyActionIgnore,
				OnExitCodes: &batchv1.PodFailurePolicyOnExitCodesRequirement{Operator: batchv1.PodFailurePolicyOnExitCodesOpIn, Values: []int32{75}},
			}}}
		})
		s.job.Annotations = map[string]string{batch.AnnotationRecord: `{"run":{"n":1,"last":"1999-01-01T00:00:00Z"},"indexes":{"0":{"n":1,"last":"1999-01-01T00:00:00Z"}}}`}
		s.sync()
		for _, want := range []time.Duration{20 * time.Second, 40 * time.Second} {
			if got := s.exit(75, s.pods[0].Key.Name).requeueAfter; got != want {
				t.Fatalf("delay = %s, want %s", got, want)
			}
			time.Sleep(want)
			s.sync()
		}
		s.want("p3=0", "", "")
		s.exit(1, "p3")
		s.want("", batchv1.JobFailed, batchv1.JobReasonFailedIndexes)
	})
}

// The next Pod of an index starts after the old one has exited, unless podReplacementPolicy allows
// overlap.
func TestPodReplacementPolicy(t *testing.T) {
	for policy, want := range map[batchv1.PodReplacementPolicy]string{batchv1.Failed: "p1=0 stops", batchv1.TerminatingOrFailed: "p1=0 stops, p2=0"} {
		inBubble(t, func(t *testing.T) {
			s := newFixture(t, indexed(1, 1), func(s *batchv1.JobSpec) { s.PodReplacementPolicy = &policy })
			s.sync()
			s.pods[0].Pod.Deleting = true // deleted by a user
			s.sync()
			s.want(want, "", "")
			s.pods = slices.DeleteFunc(s.pods, func(w *worker) bool { return w.Deleting })
			s.sync()
			s.want("p2=0", "", "")
			if s.job.Status.Failed != 0 {
				t.Errorf("failed = %d, want 0 for a deleted Pod", s.job.Status.Failed)
			}
		})
	}
}

func TestJobFailsAtDeadline(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newFixture(t, func(s *batchv1.JobSpec) { s.ActiveDeadlineSeconds = new(int64(60)) })
		s.sync()
		time.Sleep(61 * time.Second)
		s.sync()
		s.want("p1 stops", "", "")
		s.pods = nil
		s.sync()
		s.want("", batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded)
	})
}

// A Pod that the cluster terminated counts as neither a failure nor a success. Exit code 0 does not
// prove success, because many programs exit with 0 when signaled.
func TestOutcomeOf(t *testing.T) {
	pod := func(phase corev1.PodPhase, exit int32, reason string, change ...func(*corev1.Pod)) *corev1.Pod {
		p := &corev1.Pod{Status: corev1.PodStatus{Phase: phase, ContainerStatuses: []corev1.ContainerStatus{{
			Name: "main", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: exit, Reason: reason}},
		}}}}
		for _, c := range change {
			c(p)
		}
		return p
	}
	deleted := func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: time.Now()} }
	shutDown := func(p *corev1.Pod) { core.SetEviction(p, corev1.PodCondition{Reason: core.ReasonShutdown}) }
	drained := func(p *corev1.Pod) { core.SetEviction(p, corev1.PodCondition{Reason: core.ReasonDrain}) }
	for name, tt := range map[string]struct {
		pod           *corev1.Pod
		finishedFirst bool
		want          string
	}{
		"completed":                    {pod: pod(corev1.PodSucceeded, 0, "Completed"), want: "succeeded"},
		"the Pod failed":               {pod: pod(corev1.PodFailed, 1, "Error"), want: "failed"},
		"out of memory":                {pod: pod(corev1.PodFailed, 137, "OOMKilled"), want: "failed"},
		"node went down":               {pod: pod(corev1.PodFailed, 137, "Unknown"), want: "neither"},
		"deleted":                      {pod: pod(corev1.PodFailed, 143, "Error", deleted), want: "neither"},
		"exited with 0 after deletion": {pod: pod(corev1.PodSucceeded, 0, "Completed", deleted), want: "neither"},
		"deleted after finishing":      {pod: pod(corev1.PodSucceeded, 0, "Completed", deleted), finishedFirst: true, want: "succeeded"},
		"node shutdown":                {pod: pod(corev1.PodSucceeded, 0, "Completed", shutDown), want: "neither"},
		"finished before eviction":     {pod: pod(corev1.PodSucceeded, 0, "Completed", drained), want: "succeeded"},
		"evicted for disk usage":       {pod: pod(corev1.PodFailed, 0, "Completed", func(p *corev1.Pod) { p.Status.Reason = "Evicted" }), want: "failed"},
		"node lost":                    {pod: pod(corev1.PodFailed, 1, "Error", func(p *corev1.Pod) { p.Status.Reason = core.ReasonNodeLost }), want: "neither"},
	} {
		got := "neither"
		if e := outcomeOf(tt.pod, tt.finishedFirst); e != nil {
			got = "succeeded"
			if e.failed {
				got = "failed"
			}
		}
		if got != tt.want {
			t.Errorf("%s: outcome = %s, want %s", name, got, tt.want)
		}
	}
}
