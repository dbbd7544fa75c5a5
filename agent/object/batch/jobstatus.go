package batch

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// JobCondition returns the Job's condition of type t, or the zero value.
func JobCondition(j *batchv1.Job, t batchv1.JobConditionType) batchv1.JobCondition {
	for i := range j.Status.Conditions {
		if j.Status.Conditions[i].Type == t {
			return j.Status.Conditions[i]
		}
	}
	return batchv1.JobCondition{}
}

func hasCondition(j *batchv1.Job, t batchv1.JobConditionType) bool {
	return JobCondition(j, t).Status == corev1.ConditionTrue
}

// FinishedCondition returns a Job's Complete or Failed condition, or the zero value if the Job has
// not finished.
func FinishedCondition(j *batchv1.Job) batchv1.JobCondition {
	for _, t := range []batchv1.JobConditionType{batchv1.JobComplete, batchv1.JobFailed} {
		if c := JobCondition(j, t); c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return batchv1.JobCondition{}
}

// FinishedAt returns when a Job finished, or the zero time.
func FinishedAt(j *batchv1.Job) time.Time {
	if j.Status.CompletionTime != nil {
		return j.Status.CompletionTime.Time
	}
	return FinishedCondition(j).LastTransitionTime.Time
}

// JobState returns the state of a Job in one word, as kubectl does.
func JobState(j *batchv1.Job) string {
	switch {
	case hasCondition(j, batchv1.JobComplete):
		return "Complete"
	case hasCondition(j, batchv1.JobFailed):
		return "Failed"
	case j.DeletionTimestamp != nil:
		return "Terminating"
	case hasCondition(j, batchv1.JobSuspended):
		return "Suspended"
	case hasCondition(j, batchv1.JobFailureTarget):
		return "FailureTarget"
	case hasCondition(j, batchv1.JobSuccessCriteriaMet):
		return "SuccessCriteriaMet"
	}
	return "Running"
}

// IsIndexed reports whether a Job uses the Indexed completion mode.
func IsIndexed(s *batchv1.JobSpec) bool {
	return s.CompletionMode != nil && *s.CompletionMode == batchv1.IndexedCompletion
}

// Overlaps reports whether a replacement Pod may start while its predecessor is still terminating.
func Overlaps(s *batchv1.JobSpec) bool {
	return s.PodReplacementPolicy != nil && *s.PodReplacementPolicy == batchv1.TerminatingOrFailed
}

// JobStuck is the condition of a Job with a Pod that cannot run. Its reason is copied from the Pod.
const JobStuck batchv1.JobConditionType = "skein.dev/Stuck"

// ReasonExpired is the reason of the Event for a Job that was deleted because its TTL expired.
const ReasonExpired = "TTLExpired"

// AnnotationRecord holds the parts of a Job's failure history for which the Job's status has no
// fields.
const AnnotationRecord = "skein.dev/job-record"

// A Record is the content of AnnotationRecord.
type Record struct {
	Run        Failures         `json:"run,omitzero"`         // failures since the last success; determines the backoff
	Indexes    map[int]Failures `json:"indexes,omitempty"`    // failures per unfinished index, if counted per index
	Moved      int              `json:"moved,omitempty"`      // Pods stopped by the cluster, which are not failures
	LastMoved  string           `json:"lastMoved,omitempty"`  // why the cluster last stopped a Pod
	LastPod    string           `json:"lastPod,omitempty"`    // last Pod that exited on its own
	LastExit   int32            `json:"lastExit,omitempty"`   // exit code of LastPod
	LastFailed string           `json:"lastFailed,omitempty"` // last Pod that failed
	LastWhy    string           `json:"lastWhy,omitempty"`    // why LastFailed failed
}

// Failures counts consecutive failures.
type Failures struct {
	N       int         `json:"n"`                 // failures that count toward a limit
	Ignored int         `json:"ignored,omitempty"` // failures ignored by podFailurePolicy; they only extend the backoff
	Last    metav1.Time `json:"last"`              // time of the last failure, by the recording leader's clock
}

// RecordOf returns a Job's record, or an empty record if it cannot be parsed.
func RecordOf(j *batchv1.Job) (r Record) {
	if text := j.Annotations[AnnotationRecord]; text != "" && json.Unmarshal([]byte(text), &r) != nil {
		return Record{}
	}
	return r
}

// SetRecord stores a Job's record. It replaces the annotations map rather than modifying it.
func SetRecord(j *batchv1.Job, r Record) error {
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode record of job %s: %w", j.Name, err)
	}
	annotations := maps.Clone(j.Annotations)
	delete(annotations, AnnotationRecord)
	if string(text) != "{}" {
		if annotations == nil {
			annotations = map[string]string{}
		}
		annotations[AnnotationRecord] = string(text)
	}
	j.Annotations = annotations
	return nil
}

// movedText describes how often the cluster stopped a Job's Pods, or returns "" if it never did.
func movedText(r Record) string {
	switch r.Moved {
	case 0:
		return ""
	case 1:
		return "moved once"
	case 2:
		return "moved twice"
	}
	return fmt.Sprintf("moved %d times", r.Moved)
}

// restoreJobStatus keeps a finished Job finished when a snapshot is restored, so that it does not
// run again. An unfinished Job keeps its success and failure counts, and its Pods are recreated.
func restoreJobStatus(next, saved *batchv1.Job) {
	next.Status = saved.Status
	if FinishedCondition(saved).Type == "" {
		next.Status.Active = 0
		next.Status.Ready = nil
		next.Status.Terminating = nil
	}
	if r := saved.Annotations[AnnotationRecord]; r != "" {
		if next.Annotations == nil {
			next.Annotations = map[string]string{}
		}
		next.Annotations[AnnotationRecord] = r
	}
}

// JobText returns a one-line summary of a Job's progress or failure.
func JobText(j *batchv1.Job) string {
	if c := JobCondition(j, batchv1.JobFailed); c.Status == corev1.ConditionTrue {
		return "failed: " + kind.OneLine(c.Message)
	}
	return progressText(j)
}

// progressText summarizes how many Pods succeeded, failed and moved.
func progressText(j *batchv1.Job) string {
	text := fmt.Sprintf("%d of %d complete", j.Status.Succeeded, kind.Deref(j.Spec.Completions))
	if hasCondition(j, batchv1.JobSuspended) {
		text += ", suspended"
	}
	if n := j.Status.Failed; n > 0 {
		text += fmt.Sprintf(", %s failed", kind.Count(int(n), "Pod"))
	}
	if moved := movedText(RecordOf(j)); moved != "" {
		text += ", " + moved
	}
	return text
}
