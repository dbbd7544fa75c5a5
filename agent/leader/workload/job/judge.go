package job

import (
	"fmt"
	"math"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
)

// refusedFor is how long a registry must have refused an image before its Job fails: it may be
// pushed a little later than the manifest that names it is applied.
const refusedFor = 10 * time.Minute

// end notes why the Job is to end. The first reason stays.
func (p *plan) end(as batchv1.JobConditionType, reason, message string) {
	if p.ending == nil {
		p.ending = &batchv1.JobCondition{Type: as, Status: corev1.ConditionTrue, Reason: reason, Message: message}
	}
}

// judge decides whether the Job is to end, by Kubernetes' rules in Kubernetes' order.
func (p *plan) judge() {
	for _, c := range p.job.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == batchv1.JobFailureTarget:
			p.ending = &batchv1.JobCondition{Type: batchv1.JobFailed, Status: c.Status, Reason: c.Reason, Message: c.Message}
			return
		case c.Type == batchv1.JobSuccessCriteriaMet:
			p.ending = &batchv1.JobCondition{Type: batchv1.JobComplete, Status: c.Status, Reason: c.Reason, Message: c.Message}
			return
		}
	}
	p.judgeFailures()
	p.judgeTime()
	p.judgeStuck()
	if p.ending != nil {
		return
	}
	if batch.IsIndexed(&p.job.Spec) {
		p.judgeIndexes()
	}
	if p.isComplete() {
		p.end(batchv1.JobComplete, batchv1.JobReasonCompletionsReached, "Reached expected number of succeeded pods")
	}
}

func (p *plan) judgeFailures() {
	failures := int(p.job.Status.Failed)
	if p.job.Spec.Template.Spec.RestartPolicy == corev1.RestartPolicyOnFailure {
		for _, w := range p.workers {
			if w.holds() {
				failures += max(w.Restarts, w.InitRetries)
			}
		}
	}
	if limit := p.job.Spec.BackoffLimit; limit != nil && failures > int(*limit) {
		message := "Job has reached the specified backoff limit"
		if p.record.LastWhy != "" {
			message += fmt.Sprintf("; pod %s: %s", p.record.LastFailed, p.record.LastWhy)
		}
		p.end(batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded, message)
	}
}

func (p *plan) judgeTime() {
	limit, began := p.job.Spec.ActiveDeadlineSeconds, p.job.Status.StartTime
	if limit == nil || began == nil || p.suspended() {
		return
	}
	if left := time.Duration(*limit)*time.Second - p.since("began", began.Time); left > 0 {
		p.lookAgain(left)
		return
	}
	p.end(batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded, "Job was active longer than specified deadline")
}

// judgeStuck tells of a Pod that cannot run, and gives the Job up where trying again is no use: its
// program cannot be started, or the registry still says that there is no such image.
func (p *plan) judgeStuck() {
	var worst *worker
	for _, w := range p.workers {
		if w.holds() && !w.Deleting && w.Problem != nil && (w.Problem.Severity == core.Fatal || w.Problem.Severity == core.Blocked) &&
			(worst == nil || w.Problem.Severity > worst.Problem.Severity) {
			worst = w
		}
	}
	if worst == nil {
		p.removeCondition(batch.JobStuck)
		return
	}
	text := fmt.Sprintf("pod %s: %s", worst.Key.Name, worst.Problem.Text())
	if c := batch.JobCondition(p.job, batch.JobStuck); c.Reason != worst.Problem.Reason || c.Message != text {
		p.setCondition(batchv1.JobCondition{Type: batch.JobStuck, Status: corev1.ConditionTrue, Reason: worst.Problem.Reason, Message: text})
	}
	if worst.Problem.Severity != core.Fatal {
		return
	}
	left := refusedFor - time.Since(worst.CreatedAt)
	if worst.Problem.Reason == core.ReasonStartError {
		left = 0
	}
	if left > 0 {
		p.lookAgain(left)
		return
	}
	p.end(batchv1.JobFailed, worst.Problem.Reason, text)
}

func (p *plan) judgeIndexes() {
	spec := &p.job.Spec
	if most := spec.MaxFailedIndexes; most != nil && p.failed.Len() > int(*most) {
		p.end(batchv1.JobFailed, batchv1.JobReasonMaxFailedIndexesExceeded, "Job has exceeded the specified maximal number of failed indexes")
		return
	}
	if spec.SuccessPolicy != nil {
		for i, r := range spec.SuccessPolicy.Rules {
			if meets(p.done, &r) {
				p.end(batchv1.JobComplete, batchv1.JobReasonSuccessPolicy, fmt.Sprintf("Matched rules at index %d", i))
				return
			}
		}
	}
	if n := p.failed.Len(); n > 0 && n+p.done.Len() >= int(*spec.Completions) {
		p.end(batchv1.JobFailed, batchv1.JobReasonFailedIndexes, "Job has failed indexes")
	}
}

// meets tells whether enough of the indexes that a rule names have succeeded.
func meets(done batch.Indexes, r *batchv1.SuccessPolicyRule) bool {
	n, want := done.Len(), math.MaxInt
	if r.SucceededIndexes != nil {
		named, err := batch.ParseIndexes(*r.SucceededIndexes)
		if err != nil {
			return false // it was validated
		}
		n, want = done.Common(named), named.Len()
	}
	if r.SucceededCount != nil {
		want = int(*r.SucceededCount)
	}
	return n >= want
}

// isComplete tells whether as many Pods have succeeded as are to. Without a number of them one is
// enough, once no other runs.
func (p *plan) isComplete() bool {
	if n := p.job.Spec.Completions; n != nil {
		return p.job.Status.Succeeded >= *n
	}
	for _, w := range p.workers {
		if w.holds() {
			return false
		}
	}
	return p.job.Status.Succeeded > 0
}

// Kubernetes waits so long after a failure, and twice as long after each further one.
const (
	firstPause   = 10 * time.Second
	longestPause = 10 * time.Minute
)

// pause is how long the next Pod has to wait after some failures.
func (p *plan) pause(what string, f batch.Failures) time.Duration {
	n := f.N + f.Ignored
	if n == 0 {
		return 0
	}
	return min(longestPause, firstPause<<min(n-1, 10)) - p.since(what, f.Last.Time)
}

// staff has as many Pods run as are wanted.
func (p *plan) staff() {
	overlaps := batch.Overlaps(&p.job.Spec)
	taken := map[int]bool{}
	running, holding := []*worker{}, 0
	for _, w := range p.workers {
		if !w.holds() {
			continue
		}
		if !w.Deleting {
			running = append(running, w)
		}
		if !w.Deleting || !overlaps {
			holding++
			taken[w.index] = true
		}
	}
	want := int(*p.job.Spec.Parallelism)
	switch n := p.job.Spec.Completions; {
	case n != nil:
		want = min(want, int(*n)-int(p.job.Status.Succeeded)-p.failed.Len())
	case p.job.Status.Succeeded > 0:
		want = min(want, holding) // it is about to end
	}
	for i := len(running) - 1; i >= 0 && len(running)-len(p.stop) > want; i-- {
		p.stop = append(p.stop, removal{worker: running[i], why: "fewer are to run at once"})
	}
	p.evict(running)
	missing := want - holding
	if missing <= 0 {
		return
	}
	if p.job.Spec.BackoffLimitPerIndex == nil {
		if left := p.pause("failed", p.record.Run); left > 0 {
			p.lookAgain(left)
			return
		}
	}
	if !batch.IsIndexed(&p.job.Spec) {
		for range missing {
			p.create = append(p.create, noIndex)
		}
		return
	}
	for i := range batch.Missing(p.done, p.failed, int(*p.job.Spec.Completions)) {
		if len(p.create) == missing {
			return
		}
		if taken[i] {
			continue
		}
		if left := p.pause(fmt.Sprint("index ", i), p.record.Indexes[i]); left > 0 {
			p.lookAgain(left)
			continue
		}
		p.create = append(p.create, i)
	}
}

// evict has the Pods go that are to leave their nodes.
func (p *plan) evict(running []*worker) {
	for _, w := range running {
		if w.Evicted != "" && !p.stops(w) {
			p.stop = append(p.stop, removal{worker: w, why: w.Evicted, moves: true})
		}
	}
}

func (p *plan) stops(w *worker) bool {
	for _, r := range p.stop {
		if r.worker == w {
			return true
		}
	}
	return false
}
