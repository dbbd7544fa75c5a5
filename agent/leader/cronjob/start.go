package cronjob

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// start makes the Job that is due, or notes why there is none.
func (p *plan) start() error {
	r := &p.record
	if text := batch.ScheduleText(p.cron); r.Schedule != text {
		from := p.now // what was due by the new schedule before the change was never missed
		if r.Schedule == "" {
			from = p.cron.CreationTimestamp.Time
		}
		*r = batch.CronRecord{Schedule: text, Done: from.UTC(), Suspended: r.Suspended, Runs: r.Runs}
	}
	p.heedClock()
	if batch.Suspended(p.cron) {
		r.Suspended = true
		return nil
	}
	if at := p.take(); !at.IsZero() {
		if err := p.run(at); err != nil {
			return err
		}
	}
	if len(r.Next) == 0 || !r.Next[0].After(p.now) {
		r.Next = p.schedule.Upcoming(later(r.Done, p.now), nextTold)
	}
	p.due = p.schedule.Next(r.Done)
	return nil
}

// nextTold is how many times to come are written down.
const nextTold = 3

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// heedClock takes note of a clock that has gone back. By a little, as when another node leads, the
// times that have had their turn are waited for. Else the clock was wrong before, and times count on
// from what it says: a schedule that stood still until then would miss what people wait for.
func (p *plan) heedClock() {
	r := &p.record
	back := r.Done.Sub(p.now)
	if back < tellSkew {
		return
	}
	had := clock(r.Done.UTC())
	if back <= clockSkew {
		p.tell(corev1.EventTypeWarning, "ClockWentBack", "the leader's clock is behind %s UTC, which has had its run: none runs twice, the next is due after that", had)
		return
	}
	p.tell(corev1.EventTypeWarning, "ClockWentBack", "the leader's clock was set back by %s, from %s UTC: runs are due by what it says now, and no time has a second one", duration.HumanDuration(back), had)
	r.Reached = later(r.Reached, r.Done)
	r.Done, r.SetBack, r.Waits, r.Next = p.now.UTC(), p.now.UTC(), time.Time{}, nil
}

// comeForward passes over the times that have had their turn before a clock went back, where it was
// wrong but for a moment, as that of a node that led so long.
func (p *plan) comeForward() {
	r := &p.record
	if r.Done.Before(r.Reached) && !p.now.Before(r.Reached) {
		if _, count := p.schedule.Passed(r.Done, p.now, 2); count > 1 {
			r.Done = r.Reached
		}
	}
	if !r.Done.Before(r.Reached) {
		r.Reached, r.SetBack = time.Time{}, time.Time{}
	}
}

// take returns the time whose turn it is, zero if there is none. Of several that have passed it is the
// last: the others are missed.
func (p *plan) take() time.Time {
	r, why := &p.record, batch.WhyNoLeader
	if r.Suspended {
		why = batch.WhySuspended
	}
	r.Suspended = false
	p.comeForward()
	first := p.schedule.Next(r.Done)
	last, count := p.schedule.Passed(r.Done, p.now, batch.MostMissed)
	if count == 0 {
		return p.waiting()
	}
	r.Done, r.Waits = last, time.Time{}
	if count > 1 {
		r.Miss(first, p.schedule.Before(last), count-1, why)
		p.tell(corev1.EventTypeWarning, "MissedRuns", "%s had no run, as %s; the last that has passed, %s, has its turn now", times(count-1), why, clock(last))
	}
	if span, had := r.TurnOf(last); !had {
		r.NoteTurn(last, p.schedule.Before(last))
	} else if p.extra = p.comesAgain(span); !p.extra {
		return time.Time{}
	}
	if batch.TooLate(p.cron, last, p.now) {
		late := p.lateText(last, why)
		r.Miss(last, last, 1, late)
		p.tell(corev1.EventTypeWarning, "MissSchedule", "the run of %s was missed: %s", clock(last), late)
		return time.Time{}
	}
	return last
}

// comesAgain decides on a time of a span that had its turn before the clock was set back, and gets no
// second Job. A few such times are left out. For more the CronJob would stand still until the clock is
// where it was, so it gets an extra run, which is for no time.
func (p *plan) comesAgain(span batch.Span) (extra bool) {
	most := mostLeftOut
	if p.schedule.ByElapsed() {
		most = mostLeftOutByElapsed
	}
	until := clock(p.schedule.In(span.To))
	if _, n := p.schedule.Passed(later(span.From.Add(-1), p.record.SetBack), span.To, most+1); n <= most {
		p.tell(corev1.EventTypeWarning, "RunLeftOut", "the times until %s had their turn before the clock was set back, and are left out", until)
		return false
	}
	p.tell(corev1.EventTypeWarning, "ExtraRun", "the times until %s had their turn before the clock was set back: extra runs keep the pace until then", until)
	return true
}

func clock(t time.Time) string { return t.Format("2006-01-02 15:04") }

func times(n int) string {
	if n >= batch.MostMissed {
		return fmt.Sprintf("more than %d times", batch.MostMissed-1)
	}
	return kind.Count(n, "time")
}

// waiting returns the time that had to wait for another run, once that has ended.
func (p *plan) waiting() time.Time {
	at := p.record.Waits
	if at.IsZero() {
		return at
	}
	late := batch.TooLate(p.cron, at, p.now)
	if !late {
		p.giveWay()
	}
	if len(p.running()) > 0 {
		return time.Time{}
	}
	if p.record.Waits = (time.Time{}); late {
		return time.Time{}
	}
	p.record.Unmiss(at, p.schedule.Before(at))
	return at
}

// lateText says that the deadline of a time is over, and the cause if it is known. why is that of
// the times before it.
func (p *plan) lateText(at time.Time, why string) string {
	text := fmt.Sprintf("its startingDeadlineSeconds, %d, were over", *p.cron.Spec.StartingDeadlineSeconds)
	if why == batch.WhyNoLeader && p.now.Sub(at) <= p.leadsFor {
		return text // this one was there, and came too late
	}
	return text + ", as " + why
}

// run makes the Job of a time, unless one that runs is in its way.
func (p *plan) run(at time.Time) error {
	p.giveWay()
	active := p.running()
	switch policy := p.cron.Spec.ConcurrencyPolicy; {
	case len(active) == 0:
	case policy == batchv1.ForbidConcurrent:
		if !p.extra {
			p.record.Waits = at
		}
		why := active[0].job.Name + " still ran"
		if !p.facts.hasBegun(active[0].job) {
			why = active[0].job.Name + " had not begun"
		}
		p.record.Miss(at, at, 1, why)
		p.tell(corev1.EventTypeNormal, "JobAlreadyActive", "a run was put off, as %s, and concurrencyPolicy is Forbid", why)
		return nil
	case policy == batchv1.ReplaceConcurrent:
		for _, r := range active {
			p.replace(r, "it still ran and concurrencyPolicy is Replace")
		}
	default:
		for _, r := range active {
			if !p.facts.hasBegun(r.job) {
				p.record.Miss(at, at, 1, r.job.Name+" had not begun")
				p.tell(corev1.EventTypeWarning, "RunSkipped", "no further run is started while job %s has not begun; \"skein explain job/%s\" says why", r.job.Name, r.job.Name)
				return nil
			}
		}
	}
	return p.create(at)
}

// giveWay deletes the Jobs that cannot begin and were made of another template than the CronJob has
// now: a Job cannot be mended, and would hold up the runs of a template that was.
func (p *plan) giveWay() {
	for _, r := range p.running() {
		i := slices.IndexFunc(p.record.Runs, func(one batch.CronRun) bool { return one.IsOf(r.job) })
		if i < 0 {
			continue
		}
		if was := p.record.Runs[i].SpecHash; was != "" && was != p.specHash() && p.facts.isStuck(r.job) {
			p.replace(r, "it could not begin and the template has changed")
		}
	}
}

// specHash names the Pod spec that the CronJob has now.
func (p *plan) specHash() string {
	sum := sha256.Sum256([]byte(kind.NoteText(p.cron.Spec.JobTemplate.Spec.Template.Spec)))
	return hex.EncodeToString(sum[:8])
}

// replace deletes a Job that has not ended, for the one that is due.
func (p *plan) replace(r *run, why string) {
	r.gone = true
	p.ops = append(p.ops, object.Delete(object.KeyOf(r.job), r.version))
	p.tell(corev1.EventTypeNormal, "SuccessfulDelete", "job %s is replaced, as %s", r.job.Name, why)
	for i := range p.record.Runs {
		if one := &p.record.Runs[i]; one.State == "" && one.IsOf(r.job) {
			one.Deleted("replaced, as " + why)
		}
	}
}

// create adds the Job of a time to the transaction which notes that the time has had its run, unless
// a quota has no room for it.
func (p *plan) create(at time.Time) error {
	j := p.newJob(at)
	batch.InheritLabels(j)
	op, err := object.Put(j, 0)
	if err != nil {
		return err
	}
	why, err := p.makeRoom(op)
	if err != nil {
		return err
	}
	if why != "" {
		p.record.Miss(at, at, 1, why)
		p.tell(corev1.EventTypeWarning, "FailedCreate", "a run was missed: %s", why)
		return nil
	}
	p.ops = append(p.ops, op)
	p.jobs = append(p.jobs, &run{job: j})
	p.record.Add(batch.CronRun{At: at.UTC(), Job: j.Name, Began: j.CreationTimestamp.UTC(), SpecHash: p.specHash()})
	if !p.extra {
		stamp := controller.Stamp(at)
		p.cron.Status.LastScheduleTime = &stamp
	}
	return nil
}

// makeRoom names the quota that has no room for a new Job, "" if all have. The oldest Job that has
// ended is deleted if that makes room: else the history could keep the quota full for good.
func (p *plan) makeRoom(create *logv1.Op) (why string, err error) {
	ops := append(slices.Concat(p.others, p.ops), create)
	if why, err = p.facts.overQuota(ops); why == "" || err != nil {
		return why, err
	}
	var oldest *run
	for _, r := range p.jobs {
		if r.ended && !r.gone && !r.adopted && (oldest == nil || newer(oldest.job, r.job)) { // this step writes those that it adopts
			oldest = r
		}
	}
	if oldest == nil {
		return why, nil
	}
	remove := object.Delete(object.KeyOf(oldest.job), oldest.version)
	if still, err := p.facts.overQuota(append(ops, remove)); still != "" || err != nil {
		return why, err
	}
	oldest.gone = true
	p.ops = append(p.ops, remove)
	p.tell(corev1.EventTypeNormal, "SuccessfulDelete", "the oldest Job that had ended was deleted, as a quota had no room for the next")
	return "", nil
}

// newJob returns the Job of a time. Its name is made of that.
func (p *plan) newJob(at time.Time) *batchv1.Job {
	template := p.cron.Spec.JobTemplate.DeepCopy()
	stamp := at.Unix() / 60
	if every := p.schedule.Interval(); every > 0 && every < time.Minute {
		stamp = at.Unix()
	}
	name, note, value := fmt.Sprintf("%s-%d", p.cron.Name, stamp), batch.AnnotationScheduledAt, at.Format(time.RFC3339)
	if p.extra {
		name, note, value = fmt.Sprintf("%s-x%d", p.cron.Name, at.Unix()/60), batch.AnnotationExtraRun, "true"
	}
	for n, first := 2, name; p.facts.isTaken(p.cron.Namespace, name); n++ { // by another's, or by one from before the clock was set back
		name = fmt.Sprintf("%s-%d", first, n)
	}
	mark := func(notes map[string]string) map[string]string {
		out := maps.Clone(notes)
		if out == nil {
			out = map[string]string{}
		}
		out[note] = value
		return out
	}
	template.Spec.Template.Annotations = mark(template.Spec.Template.Annotations)
	return &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: p.cron.Namespace, UID: types.UID(p.uid()), Generation: 1, CreationTimestamp: controller.Stamp(p.now),
			Labels: template.Labels, Annotations: mark(template.Annotations), OwnerReferences: []metav1.OwnerReference{object.Controls(p.cron)},
		},
		Spec: template.Spec,
	}
}
