// Package failovertest compares the prediction for a node's failure with what happened to the Pods.
package failovertest

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Compare returns the differences between a prediction and the Pods after the failure. before
// holds the Pods at the time of the prediction. A move with a delay of more than maxDelay may or may
// not have happened.
func Compare(prediction *skeinv1.NodeFailover, before, after []corev1.Pod, maxDelay time.Duration) (diffs []string) {
	c := &comparison{node: prediction.GetNode(), maxDelay: maxDelay, before: map[string]*corev1.Pod{}, known: map[types.UID]bool{}, after: after}
	for i := range before {
		c.before[nameOf(&before[i])] = &before[i]
		c.known[before[i].UID] = true
	}
	predicted := map[string]bool{}
	for _, w := range prediction.GetWorkloads() {
		for _, p := range w.GetPods() {
			predicted[w.GetObject().GetNamespace()+"/"+p.GetName()] = true
		}
		diffs = append(diffs, c.workload(w)...)
	}
	for i := range before {
		switch p := &before[i]; {
		case predicted[nameOf(p)] || p.DeletionTimestamp != nil || p.Status.Phase != corev1.PodRunning:
		case p.Spec.NodeName == c.node:
			diffs = append(diffs, "the prediction omits pod "+nameOf(p))
		case !c.remains(p):
			diffs = append(diffs, "pod "+nameOf(p)+" on "+p.Spec.NodeName+" was stopped, which was not predicted")
		}
	}
	return diffs
}

type comparison struct {
	node     string
	maxDelay time.Duration
	before   map[string]*corev1.Pod // by NAMESPACE/NAME
	known    map[types.UID]bool     // the Pods in before
	after    []corev1.Pod
}

func nameOf(p *corev1.Pod) string { return p.Namespace + "/" + p.Name }

// family returns what a Pod has in common with its replacement.
func family(p *corev1.Pod) string {
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
		return string(owner.UID)
	}
	return nameOf(p)
}

func (c *comparison) remains(old *corev1.Pod) bool {
	return slices.ContainsFunc(c.after, func(p corev1.Pod) bool { return p.UID == old.UID && p.DeletionTimestamp == nil })
}

func (c *comparison) workload(w *skeinv1.WorkloadFailover) (diffs []string) {
	namespace := w.GetObject().GetNamespace()
	differs := func(format string, args ...any) {
		diffs = append(diffs, fmt.Sprintf("%s/%s: predicted %q, but %s", namespace, w.GetObject().GetName(), w.GetSummary(), fmt.Sprintf(format, args...)))
	}
	var least, most int
	var nodes []string
	families := map[string]bool{}
	for _, p := range w.GetPods() {
		old := c.before[namespace+"/"+p.GetName()]
		switch {
		case old == nil:
			differs("pod %s did not exist", p.GetName())
			continue
		case p.GetCause() == "operator":
			return diffs // only the operator knows what follows
		case p.GetPreemptedBy() != "" && c.remains(old):
			differs("pod %s was not preempted", p.GetName())
		}
		families[family(old)] = true
		if p.GetOutcome() != "moves" {
			continue
		}
		// A Pod that was not running may not start on any node.
		most++
		if time.Duration(p.GetDelaySeconds())*time.Second <= c.maxDelay && old.Status.Phase == corev1.PodRunning {
			least++
		}
		nodes = append(append(nodes, p.GetTo()), p.GetAlternatives()...)
	}
	started := 0
	for i := range c.after {
		p := &c.after[i]
		if !families[family(p)] || c.known[p.UID] || p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodPending {
			continue
		}

		started++
		if !slices.Contains(nodes, p.Spec.NodeName) {
			differs("pod %s started on %s", p.Name, p.Spec.NodeName)
		}
	}
	if started < least || started > most {
		differs("%d new Pods started", started)
	}
	return diffs
}
