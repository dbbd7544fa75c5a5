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
	// AnnotationCronRecord is what the leader remembers of a CronJob, see [CronRecord].
	AnnotationCronRecord = "skein.dev/cronjob-record"
	// AnnotationScheduledAt is on the Jobs of a CronJob and on their Pods: the time they are for.
	AnnotationScheduledAt = batchv1.CronJobScheduledTimestampAnnotation
	// AnnotationExtraRun is in its place on those that are for no time: they keep the pace of a
	// schedule while a clock that was set back passes times that have had their turn.
	AnnotationExtraRun = "skein.dev/extra-run"
	// AnnotationInstantiate is on a Job that a person made from a CronJob, and on its Pods.
	AnnotationInstantiate = "cronjob.kubernetes.io/instantiate"
	// AnnotationCronJob names on such a Job the CronJob, until the leader has it belong to that.
	AnnotationCronJob = "skein.dev/cronjob"
)

// A CronRecord is what became of the times of a CronJob.
type CronRecord struct {
	// Schedule and zone that Done speaks of: a changed schedule counts from the moment of the change.
	Schedule string `json:"schedule"`
	// Done is until when times have had their turn.
	Done time.Time `json:"done"`
	// Reached is what Done was before the clock of the leader went back, until it is there again.
	Reached time.Time `json:"reached,omitzero"`
	// SetBack is what that clock said then.
	SetBack time.Time `json:"setBack,omitzero"`
	// Turns are the times that have had their turn, the newest first. It takes a jump of the clock or
	// a pause for there to be more than one span.
	Turns []Span `json:"turns,omitempty"`
	// Suspended says that since then none was started, as the CronJob is suspended.
	Suspended bool `json:"suspended,omitempty"`
	// Waits is a time that had its turn while another run was in its way. It may start later.
	Waits time.Time `json:"waits,omitzero"`
	// Next are the times to come, as of when this was written.
	Next []time.Time `json:"next,omitempty"`
	Runs []CronRun   `json:"runs,omitempty"` // the newest first
}

// A Span is all times of a schedule from one to another.
type Span struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// A CronRun is a run of a CronJob, or some that did not take place.
type CronRun struct {
	At  time.Time `json:"at"`            // for which it was made
	Job string    `json:"job,omitempty"` // without one it was missed

	Missed int       `json:"missed,omitempty"` // how many times in a row
	To     time.Time `json:"to,omitzero"`      // the last of several
	Why    string    `json:"why,omitempty"`

	ByHand bool          `json:"byHand,omitempty"`
	UID    types.UID     `json:"uid,omitempty"`   // of a Job that was made by hand, whose name may be used again
	Began  time.Time     `json:"began,omitzero"`  // when its Job was made, until that has ended
	State  string        `json:"state,omitempty"` // Complete, Failed or Deleted; empty while it runs
	Took   time.Duration `json:"took,omitempty"`
	Exit   int32         `json:"exit,omitempty"`
	Output string        `json:"output,omitempty"` // the last line that it wrote

	// SpecHash names the Pod spec that the CronJob had when it made the Job, until that has ended.
	// Older builds keep none.
	SpecHash string `json:"specHash,omitempty"`

	waits bool // for the run before it; it is stored as missed, see [CronRecord.Waits]
}

const (
	maxCronRuns   = 10  // that are remembered
	maxCronSpans  = 10  // of times that have had their turn
	maxCronOutput = 120 // bytes of what one wrote
)

// CronRecordOf reads the record of a CronJob. Without one it is empty.
func CronRecordOf(c *batchv1.CronJob) CronRecord {
	if r := kind.Noted[CronRecord](c, AnnotationCronRecord); r != nil {
		return *r
	}
	return CronRecord{}
}

// SetCronRecord writes the record of a CronJob, whose annotations are not changed but replaced.
func SetCronRecord(c *batchv1.CronJob, r CronRecord) {
	r.Runs = r.Runs[:min(len(r.Runs), maxCronRuns)]
	kind.Note(c, AnnotationCronRecord, r)
}

// ScheduleText is the schedule of a CronJob with its zone, by which a change is seen.
func ScheduleText(c *batchv1.CronJob) string {
	zone := "UTC"
	if c.Spec.TimeZone != nil {
		zone = *c.Spec.TimeZone
	}
	return c.Spec.Schedule + " " + zone
}

// Add notes a run.
func (r *CronRecord) Add(run CronRun) {
	r.Runs = slices.Insert(slices.Clone(r.Runs), 0, run)
}

// Miss notes that some times had no run. Those that follow each other for one reason are one row.
func (r *CronRecord) Miss(first, last time.Time, count int, why string) {
	if count == 0 {
		return
	}
	if len(r.Runs) > 0 && r.Runs[0].Missed > 0 && r.Runs[0].Why == why {
		r.Runs = slices.Clone(r.Runs)
		r.Runs[0].Missed, r.Runs[0].To = r.Runs[0].Missed+count, last
		return
	}
	run := CronRun{At: first, Missed: count, Why: why}
	if count > 1 {
		run.To = last
	}
	r.Add(run)
}

// Unmiss takes back that a time was missed: it starts now. before is the one before it.
func (r *CronRecord) Unmiss(at, before time.Time) {
	for i := range r.Runs {
		run := &r.Runs[i]
		if run.Missed == 0 || !run.At.Equal(at) && !run.To.Equal(at) {
			continue
		}
		r.Runs = slices.Clone(r.Runs)
		switch run = &r.Runs[i]; run.Missed {
		case 1:
			r.Runs = slices.Delete(r.Runs, i, i+1)
		case 2:
			run.Missed, run.To = 1, time.Time{}
		default:
			run.Missed, run.To = run.Missed-1, before
		}
		return
	}
}

// Has tells whether a time had its run.
func (r *CronRecord) Has(at time.Time) bool {
	return slices.ContainsFunc(r.Runs, func(run CronRun) bool { return run.Job != "" && !run.ByHand && run.At.Equal(at) })
}

// TurnOf returns the span in which a time has had its turn.
func (r *CronRecord) TurnOf(at time.Time) (in Span, had bool) {
	for _, s := range r.Turns {
		if !at.Before(s.From) && !at.After(s.To) {
			return s, true
		}
	}
	return Span{at, at}, r.Has(at) // older builds keep no spans
}

// NoteTurn notes that a time has its turn. before is the one before it.
func (r *CronRecord) NoteTurn(at, before time.Time) {
	span, others := Span{at.UTC(), at.UTC()}, slices.Clone(r.Turns)
	if i := slices.IndexFunc(others, func(s Span) bool { return s.To.Equal(before) }); i >= 0 {
		span.From = others[i].From
		others = slices.Delete(others, i, i+1)
	}
	r.Turns = slices.Insert(others[:min(len(others), maxCronSpans-1)], 0, span)
}

// IsOf tells whether a run is that of a Job, and not of another that had its name.
func (run *CronRun) IsOf(j *batchv1.Job) bool {
	switch {
	case run.Job != j.Name || run.ByHand != (j.Annotations[AnnotationInstantiate] != ""):
		return false
	case run.UID != "":
		return run.UID == j.UID
	}
	return !run.ByHand || run.At.Equal(j.CreationTimestamp.Time) // older builds keep no uid
}

// End notes how the run of a Job ended.
func (run *CronRun) End(j *batchv1.Job, output string) {
	took, _ := Duration(j, EndedAt(j))
	r := RecordOf(j)
	if Ended(j).Type == batchv1.JobFailed {
		output = cmp.Or(output, r.LastWhy, Ended(j).Message)
	}
	run.Began, run.SpecHash = time.Time{}, ""
	run.State, run.Took, run.Exit, run.Output = JobState(j), took, r.LastExit, kind.ClipTo(kind.OneLine(output), maxCronOutput)
}

// OfCronJob tells whether a Pod is one of a CronJob.
func OfCronJob(p *corev1.Pod) bool {
	return p.Annotations[AnnotationScheduledAt] != "" || p.Annotations[AnnotationInstantiate] != "" || p.Annotations[AnnotationExtraRun] != ""
}

// missedText says in a sentence that times had no run.
func (run *CronRun) missedText() string {
	if run.Missed == 1 {
		return "a run was missed: " + run.Why
	}
	return fmt.Sprintf("%d runs were missed: %s", run.Missed, run.Why)
}

// MostMissed bounds how many times are counted that had no run.
const MostMissed = 10_000

// Why times had no run.
const (
	WhySuspended = "it was suspended"
	WhyNoLeader  = "no leader was there to start it"
)

// stateDeleted is the state of a run whose Job was deleted before it ended.
const stateDeleted = "Deleted"

// Deleted notes that the Job of a run is gone without having ended. why may be empty.
func (run *CronRun) Deleted(why string) {
	run.State, run.Began, run.Output = stateDeleted, time.Time{}, why
}
