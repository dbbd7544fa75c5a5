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

// A scene is a Job on its way: each look plans one step, which is then done.
type scene struct {
	t    *testing.T
	job  *batchv1.Job
	last *plan
	pods []*worker
	made int
}

func newScene(t *testing.T, change ...func(*batchv1.JobSpec)) *scene {
	t.Helper()
	j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "j", Namespace: "default", UID: "u"}}
	j.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: "i"}}}
	for _, c := range change {
		c(&j.Spec)
	}
	batch.DefaultJobSpec(&j.Spec)
	return &scene{t: t, job: j}
}

// look plans and does one step.
func (s *scene) look() *plan {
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
	p.make()
	s.pods = slices.DeleteFunc(s.pods, func(w *worker) bool { return w.Finished() }) // counted, whatever with
	for _, r := range p.stop {
		pod := *r.Pod
		pod.Deleting, pod.Ready = true, false
		r.Pod = &pod
	}
	for _, index := range p.create {
		s.made++
		name := fmt.Sprintf("p%d", s.made)
		s.pods = append(s.pods, &worker{index: index, Pod: &cache.Pod{
			Key: state.Key{Kind: "Pod", Name: name}, Node: "n1", Phase: corev1.PodRunning, CreatedAt: time.Now(), Since: time.Now(), Ready: true,
		}})
	}
	s.job, s.last = p.job, p
	if err := batch.SetRecord(s.job, p.record); err != nil {
		s.t.Fatal(err)
	}
	return p
}

// ends has the Pods of these names end with an exit code, and plans the next step.
func (s *scene) ends(exit int32, names ...string) *plan {
	s.t.Helper()
	for _, name := range names {
		i := slices.IndexFunc(s.pods, func(w *worker) bool { return w.Key.Name == name })
		if i < 0 {
			s.t.Fatalf("there is no %s in %s", name, s.running())
		}
		pod, w := *s.pods[i].Pod, *s.pods[i]
		full := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}}
		full.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: exit, Reason: "Error"}}}}
		if full.Status.Phase = corev1.PodSucceeded; exit != 0 {
			full.Status.Phase = corev1.PodFailed
		}
		pod.Phase, pod.Ready = full.Status.Phase, false
		w.Pod, w.end = &pod, endOf(full, false)
		s.pods[i] = &w
	}
	return s.look()
}

// running names the Pods that are there, each with its index.
func (s *scene) running() string {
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

func (s *scene) want(running string, condition batchv1.JobConditionType, reason string) {
	s.t.Helper()
	if got := s.running(); got != running {
		s.t.Errorf("there are %q, want %q", got, running)
	}
	if c := batch.Ended(s.job); c.Type != condition || c.Reason != reason {
		s.t.Errorf("it has ended as %q (%s: %s), want %q (%s)", c.Type, c.Reason, c.Message, condition, reason)
	}
}

func inBubble(t *testing.T, test func(t *testing.T)) { t.Helper(); synctest.Test(t, test) }

func indexed(completions, parallelism int32) func(*batchv1.JobSpec) {
	return func(s *batchv1.JobSpec) {
		s.CompletionMode, s.Completions, s.Parallelism = new(batchv1.IndexedCompletion), &completions, &parallelism
	}
}

func TestIndexesAreWorkedOffInOrder(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, indexed(4, 2))
		s.look()
		s.want("p1=0, p2=1", "", "")
		s.ends(0, "p2")
		s.want("p1=0, p3=2", "", "")
		s.ends(0, "p1", "p3")
		s.want("p4=3", "", "")
		if got := s.job.Status.CompletedIndexes; got != "0-2" {
			t.Errorf("completed %s", got)
		}
		s.ends(0, "p4")
		s.want("", batchv1.JobComplete, batchv1.JobReasonCompletionsReached)
	})
}

// Each success starts no count anew: with a limit of two the third failure is the last.
func TestFailuresAreCountedOverTheWholeJob(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, func(s *batchv1.JobSpec) { s.Completions, s.BackoffLimit = new(int32(4)), new(int32(2)) })
		s.look()
		for i, exit := range []int32{1, 0, 1, 0, 1} {
			s.ends(exit, fmt.Sprint("p", i+1))
			if exit != 0 && i < 4 {
				s.want("", "", "")
				time.Sleep(s.last.again)
				s.look()
			}
		}
		s.want("", batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded)
		if s.job.Status.Failed != 3 || s.job.Status.Succeeded != 2 {
			t.Errorf("%d failed, %d succeeded", s.job.Status.Failed, s.job.Status.Succeeded)
		}
	})
}

func TestThePauseDoublesUntilAPodSucceeds(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, func(s *batchv1.JobSpec) { s.Completions, s.BackoffLimit = new(int32(2)), new(int32(100)) })
		s.look()
		var got []time.Duration
		for range 9 {
			got = append(got, s.ends(1, s.pods[0].Key.Name).again.Round(time.Second))
			time.Sleep(s.last.again)
			s.look()
		}
		if text := fmt.Sprint(got); text != "[10s 20s 40s 1m20s 2m40s 5m20s 10m0s 10m0s 10m0s]" {
			t.Errorf("pauses %s", text)
		}
		s.ends(0, s.pods[0].Key.Name)
		if s.ends(1, s.pods[0].Key.Name); s.last.again != 10*time.Second {
			t.Errorf("after a success the pause is %s", s.last.again)
		}
	})
}

func TestEachIndexHasItsOwnLimit(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, indexed(3, 3), func(s *batchv1.JobSpec) { s.BackoffLimitPerIndex = new(int32(1)) })
		s.look()
		s.ends(1, "p2")
		s.want("p1=0, p3=2", "", "")
		time.Sleep(firstPause)
		s.look()
		s.want("p1=0, p3=2, p4=1", "", "")
		s.ends(1, "p4")
		s.want("p1=0, p3=2", "", "")
		if f := s.job.Status.FailedIndexes; f == nil || *f != "1" {
			t.Errorf("failed indexes %v, want 1", f)
		}
		s.ends(0, "p1", "p3")
		s.want("", batchv1.JobFailed, batchv1.JobReasonFailedIndexes)
	})
}

func TestTooManyFailedIndexesEndTheJob(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, indexed(5, 5), func(s *batchv1.JobSpec) { s.BackoffLimitPerIndex, s.MaxFailedIndexes = new(int32(0)), new(int32(1)) })
		s.look()
		s.ends(1, "p1")
		s.ends(1, "p2")
		s.want("p3=2 stops, p4=3 stops, p5=4 stops", "", "")
		s.pods = nil // their nodes say that they are gone
		s.look()
		s.want("", batchv1.JobFailed, batchv1.JobReasonMaxFailedIndexesExceeded)
	})
}

func TestPoliciesDecideOnFailuresAndSuccess(t *testing.T) {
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
		s := newScene(t, indexed(3, 3), policy)
		s.look()
		s.ends(7, "p1")
		s.want("p2=1, p3=2", "", "")
		time.Sleep(firstPause)
		s.look()
		s.want("p2=1, p3=2, p4=0", "", "")
		if s.job.Status.Failed != 0 {
			t.Errorf("%d failed, though that is ignored", s.job.Status.Failed)
		}
		s.ends(3, "p2")
		if f := s.job.Status.FailedIndexes; *f != "1" {
			t.Errorf("failed indexes %s, want 1 at once", *f)
		}
		s.ends(42, "p3")
		s.pods = nil
		s.look()
		s.want("", batchv1.JobFailed, batchv1.JobReasonPodFailurePolicy)
		if c := batch.Ended(s.job); c.Message != "Container main for pod default/p3 failed with exit code 42 matching FailJob rule at index 1" {
			t.Errorf("it says %q", c.Message)
		}
	})
	inBubble(t, func(t *testing.T) {
		s := newScene(t, indexed(4, 4), func(s *batchv1.JobSpec) {
			s.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededIndexes: new("0"), SucceededCount: new(int32(1))}}}
		})
		s.look()
		s.ends(0, "p2")
		s.want("p1=0, p3=2, p4=3", "", "")
		s.ends(0, "p1")
		s.pods = nil
		s.look()
		s.want("", batchv1.JobComplete, batchv1.JobReasonSuccessPolicy)
	})
}

// A record without the number of ignored failures is that of an earlier release.
func TestIgnoredFailuresLengthenThePauseOfAnEarlierRecord(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, indexed(1, 1), func(s *batchv1.JobSpec) {
			s.BackoffLimitPerIndex = new(int32(1))
			s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
				Action:      batchv1.PodFailurePolicyActionIgnore,
				OnExitCodes: &batchv1.PodFailurePolicyOnExitCodesRequirement{Operator: batchv1.PodFailurePolicyOnExitCodesOpIn, Values: []int32{75}},
			}}}
		})
		s.job.Annotations = map[string]string{batch.AnnotationRecord: `{"run":{"n":1,"last":"1999-01-01T00:00:00Z"},"indexes":{"0":{"n":1,"last":"1999-01-01T00:00:00Z"}}}`}
		s.look()
		for _, want := range []time.Duration{20 * time.Second, 40 * time.Second} {
			if got := s.ends(75, s.pods[0].Key.Name).again; got != want {
				t.Fatalf("the pause is %s, want %s", got, want)
			}
			time.Sleep(want)
			s.look()
		}
		s.want("p3=0", "", "")
		s.ends(1, "p3")
		s.want("", batchv1.JobFailed, batchv1.JobReasonFailedIndexes)
	})
}

// The next worker of an index begins when the old one is gone, unless somebody asks for both.
func TestTheNextWorkerWaitsForTheOldOne(t *testing.T) {
	for policy, want := range map[batchv1.PodReplacementPolicy]string{batchv1.Failed: "p1=0 stops", batchv1.TerminatingOrFailed: "p1=0 stops, p2=0"} {
		inBubble(t, func(t *testing.T) {
			s := newScene(t, indexed(1, 1), func(s *batchv1.JobSpec) { s.PodReplacementPolicy = &policy })
			s.look()
			s.pods[0].Pod.Deleting = true // by a person
			s.look()
			s.want(want, "", "")
			s.pods = slices.DeleteFunc(s.pods, func(w *worker) bool { return w.Deleting })
			s.look()
			s.want("p2=0", "", "")
			if s.job.Status.Failed != 0 {
				t.Errorf("%d failed: nobody's program did", s.job.Status.Failed)
			}
		})
	}
}

func TestAJobEndsAtItsDeadline(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newScene(t, func(s *batchv1.JobSpec) { s.ActiveDeadlineSeconds = new(int64(60)) })
		s.look()
		time.Sleep(61 * time.Second)
		s.look()
		s.want("p1 stops", "", "")
		s.pods = nil
		s.look()
		s.want("", batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded)
	})
}

// What the cluster has ended is no failure of the program, nor a success: many exit with 0 when they
// are told to end.
func TestWhoEndedAPodDecidesWhetherItCounts(t *testing.T) {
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
		pod    *corev1.Pod
		before bool
		want   string
	}{
		"it has done its work":              {pod: pod(corev1.PodSucceeded, 0, "Completed"), want: "succeeded"},
		"it has failed":                     {pod: pod(corev1.PodFailed, 1, "Error"), want: "failed"},
		"it took too much memory":           {pod: pod(corev1.PodFailed, 137, "OOMKilled"), want: "failed"},
		"its machine went down":             {pod: pod(corev1.PodFailed, 137, "Unknown"), want: "neither"},
		"it was deleted":                    {pod: pod(corev1.PodFailed, 143, "Error", deleted), want: "neither"},
		"it ended well when it was deleted": {pod: pod(corev1.PodSucceeded, 0, "Completed", deleted), want: "neither"},
		"it was deleted after its end":      {pod: pod(corev1.PodSucceeded, 0, "Completed", deleted), before: true, want: "succeeded"},
		"its machine told it to end":        {pod: pod(corev1.PodSucceeded, 0, "Completed", shutDown), want: "neither"},
		"it ended before it was to move":    {pod: pod(corev1.PodSucceeded, 0, "Completed", drained), want: "succeeded"},
		"it took too much of the disk":      {pod: pod(corev1.PodFailed, 0, "Completed", func(p *corev1.Pod) { p.Status.Reason = "Evicted" }), want: "failed"},
		"its node was lost":                 {pod: pod(corev1.PodFailed, 1, "Error", func(p *corev1.Pod) { p.Status.Reason = core.ReasonNodeLost }), want: "neither"},
	} {
		got := "neither"
		if e := endOf(tt.pod, tt.before); e != nil {
			if got = "succeeded"; e.failed {
				got = "failed"
			}
		}
		if got != tt.want {
			t.Errorf("%s: it has %s, want %s", name, got, tt.want)
		}
	}
}
