package apps

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
)

// explainDeployment explains a Deployment's rollouts, scaling and Pod problems.
func explainDeployment(e *kind.Explanation, d *appsv1.Deployment, facts kind.Facts) {
	e.Object = "deploy/" + d.Name
	var revisions []*Revision
	for _, obj := range facts.Owned(d, "Revision") {
		if rev, ok := obj.(*Revision); ok {
			revisions = append(revisions, rev)
		}
	}
	pods := facts.Pods(d)
	e.State = fmt.Sprintf("%s has %d of %d replicas ready", e.Object, d.Status.ReadyReplicas, kind.Deref(d.Spec.Replicas))
	if autoscaling.Asleep(d) {
		e.State = e.Object + " is sleeping; the next request starts it"
	}
	slices.SortFunc(revisions, func(a, b *Revision) int { return cmp.Compare(b.Spec.Number, a.Spec.Number) })
	target := kind.JSONAnnotation[RollbackTarget](d, AnnotationRollbackTarget)
	missing := MissingConfig(d)
	if missing != "" {
		target = nil // the rollback applied to an older template
	}
	for _, rev := range revisions {
		if rev.Status.Failure != nil {
			explainFailure(e, d, rev, revisions, target)
		}
	}
	if target != nil && target.By == ByUndo {
		e.Add("undo", e.Now, fmt.Sprintf("A user rolled back to %s, which runs instead of the current template", revisionLabel(target.Revision, revisions)))
	}
	if a, ok := facts.Scaler(d).(*autoscalingv2.HorizontalPodAutoscaler); ok {
		if all := autoscaling.Decisions(a); len(all) > 0 {
			last := all[len(all)-1]
			e.Add("scaled", last.At, fmt.Sprintf("The replica count is %d, set by hpa/%s", kind.Deref(d.Spec.Replicas), a.Name),
				e.When(last.At), fmt.Sprintf("scaled from %d to %d: %s", last.From, last.To, last.Why))
		}
		for _, c := range a.Status.Conditions {
			if c.Type == autoscaling.ConditionIdle && c.Status == corev1.ConditionFalse {
				e.Add("held", c.LastTransitionTime.Time, "The Deployment is not scaling to zero: "+kind.OneLine(c.Message))
			}
		}
	}
	explainProgress(e, d)
	core.ExplainPendingPull(e, pods)
	explainMovedPods(e, pods)
	e.Sort()
	if missing != "" {
		e.Findings = append([]kind.Finding{{
			About: "config", At: e.Now, Title: "The rollout is stuck: " + missing, Lines: []string{"The rollout continues automatically once the missing objects exist."},
		}}, e.Findings...)
	}
	core.ExplainWorstPod(e, explainSelfBlocking(e, d, pods), facts)
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, `No problems found. Run "skein explain pod/NAME" to see why a Pod was placed on its node.`)
	}
}

// explainProgress explains why a rollout is waiting or stuck.
func explainProgress(e *kind.Explanation, d *appsv1.Deployment) {
	name := "deploy/" + d.Name
	if d.Namespace != metav1.NamespaceDefault {
		name += " -n " + d.Namespace
	}
	c := Progress(d)
	at := c.LastTransitionTime.Time
	msg := kind.OneLine(c.Message)
	switch c.Reason {
	case ReasonRolledBack, ReasonRollingBack, ReasonRevFailed: // covered by explainFailure
	case ReasonCanary:
		e.Add("progress", at, "The rollout is waiting: "+msg, fmt.Sprintf(`Run "skein rollout promote %s" to continue or "skein rollout abort %s" to roll back.`, name, name))
	case ReasonPaused:
		e.Add("progress", at, "The rollout is waiting: a user paused it", fmt.Sprintf(`Run "skein rollout resume %s" to continue.`, name))
	default:
		if c.Status == corev1.ConditionFalse && MissingConfig(d) == "" {
			e.Add("progress", at, "The rollout is stuck: "+msg)
		}
	}
}

func revisionLabel(name string, revisions []*Revision) string {
	for _, r := range revisions {
		if r.Name == name {
			return fmt.Sprintf("revision %d", r.Spec.Number)
		}
	}
	return "revision " + name
}

// explainFailure explains why a revision failed, using what was recorded about the failed Pod.
func explainFailure(e *kind.Explanation, d *appsv1.Deployment, rev *Revision, all []*Revision, target *RollbackTarget) {
	f := rev.Status.Failure
	title := fmt.Sprintf("Revision %d failed: %s", rev.Spec.Number, kind.OneLine(f.Message))
	var lines []string
	if target != nil && target.By == ByRollback && d.Name+"-"+target.Wanted == rev.Name {
		title = fmt.Sprintf("Revision %d was rolled back: %s", rev.Spec.Number, kind.OneLine(f.Message))
		running := revisionLabel(target.Revision, all)
		lines = append(lines, strings.ToUpper(running[:1])+running[1:]+" runs instead until the template changes. "+retryAdvice(d.Namespace, &d.Spec.Template, "deploy/"+d.Name))
	}
	if f.Hazard != "" {
		lines = append(lines, "It was not rolled back because "+f.Hazard+".")
	}
	if f.Pod != "" {
		where := ""
		if f.Node != "" {
			where = " on " + f.Node
		}
		lines = append(lines, fmt.Sprintf("The failure was detected in pod/%s%s at %s.", f.Pod, where, e.When(f.Time.Time)))
	}
	if len(f.Probe) > 0 {
		lines = append(append(lines, "Probe results:"), kind.Quote("  ", f.Probe)...)
	}
	if len(f.Output) > 0 {
		lines = append(append(lines, "Last output:"), kind.Quote("  ", f.Output)...)
	}
	e.Add("rollback", f.Time.Time, title, lines...)
}

// explainMovedPods lists the lost nodes whose Pods were replaced.
func explainMovedPods(e *kind.Explanation, pods []*corev1.Pod) {
	type loss struct {
		*kind.ReplacedPod
		pods []string
	}
	lost := map[string]*loss{}
	for _, p := range pods {
		if i := kind.Replaces(p); i != nil && i.Reason == core.ReasonNodeLost {
			key := i.Node + i.At.String()
			if lost[key] == nil {
				lost[key] = &loss{ReplacedPod: i}
			}
			where := cmp.Or(core.OnNode(p), ", which is waiting for a node,")
			lost[key].pods = append(lost[key].pods, fmt.Sprintf("pod/%s%s replaces pod/%s", p.Name, where, i.Pod))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(lost)) {
		l := lost[key]
		slices.Sort(l.pods)
		lines := e.Verdict(l.Node, l.Why, l.At, time.Time{})
		lines = append(lines, l.pods[:min(10, len(l.pods))]...)
		if more := len(l.pods) - 10; more > 0 {
			lines = append(lines, fmt.Sprintf("and %d more", more))
		}
		e.Add("moved", l.At, fmt.Sprintf("%s moved: node %s was lost", kind.Count(len(l.pods), "Pod"), l.Node), lines...)
	}
}

// CreationReason returns why a Pod of this revision was created at the given time. It returns ""
// unless the Pod was created during the revision's rollout.
func (r *Revision) CreationReason(at time.Time) string {
	if r.Spec.Number <= 1 || r.Status.Healthy != nil && at.After(r.Status.Healthy.Time) {
		return ""
	}
	return fmt.Sprintf("revision %d of deploy/%s was rolled out", r.Spec.Number, kind.ControllerName(r))
}

// stuckAdvice returns the ways out of the stuck update of a StatefulSet or a DaemonSet. The command names
// its revision, so that it means the same when it is run later.
func stuckAdvice(set kind.Object, name string, facts kind.Facts) string {
	var newest int64
	var healthy []int64
	for _, obj := range facts.Owned(set, "Revision") {
		rev, ok := obj.(*Revision)
		if !ok {
			continue
		}
		newest = max(newest, rev.Spec.Number)
		if rev.Status.Healthy != nil {
			healthy = append(healthy, rev.Spec.Number)
		}
	}

	healthy = slices.DeleteFunc(healthy, func(number int64) bool { return number == newest })
	if len(healthy) == 0 {
		return "Apply a fix to continue the update."
	}
	return fmt.Sprintf(`Apply a fix to continue the update, or run "skein rollout undo %s --to-revision %d" to return to the last healthy revision.`,
		name, slices.Max(healthy))
}

// retryAdvice says how to start the template of a workload that was rolled back. name selects it in a command.
func retryAdvice(namespace string, template *corev1.PodTemplateSpec, name string) string {
	if release.IsService(namespace, &template.ObjectMeta) {
		return "Apply the project again to retry this template."
	}
	return `Run "skein restart ` + name + `" to retry this template.`
}
