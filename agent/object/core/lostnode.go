package core

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// NodeLost tells whether a node was declared lost.
func NodeLost(n *corev1.Node) bool {
	c := NodeCondition(n, corev1.NodeReady)
	return c.Status == corev1.ConditionUnknown && c.Reason == ReasonNodeLost
}

// StaysWithNode tells whether a Pod is replaced only when its node has said that it is gone, or is
// removed: another would be the second of its name. An exclusive one has a lease that runs out.
func StaysWithNode(p *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(p)
	return owner != nil && owner.Kind == "StatefulSet" && !Exclusive(p.Annotations)
}

// HowToReplace says how a Pod that stays with its lost node is made again. One with data goes on from
// the copies of all its claims together; without them it would wait for the node even if that is removed.
func HowToReplace(p *corev1.Pod) string {
	for _, claim := range podspec.Claims(&p.Spec) {
		if v, err := PodVolumeOf(p, claim); err == nil && v.Manual == nil {
			text := fmt.Sprintf("if its machine is off and stays off, \"skein volume failover %s -n %s --node-is-off\" has the Pod made again where the copy of its data is", claim, p.Namespace)
			if p.DeletionTimestamp != nil { // a restore may have deleted it, and then there is nothing to fail over
				text += fmt.Sprintf("; if the claim has been restored on another node, use \"skein node rm %s\" instead", p.Spec.NodeName)
			}
			return text
		}
	}
	if metav1.GetControllerOfNoCopy(p) != nil && !StaysWithNode(p) { // it is the one of its node
		return fmt.Sprintf("if its machine is off and stays off, \"skein node rm %s\" removes the node with its Pod", p.Spec.NodeName)
	}
	return fmt.Sprintf("if its machine is off and stays off, \"skein node rm %s\" has the Pod made again on another", p.Spec.NodeName)
}

// StoppingOnLostNode says why a Pod that was deleted is still there, and what ends that.
func StoppingOnLostNode(p *corev1.Pod) string {
	text := "its node " + p.Spec.NodeName + " is lost, and may still run it. That ends when the node is back; "
	switch {
	case StaysWithNode(p):
		return text + HowToReplace(p)
	case Exclusive(p.Annotations):
		return text + "or when its lease has run out"
	}
	return text + fmt.Sprintf("\"skein delete pod %s -n %s --force\" forgets it at once", p.Name, p.Namespace)
}

// ExplainStaying tells of a Pod that stays with its lost node, and how it is replaced.
func ExplainStaying(e *kind.Explanation, p *corev1.Pod, from kind.Facts) {
	if !StaysWithNode(p) || PodFinished(p) || !OnLostNode(p, from) {
		return
	}
	e.Add("lost", e.Now, fmt.Sprintf("Why pod/%s is not replaced: %s is lost, and may still run it", p.Name, p.Spec.NodeName),
		"That ends when the node is back; "+HowToReplace(p)+".")
}

// ExplainNodes tells what is wrong with the nodes that some Pods run on: the Pods need not show it.
func ExplainNodes(e *kind.Explanation, pods []*corev1.Pod, from kind.Facts) {
	on := map[string]*corev1.Pod{}
	for _, p := range pods {
		if p.Spec.NodeName != "" && !PodFinished(p) && on[p.Spec.NodeName] == nil {
			on[p.Spec.NodeName] = p
		}
	}
	if len(on) == 0 {
		return
	}
	for _, obj := range from.All("Node") {
		n, ok := obj.(*corev1.Node)
		if !ok || on[n.Name] == nil {
			continue
		}
		if Evicts(n) {
			explainStays(e, pods, n, from)
		}
		add := func(since time.Time, what, why string) {
			title := fmt.Sprintf("What is wrong with node %s, where pod/%s is: %s", n.Name, on[n.Name].Name, what)
			e.Add("node", since, title, kind.OneLine(why), fmt.Sprintf("\"skein explain node/%s\" tells more.", n.Name))
		}
		if alone := from.Leaderless(n.Name); alone != nil {
			if alone.Silent != "" {
				add(e.Now, "it does not answer "+alone.Silent, "Without a leader nobody judges it, and its Pods are not replaced.")
			}
			continue
		}
		for _, c := range n.Status.Conditions {
			switch {
			case c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue:
				add(c.LastTransitionTime.Time, "it is not ready", cmp.Or(c.Message, c.Reason))
			case c.Type == NodeDiskSlow && c.Reason == ReasonDiskHangs && c.Status == corev1.ConditionTrue:
				add(c.LastTransitionTime.Time, "its disk hangs", c.Message)
			case c.Type == corev1.NodeNetworkUnavailable && c.Status == corev1.ConditionTrue:
				add(c.LastTransitionTime.Time, "it fails the network self-test", c.Message)
			case c.Type != corev1.NodeReady && Short(c.Type) && c.Status == corev1.ConditionTrue:
				add(c.LastTransitionTime.Time, FaultText(c.Type), cmp.Or(c.Message, c.Reason))
			}
		}
	}
}

// OnLostNode tells whether the node of a Pod is lost.
func OnLostNode(p *corev1.Pod, from kind.Facts) bool {
	for _, obj := range from.All("Node") {
		if n, ok := obj.(*corev1.Node); ok && n.Name == p.Spec.NodeName {
			return NodeLost(n)
		}
	}
	return false
}
