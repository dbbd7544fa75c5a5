package cronjob

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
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
	"github.com/skein-dev/skein/agent/object/podspec"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// errNotAdmitted means that the due Job waits for admission webhooks, or that they refused it.
var errNotAdmitted = errors.New("the Job is not admitted")

// start creates the Job that is due, or records why it was not created.
func (p *plan) start() error {
	if p.onHold {
		return nil
	}
	r := &p.record
	if text := batch.ScheduleText(p.cron); r.Schedule != text {
		from := p.now // times before the schedule changed do not count as missed
		if r.Schedule == "" {
			from = p.cron.CreationTimestamp.Time
		}
		*r = batch.CronRecord{Schedule: text, Done: from.UTC(), Suspended: r.Suspended, Runs: r.Runs}
	}
	p.checkClock()
	if batch.Suspended(p.cron) {
		r.Suspended = true
		return nil
	}
	if at := p.takeDue(); !at.IsZero() {
		if err := p.run(at); err != nil {
			return err
		}
	}
	if len(r.Next) == 0 || !r.Next[0].After(p.now) {
		r.Next = p.schedule.Upcoming(later(r.Done, p.now), upcomingCount)
	}
	p.due = p.schedule.Next(r.Done)
	return nil
}

// upcomingCount is the number of upcoming times that are recorded.
const upcomingCount = 3

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// checkClock handles a clock that has gone back. After a small step, such as on a leader change,
// the CronJob waits until the clock passes the times already handled. After a large step, the clock
// is assumed to have been wrong, and the schedule continues from the new time. Waiting for the
// clock to catch up would miss runs that users expect.
func (p *plan) checkClock() {
	r := &p.record
	back := r.Done.Sub(p.now)
	if back < minReportedSkew {
		return
	}
	handled := formatTime(r.Done.UTC())
	if back <= clockSkew {
		p.eventf(corev1.EventTypeWarning, "ClockWentBack", "the leader's clock is behind the last handled run (%s UTC); no run is repeated, and the "+
			"schedule resumes after that time", handled)
		return
	}
	p.eventf(corev1.EventTypeWarning, "ClockWentBack", "the leader's clock was set back by %s from %s UTC; the schedule follows the new time, and no run is repeated", duration.HumanDuration(back), handled)
	r.Reached = later(r.Reached, r.Done)
	r.Done = p.now.UTC()
	r.SetBack = p.now.UTC()
	r.Waits = time.Time{}
	r.Next = nil
}

// skipHandled skips the times that were handled before the clock went back, if the clock has since
// jumped forward again. This happens when a node with a wrong clock is briefly the leader.
func (p *plan) skipHandled() {
	r := &p.record
	if r.Done.Before(r.Reached) && !p.now.Before(r.Reached) {
		if _, count := p.schedule.Passed(r.Done, p.now, 2); count > 1 {
			r.Done = r.Reached
		}
	}
	if !r.Done.Before(r.Reached) {
		r.Reached = time.Time{}
		r.SetBack = time.Time{}
	}
}

// takeDue returns the scheduled time to run now, or zero if there is none. If several have passed,
// it returns the latest and records the others as missed.
func (p *plan) takeDue() time.Time {
	r := &p.record
	why := batch.WhyNoLeader
	switch {
	case r.Suspended:
		why = batch.WhySuspended
	case p.refusal != "":
		why = "its Job was not admitted"
	case p.schedule.Next(r.Done).Before(p.opened):
		why = "its project was in the trial of a release"
	}
	r.Suspended = false
	p.skipHandled()
	first := p.schedule.Next(r.Done)
	last, count := p.schedule.Passed(r.Done, p.now, batch.MaxMissed)
	if count == 0 {
		return p.takePostponed()
	}
	r.Done = last
	r.Waits = time.Time{}
	if count > 1 {
		r.Miss(first, p.schedule.Before(last), count-1, why)
		p.eventf(corev1.EventTypeWarning, "MissedRuns", "missed the schedule %s because %s; only the latest run (%s) is still due", formatTimes(count-1), why, formatTime(last))
	}
	if span, handled := r.ProcessedSpan(last); !handled {
		r.MarkProcessed(last, p.schedule.Before(last))
	} else {
		p.extra = p.handleRepeat(span)
		if !p.extra {
			return time.Time{}
		}
	}
	if batch.TooLate(p.cron, last, p.now) {
		late := p.lateText(last, why)
		r.Miss(last, last, 1, late)
		p.eventf(corev1.EventTypeWarning, "MissSchedule", "missed the run scheduled for %s: %s", formatTime(last), late)
		return time.Time{}
	}
	return last
}

// handleRepeat handles a scheduled time in a span that was already handled before the clock was set
// back. Such a time never gets a second Job. If the span has only a few scheduled times, they are
// skipped. Skipping more would leave the CronJob idle until the clock catches up, so the CronJob
// instead gets an extra run that is not tied to a scheduled time.
func (p *plan) handleRepeat(span batch.Span) (extra bool) {
	limit := maxSkippedFixed
	if p.schedule.FollowsElapsedTime() {
		limit = maxSkippedElapsed
	}
	until := formatTime(p.schedule.In(span.To))
	if _, n := p.schedule.Passed(later(span.From.Add(-1), p.record.SetBack), span.To, limit+1); n <= limit {
		p.eventf(corev1.EventTypeWarning, "RunLeftOut", "skipping runs until %s because they were already handled before the clock was set back", until)
		return false
	}
	p.eventf(corev1.EventTypeWarning, "ExtraRun", "runs until %s were already handled before the clock was set back; starting extra runs at "+
		"the same rate until then", until)
	return true
}

func formatTime(t time.Time) string { return t.Format("2006-01-02 15:04") }

func formatTimes(n int) string {
	if n >= batch.MaxMissed {
		return fmt.Sprintf("more than %d times", batch.MaxMissed-1)
	}
	return kind.Count(n, "time")
}

// takePostponed returns the scheduled time that was postponed by a running Job, once that Job has
// finished.
func (p *plan) takePostponed() time.Time {
	at := p.record.Waits
	if at.IsZero() {
		return at
	}
	late := batch.TooLate(p.cron, at, p.now)
	if !late {
		p.replaceStuck()
	}
	if len(p.running()) > 0 {
		return time.Time{}
	}

	p.record.Waits = (time.Time{})
	if late {
		return time.Time{}
	}
	p.record.Unmiss(at, p.schedule.Before(at))
	return at
}

// lateText explains that a run missed its deadline, with the cause if known. why is the reason that
// earlier runs were missed.
func (p *plan) lateText(at time.Time, why string) string {
	text := fmt.Sprintf("startingDeadlineSeconds (%d) was exceeded", *p.cron.Spec.StartingDeadlineSeconds)
	if why == batch.WhyNoLeader && p.now.Sub(at) <= p.leaderAge {
		return text // there was a leader, but it was too slow
	}
	return text + " because " + why
}

// run creates the Job for a scheduled time, unless a running Job prevents it.
func (p *plan) run(at time.Time) error {
	p.replaceStuck()
	active := p.running()
	switch policy := p.cron.Spec.ConcurrencyPolicy; {
	case len(active) == 0:
	case policy == batchv1.ForbidConcurrent:
		if !p.extra {
			p.record.Waits = at
		}
		why := active[0].job.Name + " was still running"
		if !p.env.hasStarted(active[0].job) {
			why = active[0].job.Name + " had not started"
		}
		p.record.Miss(at, at, 1, why)
		p.eventf(corev1.EventTypeNormal, "JobAlreadyActive", "postponed a run because %s and concurrencyPolicy is Forbid", why)
		return nil
	case policy == batchv1.ReplaceConcurrent:
		for _, r := range active {
			p.replace(r, "it was still running and concurrencyPolicy is Replace")
		}
	default:
		for _, r := range active {
			if !p.env.hasStarted(r.job) {
				p.record.Miss(at, at, 1, r.job.Name+" had not started")
				p.eventf(corev1.EventTypeWarning, "RunSkipped", `skipping runs until job %s starts; run "skein explain job/%s" to see why it has not started`, r.job.Name, r.job.Name)
				return nil
			}
		}
	}
	return p.create(at)
}

// replaceStuck deletes Jobs that cannot start and were created from an older template. A Job cannot
// be fixed in place, so a stuck Job would block all runs of the corrected template.
func (p *plan) replaceStuck() {
	for _, r := range p.running() {
		i := slices.IndexFunc(p.record.Runs, func(entry batch.CronRun) bool { return entry.Matches(r.job) })
		if i < 0 {
			continue
		}
		if hash := p.record.Runs[i].SpecHash; hash != "" && hash != p.specHash() && p.env.isStuck(r.job) {
			p.replace(r, "it could not start and the template has changed")
		}
	}
}

// specHash returns a hash of the CronJob's current Pod spec.
func (p *plan) specHash() string {
	t := p.cron.Spec.JobTemplate.Spec.Template
	podspec.ClearIgnored(&t.ObjectMeta, &t.Spec)
	sum := sha256.Sum256([]byte(kind.EncodeAnnotation(t.Spec)))
	return hex.EncodeToString(sum[:8])
}

// replace deletes an unfinished Job so that the next run can start.
func (p *plan) replace(r *run, why string) {
	r.deleted = true
	p.ops = append(p.ops, p.remove(r))
	p.eventf(corev1.EventTypeNormal, "SuccessfulDelete", "replaced job %s because %s", r.job.Name, why)
	for i := range p.record.Runs {
		if entry := &p.record.Runs[i]; entry.State == "" && entry.Matches(r.job) {
			entry.Deleted("replaced because " + why)
		}
	}
}

// create adds the Job for a scheduled time to the transaction that records the run, unless it would
// exceed a quota.
func (p *plan) create(at time.Time) error {
	j := p.newJob(at)
	batch.InheritLabels(j)
	if p.admit != nil {
		j = p.admit(j)
		if j == nil {
			return errNotAdmitted
		}
	}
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
		p.eventf(corev1.EventTypeWarning, "FailedCreate", "missed a run: %s", why)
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

// makeRoom describes the quota that a new Job would exceed, or returns "" if the Job fits. It
// deletes the oldest finished Job if that frees enough quota, since finished Jobs could otherwise
// use up the quota forever.
func (p *plan) makeRoom(create *logv1.Op) (why string, err error) {
	ops := append(slices.Concat(p.others, p.ops), create)
	if why, err = p.env.overQuota(ops); why == "" || err != nil {
		return why, err
	}
	var oldest *run
	for _, r := range p.jobs {
		if r.finished && !r.deleted && !r.adopted && (oldest == nil || newer(oldest.job, r.job)) { // adopted Jobs are already written in this step
			oldest = r
		}
	}
	if oldest == nil {
		return why, nil
	}
	remove := p.remove(oldest)
	if still, err := p.env.overQuota(append(ops, remove)); still != "" || err != nil {
		return why, err
	}
	oldest.deleted = true
	p.ops = append(p.ops, remove)
	p.eventf(corev1.EventTypeNormal, "SuccessfulDelete", "deleted the oldest finished Job to free up quota for the next run")
	return "", nil
}

// newJob returns the Job for a scheduled time, named after that time.
func (p *plan) newJob(at time.Time) *batchv1.Job {
	template := p.cron.Spec.JobTemplate.DeepCopy()
	stamp := at.Unix() / 60
	if every := p.schedule.Interval(); every > 0 && every < time.Minute {
		stamp = at.Unix()
	}
	name := fmt.Sprintf("%s-%d", p.cron.Name, stamp)
	annotation := batch.AnnotationScheduledAt
	value := at.Format(time.RFC3339)
	if p.extra {
		name = fmt.Sprintf("%s-x%d", p.cron.Name, at.Unix()/60)
		annotation = batch.AnnotationExtraRun
		value = "true"
	}
	for n, first := 2, name; p.env.isTaken(p.cron.Namespace, name); n++ { // an unrelated Job, or one from before the clock was set back, has the name
		name = fmt.Sprintf("%s-%d", first, n)
	}
	mark := func(annotations map[string]string) map[string]string {
		out := object.InheritedAnnotations(annotations)
		out[annotation] = value
		return out
	}
	template.Spec.Template.Annotations = mark(template.Spec.Template.Annotations)
	return &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: p.cron.Namespace, UID: types.UID(p.uid()), Generation: 1, CreationTimestamp: controller.Stamp(p.now),
			Labels: template.Labels, Annotations: mark(template.Annotations), OwnerReferences: []metav1.OwnerReference{object.ControllerRef(p.cron)},
		},
		Spec: template.Spec,
	}
}
