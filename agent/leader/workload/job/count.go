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

// endOf says how a Pod that has ended did so, nil if the cluster or a person ended it: that is
// nothing that its program has done. before tells that it had ended when it was deleted.
func endOf(p *corev1.Pod, before bool) *end { //nolint:revive // one of two facts
	if p.DeletionTimestamp != nil && !before {
		return nil
	}
	out := &end{full: p}
	for i := range p.Status.ContainerStatuses {
		if t := p.Status.ContainerStatuses[i].State.Terminated; t != nil && out.exit == 0 {
			out.exit = t.ExitCode
		}
	}
	evicted := core.PodCondition(p, corev1.DisruptionTarget)
	if p.Status.Phase == corev1.PodSucceeded {
		if evicted.Status == corev1.ConditionTrue && evicted.Reason == object.ReasonShutdown {
			return nil // many programs exit with 0 when their machine tells them to end
		}
		return out
	}
	out.failed = true
	problem := core.ProblemOf(p)
	out.why = cmp.Or(problem.Text(), "it has failed")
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
	if p.Status.Reason != "" { // it took more than it may, or its own deadline is over
		return out
	}
	return nil
}

// count takes note of the Pods that have ended.
func (p *plan) count() {
	for _, w := range p.workers {
		switch {
		case w.Preempted != "":
			p.preempted(w)
		case w.gone && !w.Finished():
			const why = "its node was lost, removed or without an agent"
			if (w.stopped || !p.failsByRule(w, why)) && w.Evicted == "" { // else it was counted when it was stopped
				p.moved(w, why)
			}
		case !w.Finished():
		case w.end == nil && w.Deleting: // its node is about to say that it is gone
		case w.end == nil:
			p.counted = append(p.counted, w)
			if why := cmp.Or(w.Evicted, "its node went down"); !p.failsByRule(w, why) {
				p.moved(w, why)
			}
		case w.end.failed:
			p.counted = append(p.counted, w)
			p.countFailure(w, w.end)
		default:
			p.countSuccess(w)
		}
	}
}

// failsByRule counts a Pod that the cluster ended as failed, if a rule on the condition
// DisruptionTarget asks for that. No other rule speaks of it: its exit code is not its own.
func (p *plan) failsByRule(w *worker, why string) bool {
	pod := &corev1.Pod{}
	pod.Namespace, pod.Name = w.Key.Namespace, w.Key.Name
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}
	if action, _, matched := actionOn(p.job.Spec.PodFailurePolicy, pod); matched == "" || action == batchv1.PodFailurePolicyActionIgnore {
		return false
	}
	p.countFailure(w, &end{full: pod, failed: true, why: why})
	return true
}

// evicted takes note of a Pod that is told to leave its node. That is known only once the step is
// planned, so the next one draws the conclusions.
func (p *plan) evicted(w *worker, why string) {
	if !p.failsByRule(w, why) {
		p.moved(w, why)
		return
	}
	if p.ending != nil {
		p.conclude()
	}
	p.writeIndexes()
}

// preempted takes note, once, of a Pod that is being stopped for a more important one.
func (p *plan) preempted(w *worker) {
	if w.Labels[labelPreempted] != "" {
		return
	}
	if !p.failsByRule(w, w.Preempted) {
		p.moved(w, w.Preempted)
	}
	p.counted = append(p.counted, w)
}

// moved notes that the cluster ended a Pod, and that another takes its place.
func (p *plan) moved(w *worker, why string) {
	p.record.Moved++
	p.record.LastMoved = fmt.Sprintf("pod %s left %s, as %s", w.Key.Name, cmp.Or(w.Node, "the queue"), why)
}

func (p *plan) countSuccess(w *worker) {
	p.record.Run = batch.Failures{}
	p.record.LastPod, p.record.LastExit = w.Key.Name, 0
	if w.index == noIndex {
		p.job.Status.Succeeded++
		p.counted = append(p.counted, w)
		return
	}
	if n := p.job.Spec.Completions; n != nil && w.index < int(*n) && !p.failed.Has(w.index) { // else it was made before there were fewer
		p.done = p.done.With(w.index)                // which says that it is counted
		p.job.Status.Succeeded = int32(p.done.Len()) //nolint:gosec // bounded by completions
	}
	delete(p.record.Indexes, w.index)
}

func (p *plan) countFailure(w *worker, e *end) {
	r, now := &p.record, controller.Stamp(p.now)
	r.LastPod, r.LastExit, r.LastFailed, r.LastWhy = w.Key.Name, e.exit, w.Key.Name, e.why
	action, rule, matched := actionOn(p.job.Spec.PodFailurePolicy, e.full)
	w.ignored = action == batchv1.PodFailurePolicyActionIgnore
	if w.ignored && core.PodCondition(e.full, corev1.DisruptionTarget).Status == corev1.ConditionTrue {
		return // it had to leave its node anyway: the next one starts elsewhere at once
	}
	add := func(f batch.Failures) batch.Failures {
		if f.Last = now; w.ignored {
			f.Ignored++
		} else {
			f.N++
		}
		return f
	}
	if r.Run = add(r.Run); !w.ignored {
		p.job.Status.Failed++
	}
	if action == batchv1.PodFailurePolicyActionFailJob {
		p.end(batchv1.JobFailed, batchv1.JobReasonPodFailurePolicy, fmt.Sprintf("%s matching FailJob rule at index %d", matched, rule))
		return
	}
	limit := p.job.Spec.BackoffLimitPerIndex
	if limit == nil || w.index == noIndex || p.done.Has(w.index) {
		return
	}
	of := add(p.record.Indexes[w.index])
	if of.N > int(*limit) || action == batchv1.PodFailurePolicyActionFailIndex {
		p.failed = p.failed.With(w.index)
		delete(p.record.Indexes, w.index)
		return
	}
	if r.Indexes == nil {
		r.Indexes = map[int]batch.Failures{}
	}
	r.Indexes[w.index] = of
}

// actionOn finds the rule of a policy that speaks of how a Pod failed, and what matched. Without one
// the failure counts.
func actionOn(policy *batchv1.PodFailurePolicy, pod *corev1.Pod) (action batchv1.PodFailurePolicyAction, rule int, matched string) {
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
