package job

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
)

// noIndex is that of a Pod whose Job is not Indexed.
const noIndex = -1

// A worker is a Pod of a Job whose end has not been counted.
type worker struct {
	*cache.Pod
	index int
	gone  bool // it goes in the transaction that is planned
	end   *end // how it ended by itself; nil if it has not

	stopped bool // one that goes was asked to before its node was lost
	ignored bool // it has failed by itself, and podFailurePolicy ignores that
}

// holds tells whether another Pod must not take its place yet.
func (w *worker) holds() bool { return !w.Finished() && !w.gone }

// An end is how a Pod has ended by itself.
type end struct {
	full   *corev1.Pod
	failed bool
	exit   int32
	why    string // why it failed
}

// A plan is the next step of a Job, made from what is there: it is planned anew after each change.
// What it reads of the world is in its first fields.
type plan struct {
	job     *batchv1.Job // as it will be
	workers []*worker    // the oldest first
	now     time.Time    // by the wall clock
	since   func(what string, stamp time.Time) time.Duration

	record       batch.Record
	done, failed batch.Indexes
	ending       *batchv1.JobCondition // why it is to end, nil if it goes on

	create  []int     // an index for each new Pod
	stop    []removal // Pods that are to go
	counted []*worker // whose end is counted by this step
	again   time.Duration
	expired bool // its time to live is over
	events  []event
}

type removal struct {
	*worker
	why   string
	moves bool // another takes its place
	fails bool // it counts as failed, since its Job fails
}

type event struct{ kind, reason, text string }

func (p *plan) lookAgain(in time.Duration) {
	if in = max(in, time.Millisecond); p.again == 0 || in < p.again {
		p.again = in
	}
}

func (p *plan) tell(kind, reason, text string) {
	p.events = append(p.events, event{kind, reason, text})
}

// make plans the step.
func (p *plan) make() {
	if c := batch.Ended(p.job); c.Type != "" {
		p.stopAll("the Job has ended")
		p.expire(c.LastTransitionTime.Time)
		return
	}
	p.begin()
	p.count()
	p.judge()
	switch {
	case p.ending != nil:
		p.stopAll("the Job ends")
		p.conclude()
	case p.suspended():
		p.stopAll("the Job is suspended")
	default:
		p.staff()
	}
	p.writeStatus()
}

// expire has a Job that ended removed once its time to live is over.
func (p *plan) expire(ended time.Time) {
	ttl := p.job.Spec.TTLSecondsAfterFinished
	if ttl == nil {
		return
	}
	if left := time.Duration(*ttl)*time.Second - p.since("ended", ended); left > 0 {
		p.lookAgain(left)
		return
	}
	p.expired = true
}

func (p *plan) suspended() bool { return p.job.Spec.Suspend != nil && *p.job.Spec.Suspend }

// begin notes when the Job begins, and whether it is suspended.
func (p *plan) begin() {
	now := controller.Stamp(p.now)
	was := batch.JobCondition(p.job, batchv1.JobSuspended).Status == corev1.ConditionTrue
	switch {
	case p.suspended() && !was:
		p.setCondition(batchv1.JobCondition{Type: batchv1.JobSuspended, Status: corev1.ConditionTrue, Reason: "JobSuspended", Message: "Job suspended"})
		p.tell(corev1.EventTypeNormal, "Suspended", "Job suspended")
	case !p.suspended() && was:
		p.setCondition(batchv1.JobCondition{Type: batchv1.JobSuspended, Status: corev1.ConditionFalse, Reason: "JobResumed", Message: "Job resumed"})
		p.tell(corev1.EventTypeNormal, "Resumed", "Job resumed")
		p.job.Status.StartTime = &now
	case !p.suspended() && p.job.Status.StartTime == nil:
		p.job.Status.StartTime = &now
	}
}

func (p *plan) setCondition(c batchv1.JobCondition) {
	c.LastTransitionTime = controller.Stamp(p.now)
	c.LastProbeTime = c.LastTransitionTime
	all := p.job.Status.Conditions
	for i := range all {
		if all[i].Type != c.Type {
			continue
		}
		if all[i].Status == c.Status {
			c.LastTransitionTime = all[i].LastTransitionTime
			c.LastProbeTime = all[i].LastProbeTime
		}
		all[i] = c
		return
	}
	p.job.Status.Conditions = append(all, c)
}

func (p *plan) removeCondition(t batchv1.JobConditionType) {
	kept := p.job.Status.Conditions[:0:0]
	for _, c := range p.job.Status.Conditions {
		if c.Type != t {
			kept = append(kept, c)
		}
	}
	p.job.Status.Conditions = kept
}

// stopAll has every Pod that runs stopped. Those of a Job that fails count as failed, as in Kubernetes.
func (p *plan) stopAll(why string) {
	fails := p.ending != nil && p.ending.Type == batchv1.JobFailed || batch.Ended(p.job).Type == batchv1.JobFailed
	for _, w := range p.workers {
		if w.holds() && !w.Deleting {
			p.stop = append(p.stop, removal{worker: w, why: why, fails: fails})
		}
	}
}

// conclude writes that the Job is to end, and that it has once no Pod is left that may run.
func (p *plan) conclude() {
	target, final := *p.ending, *p.ending
	if p.ending.Type == batchv1.JobFailed {
		target.Type = batchv1.JobFailureTarget
	} else {
		target.Type = batchv1.JobSuccessCriteriaMet
	}
	p.removeCondition(batch.JobStuck)
	p.setCondition(target)
	for _, w := range p.workers {
		if w.holds() && w.Node != "" {
			return
		}
	}
	p.setCondition(final)
	if final.Type == batchv1.JobFailed {
		p.tell(corev1.EventTypeWarning, final.Reason, final.Message)
		return
	}
	now := controller.Stamp(p.now)
	p.job.Status.CompletionTime = &now
	p.tell(corev1.EventTypeNormal, "Completed", "Job completed")
}

// writeStatus counts the Pods as they will be.
func (p *plan) writeStatus() {
	s := &p.job.Status
	var active, ready, terminating int32
	for _, w := range p.workers {
		switch {
		case !w.holds():
		case w.Deleting:
			terminating++
		default:
			active++
			if left := core.SettlesIn - time.Since(w.Since); w.Ready && left > 0 && !w.Probed {
				p.lookAgain(left)
			} else if w.Ready {
				ready++
			}
		}
	}
	for _, r := range p.stop {
		if active--; r.Node != "" {
			terminating++
		}
		if r.Ready && (r.Probed || time.Since(r.Since) >= core.SettlesIn) {
			ready--
		}
	}
	s.Active, s.Ready, s.Terminating = active+int32(len(p.create)), &ready, &terminating //nolint:gosec // bounded by parallelism
	p.writeIndexes()
}

func (p *plan) writeIndexes() {
	if s := &p.job.Status; batch.IsIndexed(&p.job.Spec) {
		s.CompletedIndexes = p.done.String()
		s.FailedIndexes = nil
		if p.job.Spec.BackoffLimitPerIndex != nil {
			text := p.failed.String()
			s.FailedIndexes = &text
		}
	}
}
