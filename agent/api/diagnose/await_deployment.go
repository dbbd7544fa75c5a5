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
	s := Progress{Summary: readyCount(rollout.Current(), pods, st.AvailableReplicas, want) + core.PullSuffix(pods)}
	observed := st.ObservedGeneration >= max(req.GetGeneration(), d.Generation) && dg.observed(rollout)
	if !observed {
		s.Summary = "" // the counts belong to the previous spec
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil { // do not report problems of terminating Pods
			s.unready = append(s.unready, p)
			continue
		}
		if cannotStart(p) && rollout.Current() != nil && rollout.Current().Status.Healthy == nil {
			s.unready = append(s.unready, p) // the revision will fail and report the cause
			continue
		}
		s.addPod(p)
	}
	slices.SortStableFunc(s.unready, apps.WorstFirst(pods))
	if !observed {
		return s, nil
	}
	if reason := missingConfig(d); reason != "" {
		s.Summary += ", because " + reason
	}
	missing := apps.MissingConfig(d)
	if d.Spec.Paused {
		missing = "" // pausing blocks the rollout anyway
	}
	onlyCounts := req.GetScaled() && (missing != "" || heldReasons[apps.Progress(d).Reason])
	// The status may be older than the revisions: a change of a ConfigMap does not raise the generation.
	updated := st.UpdatedReplicas == want && !hasOldPods(rollout.Current(), pods)
	ready := st.Replicas == want && st.AvailableReplicas == want && (updated || onlyCounts)
	s.Done = ready && len(pods) == int(want)
	if ready {
		s.stopping = len(pods) - int(want)
		s.mayEndEarly = req.GetScaled() && want > 0
	}
	switch {
	case missing != "" && (!req.GetScaled() || rollout.Current() == nil):
		s.Missing = missing
		s.missingHint = missingConfigHint(rollout)
	case len(s.unready) > 0:
		s.Missing = dg.missingFor(s.unready[0])
	}
	if onlyCounts {
		if s.Done {
			s.Summary = fmt.Sprintf("%d of %d ready", st.AvailableReplicas, want)
			s.Lines = append(s.Lines, apps.RolloutText(d))
		}
		return s, nil
	}
	if missing == "" { // if configuration is missing, the status describes an older revision
		dg.rolloutOutcome(&s, rollout)
		s.failIfStopped(rollout.Current(), pods)
		if !req.GetScaled() {
			dg.failIfPortClosed(&s, pods)
			s.warnIfNotListening(pods)
			s.warnAboutHostPaths(pods, dg.Cfg.Now())
		}
	}
	return s, nil
}

// missingConfigHint returns the hint for a change that is blocked by a missing ConfigMap or Secret.
func missingConfigHint(rollout *object.Rollout) string {
	name := "deploy/" + rollout.Deployment.Name + backend.NamespaceFlag(rollout.Deployment.Namespace)
	if rollout.Current() == nil {
		return `for details, run "skein explain ` + name + "\""
	}
	return `cancel the change with "skein rollout abort ` + name + "\""
}

// cannotStart reports whether a container of p has a permanent start error.
func cannotStart(p *corev1.Pod) bool {
	return core.ProblemOf(p).Reason == core.ReasonStartError
}

// observed reports whether the leader has processed the Deployment's current spec, including the
// contents of its ConfigMaps and Secrets.
func (dg *Diagnoser) observed(r *object.Rollout) bool {
	if r.Deployment.Spec.Paused || missingConfig(r.Deployment) != "" {
		return true
	}
	if r.RollbackTarget != nil {
		return r.RollbackTarget.Wanted == dg.rollouts.DesiredHash(r.Deployment)
	}
	newest := r.Current()
	return newest != nil && newest.Hash() == dg.rollouts.DesiredHash(r.Deployment)
}

// readyCount summarizes the ready Pods of rev, and the old Pods that are still serving.
func readyCount(rev *object.Revision, pods []*corev1.Pod, available, want int32) string {
	ready := readyPodsOf(rev, pods)
	var all int32
	for _, p := range pods {
		if core.PodReady(p) {
			all++
		}
	}
	if old := all - ready; rev != nil && old > 0 {
		serving := fmt.Sprintf("%d old Pods still serving", old)
		if old == 1 {
			serving = "1 old Pod still serving"
		}
		return fmt.Sprintf("%d of %d replaced, %s", min(ready, rev.Status.AvailableReplicas), want, serving)
	}
	return fmt.Sprintf("%d of %d ready", min(ready, available), want)
}

// hasOldPods reports whether a Pod of another revision than rev is still serving.
func hasOldPods(rev *object.Revision, pods []*corev1.Pod) bool {
	if rev == nil {
		return false
	}
	return slices.ContainsFunc(pods, func(p *corev1.Pod) bool {
		return p.DeletionTimestamp == nil && core.PodReady(p) && !metav1.IsControlledBy(p, rev)
	})
}

// readyPodsOf counts the ready Pods of a revision.
func readyPodsOf(rev *object.Revision, pods []*corev1.Pod) int32 {
	n := int32(0)
	for _, p := range pods {
		if rev != nil && core.PodReady(p) && metav1.IsControlledBy(p, rev) {
			n++
		}
	}
	return n
}

// heldReasons lists the reasons of the Progressing condition with which a Deployment may have the
// desired number of Pods although not all of them belong to the requested revision.
var heldReasons = map[string]bool{object.ReasonRolledBack: true, object.ReasonCanary: true, object.ReasonPaused: true}

// rolloutOutcome ends the wait if the rollout has finished or is waiting for the user.
func (dg *Diagnoser) rolloutOutcome(s *Progress, rollout *object.Rollout) {
	d := rollout.Deployment
	name := "deploy/" + d.Name + backend.NamespaceFlag(d.Namespace)
	progress := apps.Progress(d)
	message := strings.Join(strings.Fields(progress.Message), " ")
	reason := progress.Reason
	if d.Spec.Paused && rollout.RollbackTarget != nil && rollout.RollbackTarget.Wanted != dg.rollouts.DesiredHash(d) {
		reason = object.ReasonPaused // a newer change is waiting for the rollout to be resumed
	}
	switch reason {
	case object.ReasonRollingBack, object.ReasonRolledBack, object.ReasonRevFailed, object.ReasonProgressDeadline:
		failed := rollout.Desired()
		if failed != nil && failed.Status.Failure != nil {
			s.Lines = append(s.Lines, failed.Status.Failure.Lines()...)
		}

		s.Done = progress.Reason != object.ReasonRollingBack
		if !s.Done {
			s.Lines = append(s.Lines, rollbackText(rollout, failed, message))
			dg.warnAboutData(s, d)
			return
		}
		s.ExitCode = backend.ExitPending
		s.Error = message
		s.Hint = dg.failureHint(rollout)
		if dg.returnedWithMore(d) || dg.isHeld(d.Namespace) {
			s.Hint = `for details, run "skein explain ` + name + `"; to retry, apply the project again`
		}
		dg.warnAboutData(s, d)
		if progress.Reason == object.ReasonRolledBack {
			s.ExitCode = exitRolledBack
			s.Summary = "" // the summary counts Pods of the old revision
		}
	case object.ReasonCanary:
		if d.Annotations[object.AnnotationPromoted] != dg.rollouts.DesiredHash(d) { // otherwise the promotion is still pending
			s.Done = true
			s.Summary = ""
			s.Lines = append(s.Lines, fmt.Sprintf(`%s; continue with "skein rollout promote %s" or cancel with "skein rollout abort %s"`, message, name, name))
		}
	default:
		if d.Spec.Paused && !s.Done {
			s.Done = true
			s.Summary = ""
			s.Lines = append(s.Lines, `paused: to roll out the change, run "skein rollout resume `+name+"\"")
		}
	}
}

// rollbackText describes a failed revision while it is being rolled back.
func rollbackText(rollout *object.Rollout, failed *object.Revision, message string) string {
	current := rollout.Current()
	if failed == nil || failed.Status.Failure == nil || current == nil || current == failed {
		return message
	}
	return fmt.Sprintf("revision %d failed: %s; rolling back to revision %d", failed.Spec.Number, failed.Status.Failure.Message, current.Spec.Number)
}

// probeFailure returns the probe error of a running Pod, or "" if its probes pass or have not run
// yet.
func probeFailure(p *corev1.Pod) string {
	if c := core.PodCondition(p, corev1.ContainersReady); c.Reason == core.ReasonProbeFailing {
		return c.Message
	}
	return ""
}

// showOutput adds the last output of a running Pod that fails its probes to progress, at most once
// per wait. If the rollout fails, the Pod is deleted and its output is lost.
func (dg *Diagnoser) showOutput(ctx context.Context, reporter *Reporter, progress *Progress) {
	if reporter.outputPod != "" || len(progress.unready) == 0 || probeFailure(progress.unready[0]) == "" {
		return
	}
	p := progress.unready[0]
	reporter.outputPod = p.Name
	if lines := dg.containers.Tail(ctx, p, maxLastLines); len(lines) > 0 {
		progress.Lines = append(progress.Lines, "pod/"+p.Name+": last output:\n  "+strings.Join(lines, "\n  "))
	}
}

// maxLastLines is the maximum number of output lines shown for a failed container.
const maxLastLines = 10

// lastOutputs returns the last output of each failed container of a Pod.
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

// missingConfig returns the message about missing configuration that blocks a new revision, or "".
func missingConfig(d *appsv1.Deployment) string {
	if c := apps.Condition(d, object.ConfigMissing); c.Status == corev1.ConditionTrue {
		return c.Message
	}
	return ""
}

// isHeld reports whether the project in a namespace is held, so that it accepts no undo.
func (dg *Diagnoser) isHeld(namespace string) bool {
	h, err := object.ReadHistory(dg.Cfg.Consensus.Store(), object.ProjectHistoryKey(namespace))
	return err == nil && h.Hold != nil
}

// changedSinceRelease reports whether a command such as "set env" has changed the template of a Compose
// service. An apply does not retry such a change, because the project's files lack it.
func (dg *Diagnoser) changedSinceRelease(d *appsv1.Deployment) bool {
	h, err := object.ReadHistory(dg.Cfg.Consensus.Store(), object.ProjectHistoryKey(d.Namespace))
	if err != nil || h.Run == nil {
		return false // it only affects a hint
	}

	step := h.Run.Step(d.Name)
	template, _ := object.PodTemplateOf(d)
	return step != nil && step.Program != object.ProgramHash(template)
}

// failureHint returns the hint for a failed revision.
func (dg *Diagnoser) failureHint(rollout *object.Rollout) string {
	d := rollout.Deployment
	name := "deploy/" + d.Name + backend.NamespaceFlag(d.Namespace)
	hint := `for details, run "skein explain ` + name + "\""
	switch failed := rollout.Desired(); {
	case rollout.Hazard() != "":
		return hint // an undo without the data could damage it
	case object.IsRolledBackService(d) && !dg.changedSinceRelease(d):
		return hint + "; to retry, apply the project again"
	case apps.Progress(d).Reason == object.ReasonRolledBack && failed != nil:
		return fmt.Sprintf(`%s; retry with "skein rollout undo %s --to-revision %d"`, hint, name, failed.Spec.Number)
	case apps.Progress(d).Reason == object.ReasonRolledBack:
		return hint + `; retry with "skein restart ` + name + "\""
	case rollout.LastGood() != nil:
		return fmt.Sprintf(`%s; roll back with "skein rollout undo %s --to-revision %d"`, hint, name, rollout.LastGood().Spec.Number)
	}
	return hint
}
