package batch

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// AnnotationCronRecord holds the leader's record of a CronJob's runs. See [CronRecord].
	AnnotationCronRecord = "skein.dev/cronjob-record"
	// AnnotationScheduledAt holds the scheduled time on a CronJob's Jobs and their Pods.
	AnnotationScheduledAt = batchv1.CronJobScheduledTimestampAnnotation
	// AnnotationExtraRun replaces AnnotationScheduledAt on Jobs that have no scheduled time. After
	// the clock is set back, it passes scheduled times that were already processed. Extra runs keep
	// the CronJob running at its usual rate during that period.
	AnnotationExtraRun = "skein.dev/extra-run"
	// AnnotationInstantiate marks a Job that a user created from a CronJob, and its Pods.
	AnnotationInstantiate = "cronjob.kubernetes.io/instantiate"
	// AnnotationCronJob names the CronJob of a user-created Job until the leader sets the owner
	// reference.
	AnnotationCronJob = "skein.dev/cronjob"
)

// A CronRecord tracks the outcome of a CronJob's scheduled times.
type CronRecord struct {
	// Schedule is the schedule and time zone that Done refers to. A changed schedule takes effect
	// from the moment of the change.
	Schedule string `json:"schedule"`
	// Done is the time up to which scheduled times have been processed.
	Done time.Time `json:"done"`
	// Reached is the value that Done had before the leader's clock went back. It is cleared when
	// the clock catches up.
	Reached time.Time `json:"reached,omitzero"`
	// SetBack is the time that the clock went back to.
	SetBack time.Time `json:"setBack,omitzero"`
	// Turns are the spans of processed times, newest first. There is more than one span only after
	// a clock jump or a pause.
	Turns []Span `json:"turns,omitempty"`
	// Suspended means that no run has started since Done because the CronJob is suspended.
	Suspended bool `json:"suspended,omitempty"`
	// Waits is a scheduled time whose run was blocked by another run and may still start.
	Waits time.Time `json:"waits,omitzero"`
	// Next lists the upcoming times as of when the record was written.
	Next []time.Time `json:"next,omitempty"`
	Runs []CronRun   `json:"runs,omitempty"` // newest first
}

// A Span covers all scheduled times from From to To, inclusive.
type Span struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// A CronRun is one run of a CronJob, or a series of missed runs.
type CronRun struct {
	At  time.Time `json:"at"`            // scheduled time
	Job string    `json:"job,omitempty"` // empty if the run was missed

	Missed int       `json:"missed,omitempty"` // number of consecutive missed times
	To     time.Time `json:"to,omitzero"`      // last missed time, if there are several
	Why    string    `json:"why,omitempty"`

	ByHand bool          `json:"byHand,omitempty"`
	UID    types.UID     `json:"uid,omitempty"`   // set for manual Jobs, whose names can be reused
	Began  time.Time     `json:"began,omitzero"`  // Job creation time; cleared when it finishes
	State  string        `json:"state,omitempty"` // Complete, Failed or Deleted; empty while running
	Took   time.Duration `json:"took,omitempty"`
	Exit   int32         `json:"exit,omitempty"`
	Output string        `json:"output,omitempty"` // last line of output

	// SpecHash is the hash of the CronJob's Pod spec when the Job was created. It is cleared when
	// the Job finishes. Older builds do not set it.
	SpecHash string `json:"specHash,omitempty"`

	waiting bool // blocked by the previous run; stored as missed, see [CronRecord.Waits]
}

const (
	maxCronRuns   = 10  // runs kept in the record
	maxCronSpans  = 10  // spans kept in Turns
	maxCronOutput = 120 // bytes of output kept per run
)

// CronRecordOf returns a CronJob's record, or an empty record if it has none.
func CronRecordOf(c *batchv1.CronJob) CronRecord {
	if r := kind.JSONAnnotation[CronRecord](c, AnnotationCronRecord); r != nil {
		return *r
	}
	return CronRecord{}
}

// SetCronRecord stores a CronJob's record. It replaces the annotations map rather than modifying
// it.
func SetCronRecord(c *batchv1.CronJob, r CronRecord) {
	r.Runs = r.Runs[:min(len(r.Runs), maxCronRuns)]
	kind.SetJSONAnnotation(c, AnnotationCronRecord, r)
}

// ScheduleText returns a CronJob's schedule and time zone as one string, for detecting changes.
func ScheduleText(c *batchv1.CronJob) string {
	zone := "UTC"
	if c.Spec.TimeZone != nil {
		zone = *c.Spec.TimeZone
	}
	return c.Spec.Schedule + " " + zone
}

// Add records a run.
func (r *CronRecord) Add(run CronRun) {
	r.Runs = slices.Insert(slices.Clone(r.Runs), 0, run)
}

// Miss records count missed times. Consecutive misses with the same reason are merged into one
// entry.
func (r *CronRecord) Miss(first, last time.Time, count int, why string) {
	if count == 0 {
		return
	}
	if len(r.Runs) > 0 && r.Runs[0].Missed > 0 && r.Runs[0].Why == why {
		r.Runs = slices.Clone(r.Runs)
		r.Runs[0].Missed += count
		r.Runs[0].To = last
		return
	}
	run := CronRun{At: first, Missed: count, Why: why}
	if count > 1 {
		run.To = last
	}
	r.Add(run)
}

// Unmiss removes the time at from the missed runs, because its run is starting late. before is the
// preceding scheduled time.
func (r *CronRecord) Unmiss(at, before time.Time) {
	for i := range r.Runs {
		run := &r.Runs[i]
		if run.Missed == 0 || !run.At.Equal(at) && !run.To.Equal(at) {
			continue
		}
		r.Runs = slices.Clone(r.Runs)
		run = &r.Runs[i]
		switch run.Missed {
		case 1:
			r.Runs = slices.Delete(r.Runs, i, i+1)
		case 2:
			run.Missed = 1
			run.To = time.Time{}
		default:
			run.Missed--
			run.To = before
		}
		return
	}
}

// Has reports whether a Job was created for a scheduled time.
func (r *CronRecord) Has(at time.Time) bool {
	return slices.ContainsFunc(r.Runs, func(run CronRun) bool { return run.Job != "" && !run.ByHand && run.At.Equal(at) })
}

// ProcessedSpan reports whether a scheduled time has been processed, and returns the span that
// contains it.
func (r *CronRecord) ProcessedSpan(at time.Time) (span Span, ok bool) {
	for _, s := range r.Turns {
		if !at.Before(s.From) && !at.After(s.To) {
			return s, true
		}
	}
	return Span{at, at}, r.Has(at) // older builds record no spans
}

// MarkProcessed records that a scheduled time has been processed. before is the preceding scheduled
// time.
func (r *CronRecord) MarkProcessed(at, before time.Time) {
	span := Span{at.UTC(), at.UTC()}
	others := slices.Clone(r.Turns)
	if i := slices.IndexFunc(others, func(s Span) bool { return s.To.Equal(before) }); i >= 0 {
		span.From = others[i].From
		others = slices.Delete(others, i, i+1)
	}
	r.Turns = slices.Insert(others[:min(len(others), maxCronSpans-1)], 0, span)
}

// Matches reports whether the run belongs to j, as opposed to another Job with the same name.
func (run *CronRun) Matches(j *batchv1.Job) bool {
	switch {
	case run.Job != j.Name || run.ByHand != (j.Annotations[AnnotationInstantiate] != ""):
		return false
	case run.UID != "":
		return run.UID == j.UID
	}
	return !run.ByHand || run.At.Equal(j.CreationTimestamp.Time) // older builds record no UID
}

// End records the outcome of the run's Job.
func (run *CronRun) End(j *batchv1.Job, output string) {
	took, _ := Duration(j, FinishedAt(j))
	r := RecordOf(j)
	if FinishedCondition(j).Type == batchv1.JobFailed {
		output = cmp.Or(output, r.LastWhy, FinishedCondition(j).Message)
	}
	run.Began = time.Time{}
	run.SpecHash = ""
	run.State = JobState(j)
	run.Took = took
	run.Exit = r.LastExit
	run.Output = kind.ClipTo(kind.OneLine(output), maxCronOutput)
}

// IsCronJobPod reports whether a Pod belongs to a CronJob.
func IsCronJobPod(p *corev1.Pod) bool {
	return p.Annotations[AnnotationScheduledAt] != "" || p.Annotations[AnnotationInstantiate] != "" || p.Annotations[AnnotationExtraRun] != ""
}

// missedText describes the missed runs.
func (run *CronRun) missedText() string {
	if run.Missed == 1 {
		return "a run was missed: " + run.Why
	}
	return fmt.Sprintf("%d runs were missed: %s", run.Missed, run.Why)
}

// MaxMissed is the maximum number of missed times that are counted.
const MaxMissed = 10_000

// Reasons for missed runs. They are stored, and compared when misses are merged.
const (
	WhySuspended = "it was suspended"
	WhyNoLeader  = "no leader was there to start it"
)

// stateDeleted is the state of a run whose Job was deleted before it finished.
const stateDeleted = "Deleted"

// Deleted records that the run's Job was deleted before it finished. why may be empty.
func (run *CronRun) Deleted(why string) {
	run.State = stateDeleted
	run.Began = time.Time{}
	run.Output = why
}
