package core

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// EvictionBlocked is the condition of a Pod whose eviction is blocked. Its reason is one of the
// codes below. Its transition time equals that of the DisruptionTarget condition that marks the
// eviction.
const EvictionBlocked corev1.PodConditionType = "skein.dev/EvictionBlocked"

// Reasons for the EvictionBlocked condition.
const (
	BlockedByBudget    = "DisruptionBudget"        // blocked until more Pods are ready
	BlockedPermanently = "DisruptionBudgetForGood" // no replacement can satisfy the budget
	BlockedByRoom      = "NoOtherNode"             // the Pod fits on no other node
)

// An EvictionBlock describes what blocks a Pod's eviction. The zero value means that nothing does.
type EvictionBlock struct {
	Reason  string
	Message string // human-readable
}

// BlockByBudgets returns the block caused by the named PodDisruptionBudgets. permanent means that
// they will never allow the eviction.
func BlockByBudgets(names []string, permanent bool) EvictionBlock {
	text := "the disruption budget " + strings.Join(names, ", ") + " does not allow its eviction"
	if permanent {
		return EvictionBlock{BlockedPermanently, permanentPrefix + text + ", and its replacement cannot be created until it stops"}
	}
	return EvictionBlock{BlockedByBudget, text}
}

// BlockByRoom returns the block of a Pod that fits on no other node, for the given reason.
func BlockByRoom(refused string) EvictionBlock {
	return EvictionBlock{BlockedByRoom, noRoomPrefix + refused}
}

// EvictionOf returns why a Pod is being evicted and what blocks the eviction. evicted is false if
// the Pod is not marked for eviction.
func EvictionOf(p *corev1.Pod) (why string, block EvictionBlock, evicted bool) {
	c := PodCondition(p, corev1.DisruptionTarget)
	if c.Status != corev1.ConditionTrue {
		return "", EvictionBlock{}, false
	}
	if b := PodCondition(p, EvictionBlocked); b.Status == corev1.ConditionTrue && b.LastTransitionTime.Equal(&c.LastTransitionTime) {
		block = EvictionBlock{b.Reason, b.Message}
	}
	return c.Message, block, true
}

// SetEvictionBlock records what blocks a Pod's eviction. It does nothing if the Pod is not marked
// for eviction.
func SetEvictionBlock(p *corev1.Pod, block EvictionBlock) {
	why, _, evicted := EvictionOf(p)
	if !evicted {
		return
	}
	p.Status.Conditions = slices.DeleteFunc(slices.Clone(p.Status.Conditions), func(c corev1.PodCondition) bool { return c.Type == EvictionBlocked })
	i := slices.IndexFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
	p.Status.Conditions[i].Message = why
	p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
		Type: EvictionBlocked, Status: corev1.ConditionTrue, Reason: block.Reason, Message: block.Message,
		LastTransitionTime: p.Status.Conditions[i].LastTransitionTime,
	})
}

// SetEviction marks a Pod for eviction. A condition without a reason removes the mark.
func SetEviction(p *corev1.Pod, c corev1.PodCondition) {
	p.Status.Conditions = slices.DeleteFunc(slices.Clone(p.Status.Conditions), func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget || c.Type == EvictionBlocked
	})
	if c.Reason != "" {
		c.Type = corev1.DisruptionTarget
		c.Status = corev1.ConditionTrue
		p.Status.Conditions = append(p.Status.Conditions, c)
	}
}

const (
	permanentPrefix = "it can never leave: "
	noRoomPrefix    = "nothing else would run it: "
)

// HasNoExecuteTaint reports whether a node has a taint that evicts running Pods.
func HasNoExecuteTaint(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute })
}

// WhyStays returns why a Pod remains on its node despite a NoExecute taint, or "" if nothing keeps
// it there.
func WhyStays(p *corev1.Pod, n *corev1.Node, facts kind.Facts) string {
	if p.Spec.NodeName != n.Name || p.DeletionTimestamp != nil || PodFinished(p) {
		return ""
	}
	if c := PodCondition(p, corev1.DisruptionTarget); c.Status == corev1.ConditionTrue && c.Reason == ReasonTainted {
		if _, block, _ := EvictionOf(p); block.Message != "" {
			return kind.OneLine(block.Message)
		}
		return unplacedSibling(p, facts)
	}
	if !slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool {
		return t.Effect == corev1.TaintEffectNoExecute && !podspec.Tolerates(&p.Spec, &t)
	}) {
		return ""
	}
	if volume := UnfencedVolume(p); volume != "" && NodeLost(n) && StaysWithNode(p) {
		return "the node is lost, and the Pod can still write to its volume " + volume
	}
	for _, claim := range podspec.Claims(&p.Spec) { // the leader does not mark such a Pod for eviction
		if v, err := PodVolumeOf(p, claim); err == nil && (v.Manual == nil || v.Manual.Server == "") {
			return "the volume of claim " + claim + " is on this node"
		}
	}
	return ""
}

// unplacedSibling returns why the replacement of an evicted Pod cannot be scheduled, or "". The
// replacement must start before the evicted Pod stops.
func unplacedSibling(p *corev1.Pod, facts kind.Facts) string {
	owner := facts.Owner(p)
	if owner == nil {
		return ""
	}
	for _, other := range facts.Pods(owner) {
		if c := PodCondition(other, corev1.PodScheduled); c.Status == corev1.ConditionFalse && other.DeletionTimestamp == nil {
			return "its replacement fits on no other node: " + kind.OneLine(c.Message)
		}
	}
	return ""
}

// explainStays explains which of the Pods remain on a node despite its taints.
func explainStays(e *kind.Explanation, pods []*corev1.Pod, n *corev1.Node, facts kind.Facts) {
	for _, p := range pods {
		if _, block, _ := EvictionOf(p); block.Message != "" && e.Object == "pod/"+p.Name {
			continue // the Pod's own explanation covers it
		}
		if why := WhyStays(p, n, facts); why != "" {
			e.Add("stays", e.Now, fmt.Sprintf("pod/%s remains on %s despite a taint that it does not tolerate", p.Name, n.Name), why)
		}
	}
}
