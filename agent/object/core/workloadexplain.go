package core

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// ExplainWorstPod puts first what the Pod of a workload says that needs a person most, and after
// that what is wrong with the nodes of all its Pods.
func ExplainWorstPod(e *kind.Explanation, pods []*corev1.Pod, from kind.Facts) {
	nodes := kind.Explanation{Now: e.Now}
	ExplainNodes(&nodes, pods, from)
	e.Matters = append(nodes.Matters, e.Matters...)
	worst := WorstPod(pods)
	if worst == nil {
		return
	}
	w := from.Explain(worst)
	e.Missing = w.Missing
	urgent := []kind.Matter{{About: "pod", At: e.Now, Title: w.State}}
	for _, m := range w.Matters {
		switch m.About {
		case "node", "stays", "placed", "start", "moved":
			continue
		case "waiting":
			m.Lines = withOthers(m.Lines, waitingLike(worst, pods))
		}
		urgent = append(urgent, m)
	}
	e.Matters = append(urgent, e.Matters...)
}

// waitingLike names the other Pods that wait for a node for the same reason as one does.
func waitingLike(one *corev1.Pod, pods []*corev1.Pod) (names []string) {
	why := PodCondition(one, corev1.PodScheduled).Message
	for _, p := range pods {
		if p != one && p.Spec.NodeName == "" && p.DeletionTimestamp == nil && !PodFinished(p) && PodCondition(p, corev1.PodScheduled).Message == why {
			names = append(names, "pod/"+p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// withOthers adds to the lines on why a Pod waits which others wait alike, and that the smallest
// change was worked out for one Pod.
func withOthers(lines, others []string) []string {
	const most = 3
	if len(others) == 0 {
		return lines
	}
	all, names := len(others)+1, strings.Join(others[:min(most, len(others))], ", ")
	if more := len(others) - most; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	alike := fmt.Sprintf("%d Pods wait for this reason: it and %s", all, names)
	if last := len(lines) - 1; last >= 0 {
		if change, ok := strings.CutPrefix(lines[last], smallestChangeIs); ok {
			return append(slices.Clone(lines[:last]), alike, "The smallest change for one of them: "+change)
		}
	}
	return append(slices.Clone(lines), alike)
}
