package core

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// explainNode explains a node's state and whether it accepts Pods.
func explainNode(e *kind.Explanation, n *corev1.Node, facts kind.Facts) {
	e.State = e.Object + " has not reported its status yet"
	for _, c := range n.Status.Conditions {
		since := c.LastTransitionTime.Time
		switch {
		case c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue:
			e.State = fmt.Sprintf("%s has been ready since %s", e.Object, e.When(since))
		case c.Type == corev1.NodeReady:
			e.State = fmt.Sprintf("%s is not ready: %s since %s", e.Object, NodeStatus(n), e.When(since))
			title := "The node is not ready: " + c.Reason
			switch c.Reason {
			case ReasonNodeLost:
				title = "The node was declared lost"
			case ReasonAgentGone:
				title = "The node is not ready: its agent is down"
			}
			e.Add("unready", since, title, kind.OneLine(c.Message))
		case c.Type == NodeRouterReady:
			if why := RouterProblem(n); why != "" {
				e.Add("router", since, "The node "+routerEffect(n)+": "+c.Reason, why)
			}
		case c.Type == NodeFirewallApplies:
			e.Add("firewall", since, "The node's firewall needs attention: "+c.Reason, c.Message)
		case c.Reason == ReasonPrerequisiteMissing:
			e.Add("prerequisite", since, "Missing host prerequisite: "+string(c.Type), c.Message)
		case c.Status == corev1.ConditionTrue:
			title := "The node accepts no new Pods: " + string(c.Type)
			if !BlocksNewPods(c.Type) {
				title = "Problem: " + string(c.Type)
			}
			e.Add("pressure", since, title, kind.OneLine(cmp.Or(c.Message, c.Reason)))
		}
	}
	if leaderless := facts.Leaderless(n.Name); leaderless != nil {
		e.State = "last known state: " + e.State + "; no leader"
		if !leaderless.Since.IsZero() {
			e.State += " since " + e.When(leaderless.Since)
		}
		if leaderless.Silent != "" {
			e.Add("silent", e.Now, "The node may be down: it is unreachable from "+leaderless.Silent, "Without a leader, the node cannot be declared lost and its Pods are not replaced.")
		}
	}
	if at, err := time.Parse(time.RFC3339, n.Annotations[kind.AnnotationRebooted]); err == nil {
		e.Add("rebooted", at, "The node's Pods restarted: the host rebooted", e.When(at))
	}
	if repair := kind.JSONAnnotation[kind.LogRepair](n, kind.AnnotationLogRepair); repair != nil {
		e.Add("log-repair", repair.At, "The node replaced damaged files of its Raft log", e.When(repair.At)+": "+repair.String())
	}
	if n.Spec.Unschedulable {
		e.Add("cordoned", e.Now, "The node accepts no new Pods: it is cordoned", fmt.Sprintf(`Run "skein node uncordon %s" to allow new Pods.`, n.Name))
	}
	for i := range n.Spec.Taints {
		if t := &n.Spec.Taints[i]; t.Effect == corev1.TaintEffectNoExecute {
			e.Add("taint", e.Now, "The node evicts Pods: it has the taint "+TaintText(t), "Pods that do not tolerate the taint are evicted as soon as possible and are not scheduled here.",
				fmt.Sprintf(`Run "skein taint nodes %s %s:%s-" to remove it.`, n.Name, t.Key, t.Effect))
		}
	}
	if HasNoExecuteTaint(n) {
		explainStays(e, facts.Pods(n), n, facts)
	}
	if why := ShutdownDrainReason(n); why != "" && NodeStatus(n) == "Ready" {
		e.Add("leaving", e.Now, "The node accepts no new Pods: it is shutting down", strings.Split(why, "; ")...)
	}
	for _, h := range facts.Held(n.Name) {
		until := "until " + h.Until.UTC().Format("15:04:05") + " UTC"
		if h.Open {
			until = "until " + h.Until.UTC().Format("15:04:05") + " UTC or later"
		}
		e.Add("held", h.Since, "The leader is delaying some actions "+until, h.Why)
	}
	if l := kind.JSONAnnotation[kind.NodeLoss](n, kind.AnnotationWasLost); l != nil {
		title := "The node was unavailable for " + kind.FormatDuration(l.To.Sub(l.From)) + ": it was lost"
		if l.Reason == ReasonAgentGone {
			title = "The node was unavailable for " + kind.FormatDuration(l.To.Sub(l.From)) + ": its agent was down"
		}
		lines := []string{"From " + e.When(l.From) + " until " + e.When(l.To)}
		e.Add("was-lost", l.From, title, append(lines, l.Why)...)
	}
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
	e.Sort()
}
