package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// exitRolledBack is the exit code of a rollout that failed and was rolled back.
const exitRolledBack = 4

func (dg *Diagnoser) deploymentProgress(d *appsv1.Deployment, req *skeinv1.AwaitRequest) (Progress, error) {
	pods, err := dg.PodsOwnedBy(d.Namespace, string(d.UID))
	if err != nil {
		return Progress{}, err
	}
	want := int32(1)
	if d.Spec.Replicas != nil {
		want = *d.Spec.Replicas
	}
	rollout, err := dg.rollouts.RolloutOf(d)
	if err != nil {
		return Progress{}, err
	}
	st := d.Status
	s := Progress{Summary: readyCount(rollout.Current(), pods, st.AvailableReplicas, want)}
	observed := st.ObservedGeneration >= max(req.GetGeneration(), d.Generation) && dg.observed(rollout)
	if !observed {
		s.Summary = "" // the numbers are those of what was wanted before
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil { // it is held against nobody how an old one was
			s.unready = append(s.unready, p)
			continue
		}
		if cannotStart(p) && rollout.Current() != nil && rollout.Current().Status.Healthy == nil {
			s.unready = append(s.unready, p) // its revision fails with it, which tells why
			continue
		}
		s.addPod(p)
	}
	slices.SortStableFunc(s.unready, apps.WorstFirst(pods))
	if !observed {
		return s, nil
	}
	if why := missingConfig(d); why != "" {
		s.Summary += ", as " + why
	}
	lacks := apps.Lacks(d)
	if d.Spec.Paused {
		lacks = "" // which holds it anyhow
	}
	onlyCounts := req.GetScaled() && (lacks != "" || heldReasons[apps.Progress(d).Reason])
	ready := st.Replicas == want && st.AvailableReplicas == want && (st.UpdatedReplicas == want || onlyCounts)
	if s.Done = ready && len(pods) == int(want); ready {
		s.stopping, s.enough = len(pods)-int(want), req.GetScaled() && want > 0
	}
	switch {
	case lacks != "" && (!req.GetScaled() || rollout.Current() == nil):
		s.Lacks, s.lacksHint = lacks, lacksHint(rollout)
	case len(s.unready) > 0:
		s.Lacks = dg.missingFor(s.unready[0])
	}
	if onlyCounts {
		if s.Done {
			s.Summary = fmt.Sprintf("%d of %d ready", st.AvailableReplicas, want)
			s.Lines = append(s.Lines, apps.RolloutText(d))
		}
		return s, nil
	}
	if lacks == "" { // else the leader has judged an older revision
		dg.rolloutOutcome(&s, rollout)
		s.failIfStopped(rollout.Current(), pods)
	}
	return s, nil
}

// lacksHint says how to have a Deployment without the change that cannot be made.
func lacksHint(rollout *object.Rollout) string {
	name := "deploy/" + rollout.Deployment.Name + backend.InOther(rollout.Deployment.Namespace)
	if rollout.Current() == nil {
		return "see more with \"skein explain " + name + "\""
	}
	return "drop the change with \"skein rollout abort " + name + "\""
}

// cannotStart tells whether a container of a Pod fails to start for good.
func cannotStart(p *corev1.Pod) bool {
	return core.ProblemOf(p).Reason == core.ReasonStartError
}

// observed tells whether the leader has seen what a Deployment asks for, of which the
// contents of ConfigMaps and Secrets are a part.
func (dg *Diagnoser) observed(r *object.Rollout) bool {
	if r.Deployment.Spec.Paused || missingConfig(r.Deployment) != "" {
		return true
	}
	if r.RollbackTarget != nil {
		return r.RollbackTarget.Wanted == dg.rollouts.WantedHash(r.Deployment)
	}
	newest := r.Current()
	return newest != nil && newest.Hash() == dg.rollouts.WantedHash(r.Deployment)
}

// readyCount counts the Pods that are as wanted, and those of before that serve until then.
func readyCount(rev *object.Revision, pods []*corev1.Pod, available, want int32) string {
	ready, all := readyPodsOf(rev, pods), int32(0)
	for _, p := range pods {
		if core.PodReady(p) {
			all++
		}
	}
	if old := all - ready; rev != nil && old > 0 {
		serve := fmt.Sprintf("%d old ones serve", old)
		if old == 1 {
			serve = "1 old one serves"
		}
		return fmt.Sprintf("%d of %d replaced, %s", min(ready, rev.Status.AvailableReplicas), want, serve)
	}
	return fmt.Sprintf("%d of %d ready", min(ready, available), want)
}

// readyPodsOf counts the Pods of a revision that are ready.
func readyPodsOf(rev *object.Revision, pods []*corev1.Pod) int32 {
	n := int32(0)
	for _, p := range pods {
		if rev != nil && core.PodReady(p) && metav1.IsControlledBy(p, rev) {
			n++
		}
	}
	return n
}

// heldReasons are the reasons why Pods are not of the revision that is asked for, though
// as many run as are wanted.
var heldReasons = map[string]bool{object.ReasonRolledBack: true, object.ReasonCanary: true, object.ReasonPaused: true}

// rolloutOutcome ends the wait where the leader has said how the rollout ended, or that it waits
// for somebody itself.
func (dg *Diagnoser) rolloutOutcome(s *Progress, rollout *object.Rollout) {
	d := rollout.Deployment
	name := "deploy/" + d.Name + backend.InOther(d.Namespace)
	progress := apps.Progress(d)
	says := strings.Join(strings.Fields(progress.Message), " ")
	reason := progress.Reason
	if d.Spec.Paused && rollout.RollbackTarget != nil && rollout.RollbackTarget.Wanted != dg.rollouts.WantedHash(d) {
		reason = object.ReasonPaused // something else is asked for by now, and waits
	}
	switch reason {
	case object.ReasonRollingBack, object.ReasonRolledBack, object.ReasonRevFailed, object.ReasonTooSlow:
		failed := rollout.Asked()
		if failed != nil && failed.Status.Failure != nil {
			s.Lines = append(s.Lines, failed.Status.Failure.Lines()...)
		}
		if s.Done = progress.Reason != object.ReasonRollingBack; !s.Done {
			s.Lines = append(s.Lines, rollbackText(rollout, failed, says))
			return
		}
		s.ExitCode, s.Error, s.Hint = backend.ExitPending, says, failureHint(rollout)
		if progress.Reason == object.ReasonRolledBack {
			s.ExitCode, s.Summary = exitRolledBack, "" // that counts Pods of the old revision
		}
	case object.ReasonCanary:
		if d.Annotations[object.AnnotationPromoted] != dg.rollouts.WantedHash(d) { // else the leader has not seen it yet
			s.Done, s.Summary = true, ""
			s.Lines = append(s.Lines, fmt.Sprintf("%s; go on with \"skein rollout promote %s\", or back with \"skein rollout abort %s\"", says, name, name))
		}
	default:
		if d.Spec.Paused && !s.Done {
			s.Done, s.Summary = true, ""
			s.Lines = append(s.Lines, "paused: the change waits for \"skein rollout resume "+name+"\"")
		}
	}
}

// rollbackText tells of a revision that failed while the one before comes back.
func rollbackText(rollout *object.Rollout, failed *object.Revision, says string) string {
	current := rollout.Current()
	if failed == nil || failed.Status.Failure == nil || current == nil || current == failed {
		return says
	}
	return fmt.Sprintf("revision %d has failed: %s, going back to revision %d", failed.Spec.Number, failed.Status.Failure.Message, current.Spec.Number)
}

// probeFailure is what a Pod whose containers run answers to its probes, "" if they are fine,
// or nobody knows yet.
func probeFailure(p *corev1.Pod) string {
	if c := core.PodCondition(p, corev1.ContainersReady); c.Reason == core.ReasonProbeFailing {
		return c.Message
	}
	return ""
}

// showOutput adds the last lines of a Pod that runs and is not well, once: when it is
// given up they are gone with it.
func (dg *Diagnoser) showOutput(ctx context.Context, told *Reporter, look *Progress) {
	if told.shown != "" || len(look.unready) == 0 || probeFailure(look.unready[0]) == "" {
		return
	}
	p := look.unready[0]
	told.shown = p.Name
	if lines := dg.containers.Tail(ctx, p, maxLastLines); len(lines) > 0 {
		look.Lines = append(look.Lines, "pod/"+p.Name+": last output:\n  "+strings.Join(lines, "\n  "))
	}
}

// maxLastLines bounds the lines of output that are shown of a container that failed.
const maxLastLines = 10

// lastOutputs are the last lines of those containers of a Pod that went wrong.
func lastOutputs(p *corev1.Pod) []string {
	if p.DeletionTimestamp != nil {
		return nil
	}
	var out []string
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		t := s.State.Terminated
		if t == nil {
			t = s.LastTerminationState.Terminated
		}
		if t == nil || t.ExitCode == 0 || strings.TrimSpace(t.Message) == "" {
			continue
		}
		lines := strings.Split(strings.TrimRight(t.Message, "\n"), "\n")
		out = append(out, apps.LastOutput(p.Name, s.Name, lines[max(0, len(lines)-maxLastLines):]))
	}
	return out
}

// missingConfig tells what keeps a Deployment from making a new revision, "" if nothing does.
func missingConfig(d *appsv1.Deployment) string {
	if c := apps.Condition(d, object.ConfigMissing); c.Status == corev1.ConditionTrue {
		return c.Message
	}
	return ""
}

// failureHint says what to do about a revision that has failed.
func failureHint(rollout *object.Rollout) string {
	d := rollout.Deployment
	name := "deploy/" + d.Name + backend.InOther(d.Namespace)
	hint := "see why with \"skein explain " + name + "\""
	switch failed := rollout.Asked(); {
	case apps.Progress(d).Reason == object.ReasonRolledBack && failed != nil:
		return fmt.Sprintf("%s; try it again with \"skein rollout undo %s --to-revision %d\"", hint, name, failed.Spec.Number)
	case apps.Progress(d).Reason == object.ReasonRolledBack:
		return hint + "; try it again with \"skein restart " + name + "\""
	case rollout.Good() != nil:
		return hint + ", or go back with \"skein rollout undo " + name + "\""
	}
	return hint
}
