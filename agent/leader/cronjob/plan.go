package cronjob

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schedule"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// clockSkew is the tolerated difference between two leaders' clocks. If the clock goes back by
	// at most this much, the leader waits until its clock passes the scheduled times that have
	// already been handled. A larger step back means that the clock was wrong before.
	clockSkew = 10 * time.Minute
	// minReportedSkew is the smallest backward clock step that is reported.
	minReportedSkew = 5 * time.Second
	// When the clock is set back, some scheduled times occur again. These constants limit how many
	// consecutive repeated times are skipped: maxSkippedElapsed for schedules based on elapsed
	// time, and maxSkippedFixed for those with a fixed hour and minute.
	maxSkippedElapsed, maxSkippedFixed = 3, 10
)

// A plan is the next step of one CronJob. It is committed as a single transaction, which fails if
// the CronJob or any Job that the plan writes has changed.
type plan struct {
	cron      *batchv1.CronJob
	version   uint64
	jobs      []*run
	now       time.Time
	leaderAge time.Duration // how long this node has been the leader
	uid       func() string
	env       environment
	others    []*logv1.Op // other CronJobs' operations in the same transaction
	// admit returns the Job to create, or nil if webhooks have not admitted it. It may be nil.
	admit   func(*batchv1.Job) *batchv1.Job
	refusal string    // why webhooks refused the previous plan's Job, or ""
	onHold  bool      // the due run is left for a later plan
	opened  time.Time // when its project last opened after a trial; may be zero

	schedule *schedule.Schedule
	record   batch.CronRecord
	about    controller.Subject
	extra    bool // the due run is an extra run; see handleRepeat

	ops    []*logv1.Op
	events []controller.Event
	due    time.Time // wall time of the next sync; zero to wait for a change
}

// A run is a Job of the CronJob.
type run struct {
	job      *batchv1.Job
	version  uint64
	finished bool
	manual   bool
	adopted  bool // adopted by the CronJob in this step
	deleted  bool // deleted in this step
}

func (p *plan) eventf(kind, reason, text string, args ...any) {
	p.events = append(p.events, controller.NewEvent(p.about, kind, reason, fmt.Sprintf(text, args...)))
}

// decide plans the step.
func (p *plan) decide() (err error) {
	p.about = controller.AboutObject(p.cron)
	p.record = batch.CronRecordOf(p.cron)
	before := kind.EncodeAnnotation(p.record)
	oldStatus := p.cron.Status.DeepCopy()
	if err := p.adopt(); err != nil {
		return err
	}
	p.recordResults()
	p.trim() // first, to free up quota
	if p.schedule, err = batch.ScheduleOf(p.cron); err != nil {
		p.eventf(corev1.EventTypeWarning, "UnparseableSchedule", "%v", err) // a newer build wrote the schedule
	} else if err := p.start(); err != nil {
		return err
	}
	p.updateActive()
	if kind.EncodeAnnotation(p.record) == before && sameStatus(oldStatus, &p.cron.Status) {
		return nil
	}
	batch.SetCronRecord(p.cron, p.record)
	op, err := object.Put(p.cron, p.version)
	p.ops = append(p.ops, op)
	return err
}

func sameStatus(a, b *batchv1.CronJobStatus) bool {
	return kind.EncodeAnnotation(a) == kind.EncodeAnnotation(b)
}

// adopt makes the CronJob the owner of the Jobs that users created from it.
func (p *plan) adopt() error {
	for _, r := range p.jobs {
		if len(r.job.OwnerReferences) > 0 {
			continue
		}
		r.job.OwnerReferences = append(r.job.OwnerReferences, object.ControllerRef(p.cron))
		r.adopted = true
		if r.finished && p.exceedsHistory(r) {
			continue // trim deletes the Job instead
		}
		op, err := object.Put(r.job, r.version)
		if err != nil {
			return err
		}
		p.ops = append(p.ops, op)
	}
	return nil
}

// recordResults records the results of finished runs and adds manually started runs.
func (p *plan) recordResults() {
	p.record.Runs = slices.Clone(p.record.Runs)
	for _, r := range p.jobs {
		i := slices.IndexFunc(p.record.Runs, func(entry batch.CronRun) bool { return entry.Matches(r.job) })
		if i < 0 && r.manual && (!r.finished || r.adopted) {
			p.record.Add(batch.CronRun{At: r.job.CreationTimestamp.Time, Job: r.job.Name, ByHand: true, UID: r.job.UID})
			i = 0
		}
		if !r.finished || i >= 0 && p.record.Runs[i].State != "" {
			continue
		}
		if i >= 0 {
			p.record.Runs[i].End(r.job, p.env.lastLine(r.job))
		}
		if at := batch.FinishedAt(r.job); batch.FinishedCondition(r.job).Type == batchv1.JobComplete && !r.manual && !at.IsZero() {
			if last := p.cron.Status.LastSuccessfulTime; last == nil || last.Time.Before(at) {
				stamp := controller.Stamp(at)
				p.cron.Status.LastSuccessfulTime = &stamp
			}
		}
	}
	for i := range p.record.Runs {
		entry := &p.record.Runs[i]
		if entry.Job != "" && entry.State == "" && !slices.ContainsFunc(p.jobs, func(r *run) bool { return entry.Matches(r.job) }) {
			entry.Deleted("")
		}
	}
}

// running returns the scheduled Jobs that have not finished.
func (p *plan) running() (out []*run) {
	for _, r := range p.jobs {
		if !r.finished && !r.manual && !r.deleted {
			out = append(out, r)
		}
	}
	return out
}

func (p *plan) updateActive() {
	p.cron.Status.Active = nil
	for _, r := range p.running() {
		p.cron.Status.Active = append(p.cron.Status.Active, corev1.ObjectReference{
			APIVersion: "batch/v1", Kind: object.KindJob, Namespace: r.job.Namespace, Name: r.job.Name, UID: r.job.UID,
		})
	}
}

// trim deletes finished Jobs beyond the history limits, including manually created ones.
func (p *plan) trim() {
	for _, r := range p.jobs {
		if r.finished && p.exceedsHistory(r) {
			r.deleted = true
			p.ops = append(p.ops, p.remove(r))
		}
	}
}

// exceedsHistory reports whether enough newer Jobs with the same result exist to fill the history.
func (p *plan) exceedsHistory(r *run) bool {
	limit := p.cron.Spec.SuccessfulJobsHistoryLimit
	result := batch.FinishedCondition(r.job).Type
	if result == batchv1.JobFailed {
		limit = p.cron.Spec.FailedJobsHistoryLimit
	}
	if limit == nil {
		return false
	}
	kept := 0
	for _, other := range p.jobs {
		if other.finished && batch.FinishedCondition(other.job).Type == result && newer(other.job, r.job) {
			kept++
		}
	}
	return kept >= int(*limit)
}

func newer(a, b *batchv1.Job) bool {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name)) > 0
}

// remove returns the operation that deletes a run's Job.
func (p *plan) remove(r *run) *logv1.Op {
	if len(r.job.Finalizers) > 0 {
		if put, err := object.Put(r.job, r.version); err == nil { // the Job was read from a row, so it encodes
			return object.Remove(object.Written(put), p.now)
		}
	}
	return object.Delete(object.KeyOf(r.job), r.version) //nolint:forbidigo // the Job has no finalizers
}
