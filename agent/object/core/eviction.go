package core

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// EvictionBlocked is the condition of an evicted Pod that has to stay for now: its reason is
// a code, and its time that of the condition DisruptionTarget that it belongs to.
const EvictionBlocked corev1.PodConditionType = "skein.dev/EvictionBlocked"

// Reasons of that condition.
const (
	BlockedByBudget = "DisruptionBudget"        // until more Pods are ready
	BlockedForGood  = "DisruptionBudgetForGood" // no replacement can set it free
	BlockedByRoom   = "NoOtherNode"             // no other node takes it
)

// An EvictionBlock is what keeps an evicted Pod where it is; none is the zero value.
type EvictionBlock struct {
	Reason  string
	Message string // for people
}

// BlockByBudgets says that budgets keep an evicted Pod, and whether they always will.
func BlockByBudgets(names []string, always bool) EvictionBlock {
	text := "the budget " + strings.Join(names, ", ") + " needs it"
	if always {
		return EvictionBlock{BlockedForGood, forGood + text + ", and it is stopped before another is made"}
	}
	return EvictionBlock{BlockedByBudget, text}
}

// BlockByRoom says that no other node takes an evicted Pod, and why.
func BlockByRoom(refused string) EvictionBlock {
	return EvictionBlock{BlockedByRoom, forRoom + refused}
}

// EvictionOf returns why a Pod is evicted, in words, and what blocks that. It is false of a
// Pod that is not.
func EvictionOf(p *corev1.Pod) (why string, block EvictionBlock, evicted bool) {
	c := PodCondition(p, corev1.DisruptionTarget)
	if c.Status != corev1.ConditionTrue {
		return "", EvictionBlock{}, false
	}
	if why, block, told := blockInText(c.Message); told {
		return why, block, true
	}
	if b := PodCondition(p, EvictionBlocked); b.Status == corev1.ConditionTrue && b.LastTransitionTime.Equal(&c.LastTransitionTime) {
		block = EvictionBlock{b.Reason, b.Message}
	}
	return c.Message, block, true
}

// SetEvictionBlock writes what blocks the eviction of a Pod that is evicted.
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

// SetEviction marks a Pod to be evicted; a condition without a reason takes the mark back.
func SetEviction(p *corev1.Pod, c corev1.PodCondition) {
	p.Status.Conditions = slices.DeleteFunc(slices.Clone(p.Status.Conditions), func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget || c.Type == EvictionBlocked
	})
	if c.Reason != "" {
		c.Type, c.Status = corev1.DisruptionTarget, corev1.ConditionTrue
		p.Status.Conditions = append(p.Status.Conditions, c)
	}
}

const (
	forGood = "it can never leave: "
	forRoom = "nothing else would run it: "
)

// blockInText reads what the first builds of stored format 4 have in the message of
// DisruptionTarget, and their leaders still write in a mixed cluster. It goes with the
// support for format 4.
func blockInText(message string) (why string, block EvictionBlock, told bool) {
	why, text, told := strings.Cut(message, "; it stays: ")
	if !told {
		return message, EvictionBlock{}, false
	}
	block = EvictionBlock{BlockedByBudget, text}
	if strings.HasPrefix(text, forGood) {
		block.Reason = BlockedForGood
	} else if strings.HasPrefix(text, forRoom) {
		block.Reason = BlockedByRoom
	}
	return why, block, true
}

// Evicts tells whether a node has a taint that running Pods leave for.
func Evicts(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute })
}

// WhyStays says what keeps a Pod on its node against a taint of NoExecute, "" if nothing does.
func WhyStays(p *corev1.Pod, n *corev1.Node, from kind.Facts) string {
	if p.Spec.NodeName != n.Name || p.DeletionTimestamp != nil || PodFinished(p) {
		return ""
	}
	if c := PodCondition(p, corev1.DisruptionTarget); c.Status == corev1.ConditionTrue && c.Reason == ReasonTainted {
		if _, block, _ := EvictionOf(p); block.Message != "" {
			return kind.OneLine(block.Message)
		}
		return unplacedSibling(p, from)
	}
	if !slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool {
		return t.Effect == corev1.TaintEffectNoExecute && !podspec.Tolerates(&p.Spec, &t)
	}) {
		return ""
	}
	for _, claim := range podspec.Claims(&p.Spec) { // the leader does not even evict such a Pod
		if v, err := PodVolumeOf(p, claim); err == nil && (v.Manual == nil || v.Manual.Server == "") {
			return "the volume of its claim " + claim + " is on this node"
		}
	}
	return ""
}

// unplacedSibling tells why the Pod runs nowhere that is to start before an evicted one goes.
func unplacedSibling(p *corev1.Pod, from kind.Facts) string {
	owner := from.Owner(p)
	if owner == nil {
		return ""
	}
	for _, other := range from.Pods(owner) {
		if c := PodCondition(other, corev1.PodScheduled); c.Status == corev1.ConditionFalse && other.DeletionTimestamp == nil {
			return "no other node takes its replacement: " + kind.OneLine(c.Message)
		}
	}
	return ""
}

// explainStays tells of those among some Pods that stay on a node against its taints.
func explainStays(e *kind.Explanation, pods []*corev1.Pod, n *corev1.Node, from kind.Facts) {
	for _, p := range pods {
		if _, block, _ := EvictionOf(p); block.Message != "" && e.Object == "pod/"+p.Name {
			continue // it tells so itself
		}
		if why := WhyStays(p, n, from); why != "" {
			e.Add("stays", e.Now, fmt.Sprintf("Why pod/%s stays on %s, whose taint it does not tolerate", p.Name, n.Name), why)
		}
	}
}
