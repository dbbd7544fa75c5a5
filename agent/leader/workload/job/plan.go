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

// noIndex is the index of a Pod whose Job is not Indexed.
const noIndex = -1

// A worker is a Job's Pod whose outcome has not been counted yet.
type worker struct {
	*cache.Pod
	index   int
	gone    bool     // deleted in the transaction being planned
	outcome *outcome // nil unless the Pod exited on its own

	stopped bool // the Pod's deletion was requested before its node was lost
	ignored bool // the Pod failed on its own, and podFailurePolicy ignores the failure
}

// occupiesSlot reports whether the Pod still counts against the Job's parallelism, so that it
// cannot be replaced yet.
func (w *worker) occupiesSlot() bool { return !w.Finished() && !w.gone }

// An outcome describes how a Pod exited on its own.
type outcome struct {
	pod    *corev1.Pod
	failed bool
	exit   int32
	why    string // failure reason
}

// A plan computes the next step of a Job from its current state. A new plan is built after every
// change. The first group of fields holds its inputs.
type plan struct {
	job     *batchv1.Job // updated in place
	workers []*worker    // oldest first
	now     time.Time    // wall clock time
	since   func(name string, stamp time.Time) time.Duration

	record       batch.Record
	done, failed batch.Indexes
	result       *batchv1.JobCondition // the Job's final condition, or nil if it continues

	create       []int     // the index of each new Pod
	stop         []removal // Pods to stop
	counted      []*worker // Pods whose outcome is counted in this step
	requeueAfter time.Duration
	expired      bool // the Job's TTL has expired
	events       []event
}

type removal struct {
	*worker
	why   string
	moves bool // the Pod will be replaced
	fails bool // the Pod counts as failed because the Job is failing
}

type event struct{ kind, reason, text string }

func (p *plan) requeueIn(delay time.Duration) {
	delay = max(delay, time.Millisecond)
	if p.requeueAfter == 0 || delay < p.requeueAfter {
		p.requeueAfter = delay
	}
}

func (p *plan) addEvent(kind, reason, text string) {
	p.events = append(p.events, event{kind, reason, text})
}

// build computes the step.
func (p *plan) build() {
	if c := batch.FinishedCondition(p.job); c.Type != "" {
		p.stopAll("the Job has finished")
		p.expire(c.LastTransitionTime.Time)
		return
	}
	p.updateStartTime()
	p.count()
	p.evaluate()
	switch {
	case p.result != nil:
		p.stopAll("the Job is finishing")
		p.conclude()
	case p.suspended():
		p.stopAll("the Job is suspended")
	default:
		p.scale()
	}
	p.writeStatus()
}

// expire marks a finished Job for deletion once its TTL has expired.
func (p *plan) expire(ended time.Time) {
	ttl := p.job.Spec.TTLSecondsAfterFinished
	if ttl == nil {
		return
	}
	if left := time.Duration(*ttl)*time.Second - p.since("ended", ended); left > 0 {
		p.requeueIn(left)
		return
	}
	p.expired = true
}

func (p *plan) suspended() bool { return p.job.Spec.Suspend != nil && *p.job.Spec.Suspend }

// updateStartTime records the Job's start time and whether it is suspended.
func (p *plan) updateStartTime() {
	now := controller.Stamp(p.now)
	wasSuspended := batch.JobCondition(p.job, batchv1.JobSuspended).Status == corev1.ConditionTrue
	switch {
	case p.suspended() && !wasSuspended:
		p.setCondition(batchv1.JobCondition{Type: batchv1.JobSuspended, Status: corev1.ConditionTrue, Reason: "JobSuspended", Message: "Job suspended"})
		p.addEvent(corev1.EventTypeNormal, "Suspended", "Job suspended")
	case !p.suspended() && wasSuspended:
		p.setCondition(batchv1.JobCondition{Type: batchv1.JobSuspended, Status: corev1.ConditionFalse, Reason: "JobResumed", Message: "Job resumed"})
		p.addEvent(corev1.EventTypeNormal, "Resumed", "Job resumed")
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

// stopAll stops all running Pods. If the Job is failing, they count as failed, as in Kubernetes.
func (p *plan) stopAll(why string) {
	fails := p.result != nil && p.result.Type == batchv1.JobFailed || batch.FinishedCondition(p.job).Type == batchv1.JobFailed
	for _, w := range p.workers {
		if w.occupiesSlot() && !w.Deleting {
			p.stop = append(p.stop, removal{worker: w, why: why, fails: fails})
		}
	}
}

// conclude sets the interim condition, FailureTarget or SuccessCriteriaMet. Once no Pod can still
// be running, it also sets the final condition, Failed or Complete.
func (p *plan) conclude() {
	target := *p.result
	final := *p.result
	if p.result.Type == batchv1.JobFailed {
		target.Type = batchv1.JobFailureTarget
	} else {
		target.Type = batchv1.JobSuccessCriteriaMet
	}
	p.removeCondition(batch.JobStuck)
	p.setCondition(target)
	for _, w := range p.workers {
		if w.occupiesSlot() && w.Node != "" {
			return
		}
	}
	p.setCondition(final)
	if final.Type == batchv1.JobFailed {
		p.addEvent(corev1.EventTypeWarning, final.Reason, final.Message)
		return
	}
	now := controller.Stamp(p.now)
	p.job.Status.CompletionTime = &now
	p.addEvent(corev1.EventTypeNormal, "Completed", "Job completed")
}

// writeStatus sets the Pod counts as they will be after the step.
func (p *plan) writeStatus() {
	s := &p.job.Status
	var active, ready, terminating int32
	for _, w := range p.workers {
		switch {
		case !w.occupiesSlot():
		case w.Deleting:
			terminating++
		default:
			active++
			if left := core.SettleTime - time.Since(w.Since); w.Ready && left > 0 && !w.Probed {
				p.requeueIn(left)
			} else if w.Ready {
				ready++
			}
		}
	}
	for _, r := range p.stop {
		active--
		if r.Node != "" {
			terminating++
		}
		if r.Ready && (r.Probed || time.Since(r.Since) >= core.SettleTime) {
			ready--
		}
	}
	s.Active = active + int32(len(p.create))
	s.Ready = &ready
	s.Terminating = &terminating
	p.writeIndexes()
}

func (p *plan) writeIndexes() {
	s := &p.job.Status
	if batch.IsIndexed(&p.job.Spec) {
		s.CompletedIndexes = p.done.String()
		s.FailedIndexes = nil
		if p.job.Spec.BackoffLimitPerIndex != nil {
			text := p.failed.String()
			s.FailedIndexes = &text
		}
	}
}
