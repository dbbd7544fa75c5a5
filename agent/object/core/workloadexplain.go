package core

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// ExplainWorstPod prepends two groups of findings to e: the explanation of the Pod with the most
// severe problem, and the problems of the nodes that the Pods run on.
func ExplainWorstPod(e *kind.Explanation, pods []*corev1.Pod, facts kind.Facts) {
	nodes := kind.Explanation{Now: e.Now}
	ExplainNodes(&nodes, pods, facts)
	e.Findings = append(nodes.Findings, e.Findings...)
	worst := WorstPod(pods)
	if worst == nil {
		return
	}
	w := facts.Explain(worst)
	e.Missing = w.Missing
	urgent := []kind.Finding{{About: "pod", At: e.Now, Title: w.State}}
	for _, m := range w.Findings {
		switch m.About {
		case "node", "stays", "placed", "start", "moved":
			continue
		case "waiting":
			m.Lines = withOthers(m.Lines, pendingForSameReason(worst, pods))
		}
		urgent = append(urgent, m)
	}
	e.Findings = append(urgent, e.Findings...)
}

// pendingForSameReason returns the names of the other Pods that are unscheduled for the same reason
// as pod.
func pendingForSameReason(pod *corev1.Pod, pods []*corev1.Pod) (names []string) {
	why := PodCondition(pod, corev1.PodScheduled).Message
	for _, p := range pods {
		if p != pod && p.Spec.NodeName == "" && p.DeletionTimestamp == nil && !PodFinished(p) && PodCondition(p, corev1.PodScheduled).Message == why {
			names = append(names, "pod/"+p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// withOthers extends the explanation of a pending Pod with the other Pods that are pending for the
// same reason. It also notes that the smallest fix was computed for a single Pod.
func withOthers(lines, others []string) []string {
	const maxNames = 3
	if len(others) == 0 {
		return lines
	}
	all := len(others) + 1
	names := strings.Join(others[:min(maxNames, len(others))], ", ")
	if more := len(others) - maxNames; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	summary := fmt.Sprintf("%d Pods are pending for this reason: this one and %s", all, names)
	if last := len(lines) - 1; last >= 0 {
		if change, ok := strings.CutPrefix(lines[last], smallestChangePrefix); ok {
			return append(slices.Clone(lines[:last]), summary, "Smallest fix to schedule one of these Pods: "+change)
		}
	}
	return append(slices.Clone(lines), summary)
}
