package core

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// explainNode tells why a node is judged as it is, and takes Pods or not.
func explainNode(e *kind.Explanation, n *corev1.Node, from kind.Facts) {
	e.State = e.Object + " has not said yet what it is"
	for _, c := range n.Status.Conditions {
		since := c.LastTransitionTime.Time
		switch {
		case c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue:
			e.State = fmt.Sprintf("%s is ready, since %s", e.Object, e.When(since))
		case c.Type == corev1.NodeReady:
			e.State = fmt.Sprintf("%s is not ready: %s, since %s", e.Object, NodeStatus(n), e.When(since))
			title := "Why it is not ready: " + c.Reason
			switch c.Reason {
			case ReasonNodeLost:
				title = "Why it was declared lost"
			case ReasonAgentGone:
				title = "Why it is not ready: its agent is gone"
			}
			e.Add("unready", since, title, kind.OneLine(c.Message))
		case c.Reason == ReasonPrerequisiteMissing:
			e.Add("prerequisite", since, "Missing host prerequisite: "+string(c.Type), c.Message)
		case c.Status == corev1.ConditionTrue:
			title := "Why nothing new is placed on it: " + string(c.Type)
			if !Short(c.Type) {
				title = "What is wrong with it: " + string(c.Type)
			}
			e.Add("pressure", since, title, kind.OneLine(cmp.Or(c.Message, c.Reason)))
		}
	}
	if alone := from.Leaderless(n.Name); alone != nil {
		e.State = strings.Replace(e.State, e.Object+" is ", e.Object+" was last known ", 1) + "; no leader"
		if !alone.Since.IsZero() {
			e.State += " since " + e.When(alone.Since)
		}
		if alone.Silent != "" {
			e.Add("silent", e.Now, "Why it may be gone: it does not answer "+alone.Silent, "Without a leader nobody judges it, and its Pods are not replaced.")
		}
	}
	if at, err := time.Parse(time.RFC3339, n.Annotations[kind.AnnotationRebooted]); err == nil {
		e.Add("rebooted", at, "Why its Pods started anew: its machine was started again", e.When(at))
	}
	if n.Spec.Unschedulable {
		e.Add("cordoned", e.Now, "Why nothing new is placed on it: somebody has cordoned it", fmt.Sprintf("\"skein node uncordon %s\" lifts that.", n.Name))
	}
	for i := range n.Spec.Taints {
		if t := &n.Spec.Taints[i]; t.Effect == corev1.TaintEffectNoExecute {
			e.Add("taint", e.Now, "Why Pods leave it: taint "+TaintText(t), "Those that do not tolerate it go as soon as they can, and none of them is placed here.",
				fmt.Sprintf("\"skein taint nodes %s %s:%s-\" takes it away.", n.Name, t.Key, t.Effect))
		}
	}
	if Evicts(n) {
		explainStays(e, from.Pods(n), n, from)
	}
	if why := ShutdownDrainReason(n); why != "" && NodeStatus(n) == "Ready" {
		e.Add("leaving", e.Now, "Why nothing new is placed on it: it goes down", strings.Split(why, "; ")...)
	}
	for _, h := range from.Held(n.Name) {
		until := "until " + h.Until.UTC().Format("15:04:05") + " UTC"
		if h.Open {
			until = "until " + h.Until.UTC().Format("15:04:05") + " UTC or longer"
		}
		e.Add("held", h.Since, "What the leader holds back, "+until, h.Why)
	}
	if l := kind.Noted[kind.WasLost](n, kind.AnnotationWasLost); l != nil {
		title := "Why it was away for " + kind.SpellTime(l.To.Sub(l.From)) + ": it was lost"
		if l.Reason == ReasonAgentGone {
			title = "Why it was away for " + kind.SpellTime(l.To.Sub(l.From)) + ": its agent was gone"
		}
		lines := []string{"From " + e.When(l.From) + " until " + e.When(l.To)}
		e.Add("was-lost", l.From, title, append(lines, l.Why)...)
	}
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
	e.Sort()
}
