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

// DaemonSet conditions. Each is present only while it applies.
const (
	// DaemonSetProgressing means that the desired revision failed. Its reason is [ReasonRolledBack] if an
	// earlier one is running, and [ReasonRevFailed] if that would endanger the data.
	DaemonSetProgressing appsv1.DaemonSetConditionType = "Progressing"
	// DaemonSetNodesAway lists the unavailable nodes. Their Pods will be created or updated when
	// the nodes return.
	DaemonSetNodesAway appsv1.DaemonSetConditionType = "NodesAway"
	// DaemonSetHeld explains why an update is blocked and will not continue by itself.
	DaemonSetHeld appsv1.DaemonSetConditionType = "UpdateHeld"
	// DaemonSetPodsKept lists the nodes whose Pod predates a taint that blocks new Pods.
	DaemonSetPodsKept appsv1.DaemonSetConditionType = "PodsKept"
)

// Reasons for [DaemonSetPodsKept].
const (
	ReasonKeptCurrent  = "Tainted"
	ReasonKeptOutdated = "TaintedAndOutdated" // at least one of the Pods missed an update
)

// daemonCondition returns the message of a DaemonSet condition, or "" if it is absent or stale.
func daemonCondition(d *appsv1.DaemonSet, condType appsv1.DaemonSetConditionType) string {
	for i := range d.Status.Conditions {
		c := &d.Status.Conditions[i]
		if c.Type == condType && d.Status.ObservedGeneration >= d.Generation {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

func isDaemonSetRolledBack(d *appsv1.DaemonSet) bool {
	return slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DaemonSetCondition) bool { return c.Reason == ReasonRolledBack })
}

func daemonSetHealth(d *appsv1.DaemonSet, pods func() []*corev1.Pod) kind.Health {
	s := &d.Status
	out := kind.Health{Desired: int(s.DesiredNumberScheduled)}
	var text []string
	if s.NumberReady < s.DesiredNumberScheduled {
		text = append(text, fmt.Sprintf("%d of %d Pods ready", s.NumberReady, s.DesiredNumberScheduled))
	}
	for _, condType := range []appsv1.DaemonSetConditionType{DaemonSetProgressing, DaemonSetHeld} {
		if msg := daemonCondition(d, condType); msg != "" {
			text = append(text, msg)
		}
	}
	if kept := daemonCondition(d, DaemonSetPodsKept); kept != "" {
		out.Desired += int(s.NumberMisscheduled)
		if slices.ContainsFunc(s.Conditions, func(c appsv1.DaemonSetCondition) bool { return c.Reason == ReasonKeptOutdated }) {
			text = append(text, "some Pods are outdated; "+kept)
		}
	}
	if s.NumberReady < s.DesiredNumberScheduled {
		if worst := core.WorstPod(pods()); worst != nil {
			text = append(text, worst.Name+": "+core.WhyNotReady(worst))
		}
	} else if len(text) == 0 && s.UpdatedNumberScheduled < s.DesiredNumberScheduled { // with maxSurge, old Pods stay ready while a new one fails
		if why := core.StuckPull(pods()); why != "" {
			text = append(text, why)
		} else if worst := core.WorstPod(pods()); worst != nil && core.ProblemOf(worst).Severity >= core.Unschedulable {
			text = append(text, "rollout is stuck; "+worst.Name+": "+core.WhyNotReady(worst))
		}
	}
	if s.DesiredNumberScheduled+s.NumberMisscheduled == 0 && s.ObservedGeneration >= d.Generation && daemonCondition(d, DaemonSetNodesAway) == "" {
		out.Notes = []string{fmt.Sprintf(`daemonset %s/%s has no Pods because no node is eligible; run "skein explain ds/%[2]s -n %[1]s" to see why`, d.Namespace, d.Name)}
	}
	if len(text) > 0 {
		out.Problems = []string{fmt.Sprintf("daemonset %s/%s: %s", d.Namespace, d.Name, strings.Join(text, "; "))}
	}
	return out
}

// blockingTaint returns the taint that keeps a DaemonSet's Pods off a node, or nil. It also returns
// nil if the node does not match the DaemonSet's node selector. It ignores node condition taints,
// which are either tolerated or temporary.
func blockingTaint(d *appsv1.DaemonSet, n *corev1.Node) *corev1.Taint {
	spec := &d.Spec.Template.Spec
	if a := spec.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		return nil // the affinity may be the real cause
	}
	for k, v := range spec.NodeSelector {
		if value, ok := n.Labels[k]; !ok || value != v {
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

// explainNoNodes explains that a DaemonSet has no Pods because no node has the required labels.
func explainNoNodes(e *kind.Explanation, spec *corev1.PodSpec, facts kind.Facts) {
	var labels []map[string]string
	for _, n := range facts.All("Node") {
		labels = append(labels, n.GetLabels())
	}
	if hints := podspec.MisspelledLabels(spec, slices.Values(labels)); len(hints) > 0 {
		e.Add("nodes", e.Now, "The DaemonSet has no Pods: "+hints[0], hints[1:]...)
	} else if len(spec.NodeSelector) > 0 {
		e.Add("nodes", e.Now, "The DaemonSet has no Pods: no node has the labels "+metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: spec.NodeSelector}),
			`Label a node with "skein label node/NAME KEY=VALUE".`)
	}
}

func explainDaemonSet(e *kind.Explanation, d *appsv1.DaemonSet, facts kind.Facts) {
	e.State = e.Object + " has " + DaemonSetText(d)
	if d.Status.DesiredNumberScheduled == 0 {
		e.State = e.Object + " has no Pods: " + DaemonSetText(d)
	}
	name := "ds/" + d.Name
	if d.Namespace != metav1.NamespaceDefault {
		name += " -n " + d.Namespace
	}
	switch failure := daemonCondition(d, DaemonSetProgressing); {
	case failure == "":
	case isDaemonSetRolledBack(d):
		e.Add("rollback", e.Now, "The update was rolled back: "+failure, "The rollback stays in effect until the template changes. "+retryAdvice(d.Namespace, &d.Spec.Template, name))
	default:
		e.Add("rollout", e.Now, "The update has failed: "+failure)
	}
	if held := daemonCondition(d, DaemonSetHeld); held != "" {
		e.Add("rollout", e.Now, "The update is stuck: "+held, stuckAdvice(d, name, facts))
	}
	if away := daemonCondition(d, DaemonSetNodesAway); away != "" {
		e.Add("away", e.Now, "Some nodes are excluded from the Pod counts: "+away)
	}
	if d.Status.DesiredNumberScheduled == 0 {
		explainNoNodes(e, &d.Spec.Template.Spec, facts)
	}
	pods := facts.Pods(d)
	for _, obj := range facts.All("Node") {
		if n, ok := obj.(*corev1.Node); ok {
			explainTaint(e, d, n, pods)
		}
	}
	core.ExplainPendingPull(e, pods)
	core.ExplainWorstPod(e, pods, facts)
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}

// explainTaint explains the effect of a node taint that a DaemonSet does not tolerate.
func explainTaint(e *kind.Explanation, d *appsv1.DaemonSet, n *corev1.Node, pods []*corev1.Pod) {
	t := blockingTaint(d, n)
	if t == nil {
		return
	}
	i := slices.IndexFunc(pods, func(p *corev1.Pod) bool {
		return p.Spec.NodeName == n.Name && p.DeletionTimestamp == nil && !core.PodFinished(p)
	})
	if i < 0 || t.Effect != corev1.TaintEffectNoSchedule {
		e.Add("taint", e.Now, fmt.Sprintf("The DaemonSet does not run on %s: taint %s is not tolerated", n.Name, core.TaintText(t)), "Add a toleration to the template to run a Pod on that node.")
		return
	}
	e.Add("taint", e.Now, fmt.Sprintf("pod/%s on %s is not updated: taint %s is not tolerated", pods[i].Name, n.Name, core.TaintText(t)),
		"The Pod was created before the taint was added and keeps running. If the Pod is deleted, "+
			"it will not be replaced.", "Add a toleration to the template to include this node in updates.")
}
