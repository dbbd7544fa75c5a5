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
	// clockSkew is how far the clocks of two leaders may be apart, so that one waits for the times that
	// the other has started. A clock that is set back by more was wrong before.
	clockSkew = 10 * time.Minute
	// tellSkew is from when on that is told.
	tellSkew = 5 * time.Second
	// How many times in a row are left out at most as they come again, of a schedule that goes by the
	// time that has elapsed and of one that gives minute and hour.
	mostLeftOutByElapsed, mostLeftOut = 3, 10
)

// A plan is the next step of one CronJob: one transaction, which is refused if the CronJob or one of
// the Jobs in it has changed.
type plan struct {
	cron     *batchv1.CronJob
	version  uint64
	jobs     []*run
	now      time.Time
	leadsFor time.Duration // how long this leader has been one
	uid      func() string
	facts    facts
	others   []*logv1.Op // what other CronJobs have in the same transaction

	schedule *schedule.Schedule
	record   batch.CronRecord
	about    controller.Subject
	extra    bool // the run that is due is for no time, see comesAgain

	ops    []*logv1.Op
	events []controller.Event
	due    time.Time // when to look again, by the wall clock; zero: once something changes
}

// A run is a Job of the CronJob.
type run struct {
	job     *batchv1.Job
	version uint64
	ended   bool
	byHand  bool
	adopted bool // this step has it belong to the CronJob
	gone    bool // this step deletes it
}

func (p *plan) tell(kind, reason, text string, args ...any) {
	p.events = append(p.events, controller.NewEvent(p.about, kind, reason, fmt.Sprintf(text, args...)))
}

// decide plans the step.
func (p *plan) decide() (err error) {
	p.about = controller.AboutObject(p.cron)
	p.record = batch.CronRecordOf(p.cron)
	before, was := kind.NoteText(p.record), p.cron.Status.DeepCopy()
	if err := p.adopt(); err != nil {
		return err
	}
	p.noteEnds()
	p.trim() // first, as a quota may need the room
	if p.schedule, err = batch.ScheduleOf(p.cron); err != nil {
		p.tell(corev1.EventTypeWarning, "UnparseableSchedule", "%v", err) // of a build that knew more
	} else if err := p.start(); err != nil {
		return err
	}
	p.activeJobs()
	if kind.NoteText(p.record) == before && sameStatus(was, &p.cron.Status) {
		return nil
	}
	batch.SetCronRecord(p.cron, p.record)
	op, err := object.Put(p.cron, p.version)
	p.ops = append(p.ops, op)
	return err
}

func sameStatus(a, b *batchv1.CronJobStatus) bool { return kind.NoteText(a) == kind.NoteText(b) }

// adopt has the Jobs that a person made from the CronJob belong to it.
func (p *plan) adopt() error {
	for _, r := range p.jobs {
		if len(r.job.OwnerReferences) > 0 {
			continue
		}
		r.job.OwnerReferences, r.adopted = append(r.job.OwnerReferences, object.Controls(p.cron)), true
		if r.ended && p.exceeds(r) {
			continue // it is deleted instead
		}
		op, err := object.Put(r.job, r.version)
		if err != nil {
			return err
		}
		p.ops = append(p.ops, op)
	}
	return nil
}

// noteEnds writes down how runs have ended, and which have begun by hand.
func (p *plan) noteEnds() {
	p.record.Runs = slices.Clone(p.record.Runs)
	for _, r := range p.jobs {
		i := slices.IndexFunc(p.record.Runs, func(one batch.CronRun) bool { return one.IsOf(r.job) })
		if i < 0 && r.byHand && (!r.ended || r.adopted) {
			p.record.Add(batch.CronRun{At: r.job.CreationTimestamp.Time, Job: r.job.Name, ByHand: true, UID: r.job.UID})
			i = 0
		}
		if !r.ended || i >= 0 && p.record.Runs[i].State != "" {
			continue
		}
		if i >= 0 {
			p.record.Runs[i].End(r.job, p.facts.lastLine(r.job))
		}
		if at := batch.EndedAt(r.job); batch.Ended(r.job).Type == batchv1.JobComplete && !r.byHand && !at.IsZero() {
			if last := p.cron.Status.LastSuccessfulTime; last == nil || last.Time.Before(at) {
				stamp := controller.Stamp(at)
				p.cron.Status.LastSuccessfulTime = &stamp
			}
		}
	}
	for i := range p.record.Runs {
		one := &p.record.Runs[i]
		if one.Job != "" && one.State == "" && !slices.ContainsFunc(p.jobs, func(r *run) bool { return one.IsOf(r.job) }) {
			one.Deleted("")
		}
	}
}

// running lists the Jobs of the schedule that have not ended.
func (p *plan) running() (out []*run) {
	for _, r := range p.jobs {
		if !r.ended && !r.byHand && !r.gone {
			out = append(out, r)
		}
	}
	return out
}

func (p *plan) activeJobs() {
	p.cron.Status.Active = nil
	for _, r := range p.running() {
		p.cron.Status.Active = append(p.cron.Status.Active, corev1.ObjectReference{
			APIVersion: "batch/v1", Kind: object.KindJob, Namespace: r.job.Namespace, Name: r.job.Name, UID: r.job.UID,
		})
	}
}

// trim deletes the Jobs that have ended and are more than the CronJob is to keep, those that a person
// made among them.
func (p *plan) trim() {
	for _, r := range p.jobs {
		if r.ended && p.exceeds(r) {
			r.gone = true
			p.ops = append(p.ops, object.Delete(object.KeyOf(r.job), r.version))
		}
	}
}

// exceeds tells whether as many Jobs as are kept have ended alike after one.
func (p *plan) exceeds(r *run) bool {
	limit := p.cron.Spec.SuccessfulJobsHistoryLimit
	as := batch.Ended(r.job).Type
	if as == batchv1.JobFailed {
		limit = p.cron.Spec.FailedJobsHistoryLimit
	}
	if limit == nil {
		return false
	}
	kept := 0
	for _, other := range p.jobs {
		if other.ended && batch.Ended(other.job).Type == as && newer(other.job, r.job) {
			kept++
		}
	}
	return kept >= int(*limit)
}

func newer(a, b *batchv1.Job) bool {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name)) > 0
}
