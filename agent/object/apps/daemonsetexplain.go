package apps

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// Conditions of a DaemonSet. Each is there only while it has something to say.
const (
	// DaemonSetProgressing says that it runs an earlier revision than its template asks for, as
	// that one failed. Its reason is [ReasonRolledBack].
	DaemonSetProgressing appsv1.DaemonSetConditionType = "Progressing"
	// DaemonSetNodesAway names the nodes that get their Pod, or its new version, when they are back.
	DaemonSetNodesAway appsv1.DaemonSetConditionType = "NodesAway"
	// DaemonSetHeld says what an update waits for that is no matter of time.
	DaemonSetHeld appsv1.DaemonSetConditionType = "UpdateHeld"
	// DaemonSetPodsKept names the nodes whose Pod is from before a taint that keeps new ones out.
	DaemonSetPodsKept appsv1.DaemonSetConditionType = "PodsKept"
)

// The reasons of [DaemonSetPodsKept].
const (
	ReasonKeptCurrent  = "Tainted"
	ReasonKeptOutdated = "TaintedAndOutdated" // one of those Pods has missed an update
)

// daemonCondition returns what a condition of a DaemonSet says, "" if it is not so.
func daemonCondition(d *appsv1.DaemonSet, of appsv1.DaemonSetConditionType) string {
	for i := range d.Status.Conditions {
		c := &d.Status.Conditions[i]
		if c.Type == of && d.Status.ObservedGeneration >= d.Generation {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

func daemonSetHealth(d *appsv1.DaemonSet, pods func() []*corev1.Pod) kind.Health {
	s := &d.Status
	out := kind.Health{Wanted: int(s.DesiredNumberScheduled)}
	var text []string
	if s.NumberReady < s.DesiredNumberScheduled {
		text = append(text, fmt.Sprintf("%d of %d Pods ready", s.NumberReady, s.DesiredNumberScheduled))
	}
	for _, of := range []appsv1.DaemonSetConditionType{DaemonSetProgressing, DaemonSetHeld} {
		if said := daemonCondition(d, of); said != "" {
			text = append(text, said)
		}
	}
	if kept := daemonCondition(d, DaemonSetPodsKept); kept != "" {
		out.Wanted += int(s.NumberMisscheduled)
		if slices.ContainsFunc(s.Conditions, func(c appsv1.DaemonSetCondition) bool { return c.Reason == ReasonKeptOutdated }) {
			text = append(text, "not all Pods are of the current revision; "+kept)
		}
	}
	if s.NumberReady < s.DesiredNumberScheduled {
		if worst := core.WorstPod(pods()); worst != nil {
			text = append(text, worst.Name+": "+core.WhyNotReady(worst))
		}
	} else if len(text) == 0 && s.UpdatedNumberScheduled < s.DesiredNumberScheduled { // with maxSurge, old Pods serve beside a new one
		if worst := core.WorstPod(pods()); worst != nil && core.ProblemOf(worst).Severity >= core.Unschedulable {
			text = append(text, "its rollout does not get on; "+worst.Name+": "+core.WhyNotReady(worst))
		}
	}
	if s.DesiredNumberScheduled+s.NumberMisscheduled == 0 && s.ObservedGeneration >= d.Generation && daemonCondition(d, DaemonSetNodesAway) == "" {
		out.Notes = []string{fmt.Sprintf("daemonset %s/%s has no Pods, as there is no node that it may use: \"skein explain ds/%[2]s -n %[1]s\"", d.Namespace, d.Name)}
	}
	if len(text) > 0 {
		out.Problems = []string{fmt.Sprintf("daemonset %s/%s: %s", d.Namespace, d.Name, strings.Join(text, "; "))}
	}
	return out
}

// keptOff returns the taint that keeps the Pods of a DaemonSet off a node with the labels that they
// ask for, nil if none does. Those that tell the state of a node are tolerated, or pass.
func keptOff(d *appsv1.DaemonSet, n *corev1.Node) *corev1.Taint {
	spec := &d.Spec.Template.Spec
	if a := spec.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		return nil // that may be what keeps them off
	}
	for k, v := range spec.NodeSelector {
		if have, ok := n.Labels[k]; !ok || have != v {
			return nil
		}
	}
	for i := range n.Spec.Taints {
		t := &n.Spec.Taints[i]
		if !podspec.Tolerates(spec, t) && t.Effect != corev1.TaintEffectPreferNoSchedule && !strings.HasPrefix(t.Key, "node.kubernetes.io/") {
			return t
		}
	}
	return nil
}

// explainNoNodes tells of the labels that a DaemonSet without Pods asks for.
func explainNoNodes(e *kind.Explanation, spec *corev1.PodSpec, from kind.Facts) {
	var labels []map[string]string
	for _, n := range from.All("Node") {
		labels = append(labels, n.GetLabels())
	}
	if asked := podspec.Misspelt(spec, slices.Values(labels)); len(asked) > 0 {
		e.Add("nodes", e.Now, "Why it has no Pods: "+asked[0], asked[1:]...)
	} else if len(spec.NodeSelector) > 0 {
		e.Add("nodes", e.Now, "Why it has no Pods: no node has the labels "+metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: spec.NodeSelector}),
			"\"skein label node/NAME KEY=VALUE\" gives them to one.")
	}
}

func explainDaemonSet(e *kind.Explanation, d *appsv1.DaemonSet, from kind.Facts) {
	e.State = e.Object + " has " + DaemonSetText(d)
	if d.Status.DesiredNumberScheduled == 0 {
		e.State = e.Object + " has no Pods: " + DaemonSetText(d)
	}
	name := "ds/" + d.Name
	if d.Namespace != metav1.NamespaceDefault {
		name += " -n " + d.Namespace
	}
	if back := daemonCondition(d, DaemonSetProgressing); back != "" {
		e.Add("rollback", e.Now, "Why it does not run what its template asks for: "+back,
			fmt.Sprintf("It stays so until another template is applied. \"skein restart %s\" tries this one again.", name))
	}
	if held := daemonCondition(d, DaemonSetHeld); held != "" {
		e.Add("rollout", e.Now, "Why the update does not get on: "+held,
			fmt.Sprintf("\"skein rollout undo %s\" goes back to the last healthy version.", name))
	}
	if away := daemonCondition(d, DaemonSetNodesAway); away != "" {
		e.Add("away", e.Now, "Why not all nodes count: "+away)
	}
	if d.Status.DesiredNumberScheduled == 0 {
		explainNoNodes(e, &d.Spec.Template.Spec, from)
	}
	pods := from.Pods(d)
	for _, obj := range from.All("Node") {
		if n, ok := obj.(*corev1.Node); ok {
			explainTaint(e, d, n, pods)
		}
	}
	core.ExplainWorstPod(e, pods, from)
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}

// explainTaint tells what a taint of a node means for a DaemonSet that does not tolerate it.
func explainTaint(e *kind.Explanation, d *appsv1.DaemonSet, n *corev1.Node, pods []*corev1.Pod) {
	t := keptOff(d, n)
	if t == nil {
		return
	}
	there := slices.IndexFunc(pods, func(p *corev1.Pod) bool {
		return p.Spec.NodeName == n.Name && p.DeletionTimestamp == nil && !core.PodFinished(p)
	})
	if there < 0 || t.Effect != corev1.TaintEffectNoSchedule {
		e.Add("taint", e.Now, fmt.Sprintf("Why it is not on %s: taint %s", n.Name, core.TaintText(t)), "A toleration in its template lets it run there.")
		return
	}
	e.Add("taint", e.Now, fmt.Sprintf("Why pod/%s on %s gets no updates: taint %s", pods[there].Name, n.Name, core.TaintText(t)),
		"It was there before the taint, and stays. Once it is deleted, no other takes its place.", "With a toleration in the template it is updated like the others.")
}
