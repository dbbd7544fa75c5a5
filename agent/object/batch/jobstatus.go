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

// JobCondition returns the condition of a type, empty if the Job does not have it.
func JobCondition(j *batchv1.Job, t batchv1.JobConditionType) batchv1.JobCondition {
	for i := range j.Status.Conditions {
		if j.Status.Conditions[i].Type == t {
			return j.Status.Conditions[i]
		}
	}
	return batchv1.JobCondition{}
}

func has(j *batchv1.Job, t batchv1.JobConditionType) bool {
	return JobCondition(j, t).Status == corev1.ConditionTrue
}

// Ended returns the condition by which a Job has ended for good: Complete or Failed. It is
// empty of one that has not.
func Ended(j *batchv1.Job) batchv1.JobCondition {
	for _, t := range []batchv1.JobConditionType{batchv1.JobComplete, batchv1.JobFailed} {
		if c := JobCondition(j, t); c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return batchv1.JobCondition{}
}

// EndedAt is when a Job ended, zero if it has not.
func EndedAt(j *batchv1.Job) time.Time {
	if j.Status.CompletionTime != nil {
		return j.Status.CompletionTime.Time
	}
	return Ended(j).LastTransitionTime.Time
}

// JobState returns the state of a Job in one word, as kubectl does.
func JobState(j *batchv1.Job) string {
	switch {
	case has(j, batchv1.JobComplete):
		return "Complete"
	case has(j, batchv1.JobFailed):
		return "Failed"
	case j.DeletionTimestamp != nil:
		return "Terminating"
	case has(j, batchv1.JobSuspended):
		return "Suspended"
	case has(j, batchv1.JobFailureTarget):
		return "FailureTarget"
	case has(j, batchv1.JobSuccessCriteriaMet):
		return "SuccessCriteriaMet"
	}
	return "Running"
}

// IsIndexed tells whether each Pod of a Job has an index.
func IsIndexed(s *batchv1.JobSpec) bool {
	return s.CompletionMode != nil && *s.CompletionMode == batchv1.IndexedCompletion
}

// Overlaps tells whether a Pod of a Job may start while the one before it still ends.
func Overlaps(s *batchv1.JobSpec) bool {
	return s.PodReplacementPolicy != nil && *s.PodReplacementPolicy == batchv1.TerminatingOrFailed
}

// JobStuck is the condition of a Job of which a Pod cannot run. Its reason is that of the Pod.
const JobStuck batchv1.JobConditionType = "skein.dev/Stuck"

// ReasonExpired is the reason of the Event that tells of a Job that was removed by its time to live.
const ReasonExpired = "TTLExpired"

// AnnotationRecord is what the cluster remembers of the failures of a Job beside its status.
const AnnotationRecord = "skein.dev/job-record"

// A Record is what AnnotationRecord says.
type Record struct {
	Run        Failures         `json:"run,omitzero"`         // since a Pod last succeeded, by which the back-off grows
	Indexes    map[int]Failures `json:"indexes,omitempty"`    // of each index that has neither succeeded nor failed for good, if they are counted
	Moved      int              `json:"moved,omitempty"`      // Pods that the cluster ended, which count as no failures
	LastMoved  string           `json:"lastMoved,omitempty"`  // why it ended the last of them
	LastPod    string           `json:"lastPod,omitempty"`    // the last Pod that ended by itself
	LastExit   int32            `json:"lastExit,omitempty"`   // its exit code
	LastFailed string           `json:"lastFailed,omitempty"` // the last Pod that failed
	LastWhy    string           `json:"lastWhy,omitempty"`    // why it did
}

// Failures are some in a row.
type Failures struct {
	N       int         `json:"n"`                 // that count towards a limit
	Ignored int         `json:"ignored,omitempty"` // by podFailurePolicy: they only lengthen the back-off
	Last    metav1.Time `json:"last"`              // by the clock of the leader that counted it
}

// RecordOf reads the record of a Job. One that cannot be read is empty.
func RecordOf(j *batchv1.Job) (r Record) {
	if text := j.Annotations[AnnotationRecord]; text != "" && json.Unmarshal([]byte(text), &r) != nil {
		return Record{}
	}
	return r
}

// SetRecord writes the record of a Job, whose annotations are not changed but replaced.
func SetRecord(j *batchv1.Job, r Record) error {
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("record of job %s: %w", j.Name, err)
	}
	notes := maps.Clone(j.Annotations)
	if delete(notes, AnnotationRecord); string(text) != "{}" {
		if notes == nil {
			notes = map[string]string{}
		}
		notes[AnnotationRecord] = string(text)
	}
	j.Annotations = notes
	return nil
}

// movedText says how often the Pods of a Job were ended by the cluster, "" if never.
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

// restoreJobStatus has a Job that has ended stay so when a snapshot is restored: it does not run
// again. Of any other, what has succeeded and failed is kept, and its Pods are made anew.
func restoreJobStatus(next, saved *batchv1.Job) {
	next.Status = saved.Status
	if Ended(saved).Type == "" {
		next.Status.Active, next.Status.Ready, next.Status.Terminating = 0, nil, nil
	}
	if r := saved.Annotations[AnnotationRecord]; r != "" {
		if next.Annotations == nil {
			next.Annotations = map[string]string{}
		}
		next.Annotations[AnnotationRecord] = r
	}
}

// JobText says in one line how far a Job is, or why it failed.
func JobText(j *batchv1.Job) string {
	if c := JobCondition(j, batchv1.JobFailed); c.Status == corev1.ConditionTrue {
		return "failed: " + kind.OneLine(c.Message)
	}
	return progressText(j)
}

// progressText says how many Pods have succeeded, failed and moved.
func progressText(j *batchv1.Job) string {
	text := fmt.Sprintf("%d of %d complete", j.Status.Succeeded, kind.Deref(j.Spec.Completions))
	if has(j, batchv1.JobSuspended) {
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
