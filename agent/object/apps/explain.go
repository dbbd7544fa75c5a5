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
)

// explainDeployment tells why a Deployment runs what it does, and how.
func explainDeployment(e *kind.Explanation, d *appsv1.Deployment, from kind.Facts) {
	e.Object = "deploy/" + d.Name
	var revisions []*Revision
	for _, obj := range from.Owned(d, "Revision") {
		if rev, ok := obj.(*Revision); ok {
			revisions = append(revisions, rev)
		}
	}
	pods := from.Pods(d)
	e.State = fmt.Sprintf("%s has %d of %d replicas ready", e.Object, d.Status.ReadyReplicas, kind.Deref(d.Spec.Replicas))
	slices.SortFunc(revisions, func(a, b *Revision) int { return cmp.Compare(b.Spec.Number, a.Spec.Number) })
	instead := kind.Noted[RollbackTarget](d, AnnotationRollbackTarget)
	lacks := Lacks(d)
	if lacks != "" {
		instead = nil // that was of an older template
	}
	for _, rev := range revisions {
		if rev.Status.Failure != nil {
			failure(e, d, rev, revisions, instead)
		}
	}
	if instead != nil && instead.By == ByUndo {
		e.Add("undo", e.Now, fmt.Sprintf("Why %s runs, and not what the template asks for: somebody went back to it", numbered(instead.Revision, revisions)))
	}
	if a, ok := from.Scaler(d).(*autoscalingv2.HorizontalPodAutoscaler); ok {
		if all := autoscaling.Decisions(a); len(all) > 0 {
			last := all[len(all)-1]
			e.Add("scaled", last.At, fmt.Sprintf("Why the number of replicas is %d: hpa/%s sets it", kind.Deref(d.Spec.Replicas), a.Name),
				e.When(last.At), fmt.Sprintf("from %d to %d: %s", last.From, last.To, last.Why))
		}
	}
	progress(e, d)
	movedPods(e, pods)
	e.Sort()
	if lacks != "" {
		e.Matters = append([]kind.Matter{{
			About: "config", At: e.Now, Title: "Why it does not get on: " + lacks, Lines: []string{"It goes on by itself once nothing is missing."},
		}}, e.Matters...)
	}
	core.ExplainWorstPod(e, inItsOwnWay(e, d, pods), from)
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining. \"skein explain pod/NAME\" tells why a Pod runs where it does.")
	}
}

// progress tells what a rollout waits for, or that it is stuck.
func progress(e *kind.Explanation, d *appsv1.Deployment) {
	name := "deploy/" + d.Name
	if d.Namespace != metav1.NamespaceDefault {
		name += " -n " + d.Namespace
	}
	c := Progress(d)
	at, said := c.LastTransitionTime.Time, kind.OneLine(c.Message)
	switch c.Reason {
	case ReasonRolledBack, ReasonRollingBack, ReasonRevFailed: // told with the revision
	case ReasonCanary:
		e.Add("progress", at, "Why it does not go on: "+said, fmt.Sprintf("\"skein rollout promote %s\" lets it, \"skein rollout abort %s\" goes back.", name, name))
	case ReasonPaused:
		e.Add("progress", at, "Why it does not go on: somebody has paused it", fmt.Sprintf("\"skein rollout resume %s\" lifts that.", name))
	default:
		if c.Status == corev1.ConditionFalse && Lacks(d) == "" {
			e.Add("progress", at, "Why it does not get on: "+said)
		}
	}
}

func numbered(name string, revisions []*Revision) string {
	for _, r := range revisions {
		if r.Name == name {
			return fmt.Sprintf("revision %d", r.Spec.Number)
		}
	}
	return "revision " + name
}

// failure tells why a revision was given up, by what is left of the Pod that failed.
func failure(e *kind.Explanation, d *appsv1.Deployment, rev *Revision, all []*Revision, instead *RollbackTarget) {
	f := rev.Status.Failure
	title := fmt.Sprintf("Why revision %d failed: %s", rev.Spec.Number, kind.OneLine(f.Message))
	var lines []string
	if instead != nil && instead.By == ByRollback && d.Name+"-"+instead.Wanted == rev.Name {
		title = fmt.Sprintf("Why revision %d was rolled back: %s", rev.Spec.Number, kind.OneLine(f.Message))
		lines = append(lines, fmt.Sprintf("%s runs instead, until another template is applied. \"skein restart deploy/%s\" tries this one again.",
			strings.ToUpper(numbered(instead.Revision, all)[:1])+numbered(instead.Revision, all)[1:], d.Name))
	}
	if f.Pod != "" {
		where := ""
		if f.Node != "" {
			where = " on " + f.Node
		}
		lines = append(lines, fmt.Sprintf("It was judged by pod/%s%s, at %s.", f.Pod, where, e.When(f.Time.Time)))
	}
	if len(f.Probe) > 0 {
		lines = append(append(lines, "Its probe:"), kind.Quote("  ", f.Probe)...)
	}
	if len(f.Output) > 0 {
		lines = append(append(lines, "Its last output:"), kind.Quote("  ", f.Output)...)
	}
	e.Add("rollback", f.Time.Time, title, lines...)
}

// movedPods tells of the nodes whose loss has made Pods anew.
func movedPods(e *kind.Explanation, pods []*corev1.Pod) {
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
			lost[key].pods = append(lost[key].pods, fmt.Sprintf("pod/%s on %s runs instead of pod/%s", p.Name, kind.OrNone(p.Spec.NodeName), i.Pod))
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
		e.Add("moved", l.At, fmt.Sprintf("Why %s moved: node %s was lost", kind.Count(len(l.pods), "Pod"), l.Node), lines...)
	}
}

// WhyMade says that a Pod was made to roll the revision out, "" of one that was made later.
func (r *Revision) WhyMade(at time.Time) string {
	if r.Spec.Number <= 1 || r.Status.Healthy != nil && at.After(r.Status.Healthy.Time) {
		return ""
	}
	return fmt.Sprintf("revision %d of deploy/%s was rolled out", r.Spec.Number, kind.ControllerName(r))
}
