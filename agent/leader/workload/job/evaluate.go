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

// imagePullGracePeriod is how long a registry must reject an image before the Job fails. The delay
// allows for an image that is pushed shortly after the Job's manifest is applied.
const imagePullGracePeriod = 10 * time.Minute

// setResult records why the Job should finish. The first reason wins.
func (p *plan) setResult(condType batchv1.JobConditionType, reason, message string) {
	if p.result == nil {
		p.result = &batchv1.JobCondition{Type: condType, Status: corev1.ConditionTrue, Reason: reason, Message: message}
	}
}

// evaluate decides whether the Job should finish. It applies the same rules as Kubernetes, in the
// same order.
func (p *plan) evaluate() {
	for _, c := range p.job.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == batchv1.JobFailureTarget:
			p.result = &batchv1.JobCondition{Type: batchv1.JobFailed, Status: c.Status, Reason: c.Reason, Message: c.Message}
			return
		case c.Type == batchv1.JobSuccessCriteriaMet:
			p.result = &batchv1.JobCondition{Type: batchv1.JobComplete, Status: c.Status, Reason: c.Reason, Message: c.Message}
			return
		}
	}
	p.checkBackoffLimit()
	p.checkDeadline()
	p.checkStuck()
	if p.result != nil {
		return
	}
	if batch.IsIndexed(&p.job.Spec) {
		p.checkIndexes()
	}
	if p.isComplete() {
		p.setResult(batchv1.JobComplete, batchv1.JobReasonCompletionsReached, "Reached expected number of succeeded pods")
	}
}

func (p *plan) checkBackoffLimit() {
	failures := int(p.job.Status.Failed)
	if p.job.Spec.Template.Spec.RestartPolicy == corev1.RestartPolicyOnFailure {
		for _, w := range p.workers {
			if w.occupiesSlot() {
				failures += max(w.Restarts, w.InitRetries)
			}
		}
	}
	if limit := p.job.Spec.BackoffLimit; limit != nil && failures > int(*limit) {
		message := "Job has reached the specified backoff limit"
		if p.record.LastWhy != "" {
			message += fmt.Sprintf("; pod %s: %s", p.record.LastFailed, p.record.LastWhy)
		}
		p.setResult(batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded, message)
	}
}

func (p *plan) checkDeadline() {
	limit := p.job.Spec.ActiveDeadlineSeconds
	start := p.job.Status.StartTime
	if limit == nil || start == nil || p.suspended() {
		return
	}
	if left := time.Duration(*limit)*time.Second - p.since("began", start.Time); left > 0 {
		p.requeueIn(left)
		return
	}
	p.setResult(batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded, "Job was active longer than specified deadline")
}

// checkStuck sets the Stuck condition if a Pod cannot run. It fails the Job if retrying is
// pointless, because the program cannot be started or the registry keeps reporting that the image
// does not exist.
func (p *plan) checkStuck() {
	var worst *worker
	for _, w := range p.workers {
		if w.occupiesSlot() && !w.Deleting && w.Problem != nil && (w.Problem.Severity == core.Fatal || w.Problem.Severity == core.Blocked) &&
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
	left := imagePullGracePeriod - time.Since(worst.CreatedAt)
	if worst.Problem.Reason == core.ReasonStartError {
		left = 0
	}
	if left > 0 {
		p.requeueIn(left)
		return
	}
	p.setResult(batchv1.JobFailed, worst.Problem.Reason, text)
}

func (p *plan) checkIndexes() {
	spec := &p.job.Spec
	if limit := spec.MaxFailedIndexes; limit != nil && p.failed.Len() > int(*limit) {
		p.setResult(batchv1.JobFailed, batchv1.JobReasonMaxFailedIndexesExceeded, "Job has exceeded the specified maximal number of failed indexes")
		return
	}
	if spec.SuccessPolicy != nil {
		for i, r := range spec.SuccessPolicy.Rules {
			if meets(p.done, &r) {
				p.setResult(batchv1.JobComplete, batchv1.JobReasonSuccessPolicy, fmt.Sprintf("Matched rules at index %d", i))
				return
			}
		}
	}
	if n := p.failed.Len(); n > 0 && n+p.done.Len() >= int(*spec.Completions) {
		p.setResult(batchv1.JobFailed, batchv1.JobReasonFailedIndexes, "Job has failed indexes")
	}
}

// meets reports whether enough of a rule's indexes have succeeded.
func meets(done batch.Indexes, r *batchv1.SuccessPolicyRule) bool {
	n := done.Len()
	want := math.MaxInt
	if r.SucceededIndexes != nil {
		named, err := batch.ParseIndexes(*r.SucceededIndexes)
		if err != nil {
			return false // validation rejects this
		}
		n = done.Common(named)
		want = named.Len()
	}
	if r.SucceededCount != nil {
		want = int(*r.SucceededCount)
	}
	return n >= want
}

// isComplete reports whether enough Pods have succeeded. If completions is not set, the Job is
// complete once one Pod has succeeded and no other Pod is running.
func (p *plan) isComplete() bool {
	if n := p.job.Spec.Completions; n != nil {
		return p.job.Status.Succeeded >= *n
	}
	for _, w := range p.workers {
		if w.occupiesSlot() {
			return false
		}
	}
	return p.job.Status.Succeeded > 0
}

// Backoff after a failure, as in Kubernetes. It doubles with each further failure.
const (
	initialBackoff = 10 * time.Second
	maxBackoff     = 10 * time.Minute
)

// backoff returns how much longer the next Pod must wait after the given failures.
func (p *plan) backoff(name string, f batch.Failures) time.Duration {
	n := f.N + f.Ignored
	if n == 0 {
		return 0
	}
	return min(maxBackoff, initialBackoff<<min(n-1, 10)) - p.since(name, f.Last.Time)
}

// scale plans the creations and removals needed to run the desired number of Pods.
func (p *plan) scale() {
	overlaps := batch.Overlaps(&p.job.Spec)
	taken := map[int]bool{}
	running := []*worker{}
	occupied := 0
	for _, w := range p.workers {
		if !w.occupiesSlot() {
			continue
		}
		if !w.Deleting {
			running = append(running, w)
		}
		if !w.Deleting || !overlaps {
			occupied++
			taken[w.index] = true
		}
	}
	want := int(*p.job.Spec.Parallelism)
	switch n := p.job.Spec.Completions; {
	case n != nil:
		want = min(want, int(*n)-int(p.job.Status.Succeeded)-p.failed.Len())
	case p.job.Status.Succeeded > 0:
		want = min(want, occupied) // the Job is about to finish
	}
	for i := len(running) - 1; i >= 0 && len(running)-len(p.stop) > want; i-- {
		p.stop = append(p.stop, removal{worker: running[i], why: "fewer parallel Pods are needed"})
	}
	p.evict(running)
	missing := want - occupied
	if missing <= 0 {
		return
	}
	if p.job.Spec.BackoffLimitPerIndex == nil {
		if left := p.backoff("failed", p.record.Run); left > 0 {
			p.requeueIn(left)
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
		if left := p.backoff(fmt.Sprint("index ", i), p.record.Indexes[i]); left > 0 {
			p.requeueIn(left)
			continue
		}
		p.create = append(p.create, i)
	}
}

// evict plans the removal of evicted Pods.
func (p *plan) evict(running []*worker) {
	for _, w := range running {
		if w.Evicted != "" && !p.isStopping(w) {
			p.stop = append(p.stop, removal{worker: w, why: w.Evicted, moves: true})
		}
	}
}

func (p *plan) isStopping(w *worker) bool {
	for _, r := range p.stop {
		if r.worker == w {
			return true
		}
	}
	return false
}
