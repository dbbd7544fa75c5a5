package job

import (
	"cmp"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
)

// outcomeOf returns how a finished Pod ended. It returns nil if the cluster or a user terminated
// the Pod, because the Pod's program did not cause the exit. finishedFirst is true if the Pod had
// finished before it was deleted.
func outcomeOf(p *corev1.Pod, finishedFirst bool) *outcome {
	if p.DeletionTimestamp != nil && !finishedFirst {
		return nil
	}
	out := &outcome{pod: p}
	for i := range p.Status.ContainerStatuses {
		if t := p.Status.ContainerStatuses[i].State.Terminated; t != nil && out.exit == 0 {
			out.exit = t.ExitCode
		}
	}
	evicted := core.PodCondition(p, corev1.DisruptionTarget)
	if p.Status.Phase == corev1.PodSucceeded {
		if evicted.Status == corev1.ConditionTrue && evicted.Reason == object.ReasonShutdown {
			return nil // many programs exit with 0 when signaled during a node shutdown
		}
		return out
	}
	out.failed = true
	problem := core.ProblemOf(p)
	out.why = cmp.Or(problem.Text(), "the Pod failed")
	if p.Status.Reason == object.ReasonNodeLost {
		return nil
	}
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			if core.OwnExits(p, &list[i]) > 0 {
				return out
			}
		}
	}
	if p.Status.Reason != "" { // the Pod exceeded a resource limit or its activeDeadlineSeconds
		return out
	}
	return nil
}

// count records the Pods that have finished.
func (p *plan) count() {
	for _, w := range p.workers {
		switch {
		case w.Preempted != "":
			p.preempted(w)
		case w.gone && !w.Finished():
			const why = "its node was lost, was removed or had no running agent"
			if (w.stopped || !p.failsByRule(w, why)) && w.Evicted == "" { // an evicted Pod was already counted when it was stopped
				p.moved(w, why)
			}
		case !w.Finished():
		case w.outcome == nil && w.Deleting: // its node is about to confirm the deletion
		case w.outcome == nil:
			p.counted = append(p.counted, w)
			if why := cmp.Or(w.Evicted, "its node went down"); !p.failsByRule(w, why) {
				p.moved(w, why)
			}
		case w.outcome.failed:
			p.counted = append(p.counted, w)
			p.countFailure(w, w.outcome)
		default:
			p.countSuccess(w)
		}
	}
}

// failsByRule handles a Pod that the cluster terminated. It counts the Pod as failed if a
// podFailurePolicy rule on the DisruptionTarget condition requires that, and reports whether it did
// so. Other rules do not apply, because the program did not cause the exit code.
func (p *plan) failsByRule(w *worker, why string) bool {
	pod := &corev1.Pod{}
	pod.Namespace = w.Key.Namespace
	pod.Name = w.Key.Name
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}
	if action, _, matched := matchPolicy(p.job.Spec.PodFailurePolicy, pod); matched == "" || action == batchv1.PodFailurePolicyActionIgnore {
		return false
	}
	p.countFailure(w, &outcome{pod: pod, failed: true, why: why})
	return true
}

// evicted records a Pod that is being evicted. Whether the eviction proceeds is only known after
// the step has been planned, so the next step handles the consequences.
func (p *plan) evicted(w *worker, why string) {
	if !p.failsByRule(w, why) {
		p.moved(w, why)
		return
	}
	if p.result != nil {
		p.conclude()
	}
	p.writeIndexes()
}

// preempted records a Pod that is being preempted, unless it was already recorded.
func (p *plan) preempted(w *worker) {
	if w.Labels[labelPreempted] != "" {
		return
	}
	if !p.failsByRule(w, w.Preempted) {
		p.moved(w, w.Preempted)
	}
	p.counted = append(p.counted, w)
}

// moved records that the cluster terminated a Pod and that the Pod will be replaced.
func (p *plan) moved(w *worker, why string) {
	p.record.Moved++
	p.record.LastMoved = fmt.Sprintf("pod %s left %s because %s", w.Key.Name, cmp.Or(w.Node, "the scheduling queue"), why)
}

func (p *plan) countSuccess(w *worker) {
	p.record.Run = batch.Failures{}
	p.record.LastPod = w.Key.Name
	p.record.LastExit = 0
	if w.index == noIndex {
		p.job.Status.Succeeded++
		p.counted = append(p.counted, w)
		return
	}
	if n := p.job.Spec.Completions; n != nil && w.index < int(*n) && !p.failed.Has(w.index) { // otherwise the Pod was created before completions was lowered
		p.done = p.done.With(w.index) // this marks the Pod as counted
		p.job.Status.Succeeded = int32(p.done.Len())
	}
	delete(p.record.Indexes, w.index)
}

func (p *plan) countFailure(w *worker, e *outcome) {
	r := &p.record
	now := controller.Stamp(p.now)
	r.LastPod = w.Key.Name
	r.LastExit = e.exit
	r.LastFailed = w.Key.Name
	r.LastWhy = e.why
	action, rule, matched := matchPolicy(p.job.Spec.PodFailurePolicy, e.pod)
	w.ignored = action == batchv1.PodFailurePolicyActionIgnore
	if w.ignored && core.PodCondition(e.pod, corev1.DisruptionTarget).Status == corev1.ConditionTrue {
		return // the Pod was being evicted anyway, so its replacement needs no backoff
	}
	add := func(f batch.Failures) batch.Failures {
		f.Last = now
		if w.ignored {
			f.Ignored++
		} else {
			f.N++
		}
		return f
	}

	r.Run = add(r.Run)
	if !w.ignored {
		p.job.Status.Failed++
	}
	if action == batchv1.PodFailurePolicyActionFailJob {
		p.setResult(batchv1.JobFailed, batchv1.JobReasonPodFailurePolicy, fmt.Sprintf("%s matching FailJob rule at index %d", matched, rule))
		return
	}
	limit := p.job.Spec.BackoffLimitPerIndex
	if limit == nil || w.index == noIndex || p.done.Has(w.index) {
		return
	}
	failures := add(p.record.Indexes[w.index])
	if failures.N > int(*limit) || action == batchv1.PodFailurePolicyActionFailIndex {
		p.failed = p.failed.With(w.index)
		delete(p.record.Indexes, w.index)
		return
	}
	if r.Indexes == nil {
		r.Indexes = map[int]batch.Failures{}
	}
	r.Indexes[w.index] = failures
}

// matchPolicy returns the action and index of the first rule that matches a failed Pod, and a
// description of the match. If no rule matches, the action is Count.
func matchPolicy(policy *batchv1.PodFailurePolicy, pod *corev1.Pod) (action batchv1.PodFailurePolicyAction, rule int, matched string) {
	if policy == nil {
		return batchv1.PodFailurePolicyActionCount, 0, ""
	}
	for i, r := range policy.Rules {
		if r.OnExitCodes != nil {
			if text := matchExit(r.OnExitCodes, pod); text != "" {
				return r.Action, i, text
			}
			continue
		}
		for _, want := range r.OnPodConditions {
			if c := core.PodCondition(pod, want.Type); c.Type != "" && c.Status == want.Status {
				return r.Action, i, fmt.Sprintf("Pod %s/%s has condition %s", pod.Namespace, pod.Name, c.Type)
			}
		}
	}
	return batchv1.PodFailurePolicyActionCount, 0, ""
}

func matchExit(want *batchv1.PodFailurePolicyOnExitCodesRequirement, pod *corev1.Pod) string {
	for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range list {
			s := &list[i]
			t := s.State.Terminated
			if t == nil || t.ExitCode == 0 || want.ContainerName != nil && *want.ContainerName != s.Name {
				continue
			}
			if slices.Contains(want.Values, t.ExitCode) == (want.Operator == batchv1.PodFailurePolicyOnExitCodesOpIn) {
				return fmt.Sprintf("Container %s for pod %s/%s failed with exit code %d", s.Name, pod.Namespace, pod.Name, t.ExitCode)
			}
		}
	}
	return ""
}
