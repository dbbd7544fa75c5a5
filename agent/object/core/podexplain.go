package core

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	placement "github.com/skein-dev/skein/agent/scheduling"
)

// A creationExplainer is a Pod's controller that can explain why it created a Pod at a given time.
// CreationReason returns "" if there was no particular reason.
type creationExplainer interface{ CreationReason(at time.Time) string }

// explainPod explains a Pod's state and placement.
func explainPod(e *kind.Explanation, p *corev1.Pod, facts kind.Facts) {
	e.Placed = kind.JSONAnnotation[kind.Placement](p, kind.AnnotationPlaced)
	e.InsteadOf = kind.Replaces(p)
	if p.Spec.NodeName != "" {
		e.Record, e.Missing = facts.Record(p)
	}
	e.State = podStateText(e, p)
	explainLeaderless(e, p, facts)
	if facts.Leaderless(p.Spec.NodeName) == nil {
		ExplainNodes(e, []*corev1.Pod{p}, facts)
	}
	explainTermination(e, p, facts)
	if p.Spec.NodeName == "" && !PodFinished(p) {
		explainPending(e, p, facts)
	}
	explainStuck(e, p)
	explainRestarts(e, p, e.Record)
	explainCreation(e, p, facts)
	explainPlacement(e, p)
	explainStartup(e, p, e.Record)
	e.Sort()
}

// explainLeaderless marks the state of a bound Pod as stale if the cluster has no leader, and
// states how long there has been no leader.
func explainLeaderless(e *kind.Explanation, p *corev1.Pod, facts kind.Facts) {
	if p.Spec.NodeName == "" || PodFinished(p) {
		return
	}
	info := facts.Leaderless(p.Spec.NodeName)
	if info == nil {
		return
	}
	prefix := "no leader for an unknown time; last known state: "
	if !info.Since.IsZero() {
		prefix = "no leader since " + e.When(info.Since) + "; last known state: "
	}
	e.State = prefix + e.State
	if info.Silent != "" {
		e.Add("silent", e.Now, fmt.Sprintf("The Pod may be down: node %s is unreachable from %s", p.Spec.NodeName, info.Silent),
			"Without a leader, the node cannot be declared lost and its Pods are not replaced.")
	}
}

// OnNode returns " on NODE", or "" if the Pod is not scheduled.
func OnNode(p *corev1.Pod) string {
	if p.Spec.NodeName == "" {
		return ""
	}
	return " on " + p.Spec.NodeName
}

func podStateText(e *kind.Explanation, p *corev1.Pod) string {
	ready := PodCondition(p, corev1.PodReady)
	switch {
	case PodFinished(p):
		return fmt.Sprintf("%s has finished%s: %s", e.Object, OnNode(p), PodStatus(p))
	case p.DeletionTimestamp != nil:
		return e.Object + " is stopping" + OnNode(p)
	case p.Spec.NodeName == "":
		return fmt.Sprintf("%s has been waiting for a node since %s", e.Object, e.When(p.CreationTimestamp.Time))
	case ready.Status == corev1.ConditionTrue:
		return fmt.Sprintf("%s is running on %s and has been ready since %s", e.Object, p.Spec.NodeName, e.When(readySince(p)))
	}
	if status := PodStatus(p); status != string(corev1.PodRunning) {
		return fmt.Sprintf("%s is on %s but is not running normally: %s", e.Object, p.Spec.NodeName, status)
	}
	return fmt.Sprintf("%s is running on %s but is not ready", e.Object, p.Spec.NodeName)
}

// readySince returns the time since which a Pod has been continuously ready. The Ready condition
// can be older than the running containers, because the condition is not updated for a restart that
// no leader observed.
func readySince(p *corev1.Pod) time.Time {
	since := PodCondition(p, corev1.PodReady).LastTransitionTime.Time
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if s.State.Running != nil {
			since = later(since, s.State.Running.StartedAt.Time)
		}
	}
	return since
}

// explainTermination explains why a Pod is stopping or has finished.
func explainTermination(e *kind.Explanation, p *corev1.Pod, facts kind.Facts) {
	stopping := ""
	if p.DeletionTimestamp != nil {
		stopping = facts.LastEvent(p, "Killing")
	}
	if p.DeletionTimestamp != nil && OnLostNode(p, facts) {
		e.Add("lost", e.Now, "The Pod still exists: "+StoppingOnLostNode(p))
	} else if why := CleanupFailure(p); why != "" {
		e.Add("cleanup-failed", e.Now, "The Pod still exists: "+kind.OneLine(why))
	}
	disruption := PodCondition(p, corev1.DisruptionTarget)
	switch {
	case PodFinished(p) && p.Status.Message != "":
		e.Add("ended", e.Now, "The Pod has finished: "+kind.OrNone(p.Status.Reason), kind.OneLine(p.Status.Message))
	case stopping != "":
		e.Add("stopping", e.Now, "The Pod is stopping", kind.OneLine(stopping))
	case disruption.Status == corev1.ConditionTrue:
		why, block, _ := EvictionOf(p)
		var lines []string
		if block.Message != "" {
			lines = append(lines, "The eviction is blocked: "+kind.OneLine(block.Message))
		}
		e.Add("evicted", disruption.LastTransitionTime.Time, "The Pod will be replaced: "+kind.OneLine(cmp.Or(why, disruption.Reason)), lines...)
	}
}

func explainPending(e *kind.Explanation, p *corev1.Pod, facts kind.Facts) {
	refused, known := facts.Refused(p)
	recorded := PodCondition(p, corev1.PodScheduled).Message
	switch r := refused; {
	case r != nil && r.Nodes == 0:
		e.Add("waiting", e.Now, "The Pod is pending: "+r.String(), smallestChange(r)...)
	case r != nil:
		e.Add("waiting", e.Now, fmt.Sprintf("The Pod is pending: 0 of %s can run it", kind.Count(r.Nodes, "node")), refusals(r)...)
	case known:
		e.Add("waiting", e.Now, "The Pod will be scheduled shortly: a node that can run it is now available")
	case recorded != "":
		e.Add("waiting", e.Now, "The Pod is pending (last known state)", kind.OneLine(recorded))
	}
	switch node := p.Status.NominatedNodeName; {
	case refused != nil && refused.Outlook != nil:
		explainPreemption(e, p, refused.Outlook)
	case node != "":
		e.Add("preemption", e.Now, "Resources are reserved for the Pod on "+node+" (nominatedNodeName)")
	}
}

// explainPreemption explains which Pods will be preempted for an unschedulable Pod, or why none
// will.
func explainPreemption(e *kind.Explanation, p *corev1.Pod, o *placement.Outlook) {
	victims := make([][]string, len(o.Victims))
	for i, v := range o.Victims {
		victims[i] = []string{"pod/" + strings.TrimPrefix(v.Pod, p.Namespace+"/"), fmt.Sprintf("priority %d", v.Priority)}
	}
	lines := kind.Rows(victims)
	add := func(title string, more ...string) { e.Add("preemption", e.Now, title, append(lines, more...)...) }
	const noPreemption = "The Pod cannot preempt others: "
	switch {
	case o.Kept && len(victims) == 0:
		add("Resources are reserved for the Pod on " + o.Node + " (nominatedNodeName)")
	case o.Kept:
		add(fmt.Sprintf("Resources are reserved for the Pod on %s (nominatedNodeName) until these Pods have stopped:", o.Node))
	case o.Ending && len(victims) == 0: // the Pod will be scheduled in the next pass
	case o.Ending:
		add(fmt.Sprintf("The Pod will fit on %s once these terminating Pods have stopped:", o.Node))
	case o.Never:
		add(noPreemption + "its priority class " + p.Spec.PriorityClassName + " has preemptionPolicy Never")
	case len(o.Budgets) > 0:
		add(fmt.Sprintf("%spreempting these Pods would make room on %s, but PodDisruptionBudget %s prevents it", noPreemption, o.Node, strings.Join(o.Budgets, ", ")))
	case o.Node != "":
		add(fmt.Sprintf("The Pod will preempt these Pods on %s, because its priority is %d:", o.Node, o.Priority))
	case o.Without == nil:
		add(fmt.Sprintf("%sno Pod has a priority below %d", noPreemption, o.Priority))
	default:
		add(fmt.Sprintf("%sit would not fit even if all Pods with a priority below %d were evicted", noPreemption, o.Priority), refusals(o.Without)...)
	}
}

func refusals(r *placement.Refusal) []string {
	var rows [][]string
	for _, reason := range r.Reasons {
		text := reason.Filter.String()
		if reason.Detail != "" {
			text += ": " + reason.Detail
		}
		rows = append(rows, []string{kind.Count(reason.Nodes, "node"), text})
	}
	return append(kind.Rows(rows), smallestChange(r)...)
}

const smallestChangePrefix = "Smallest fix: "

func smallestChange(r *placement.Refusal) []string {
	if r.Change == "" {
		return nil
	}
	return []string{smallestChangePrefix + r.Change}
}

// explainStuck explains containers that cannot start, or that are running but not ready.
func explainStuck(e *kind.Explanation, p *corev1.Pod) {
	if PodFinished(p) || p.DeletionTimestamp != nil {
		return
	}
	running := false
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		w := s.State.Waiting
		running = running || s.State.Running != nil && !s.Ready
		if w != nil && w.Message != "" && w.Reason != "CrashLoopBackOff" {
			e.Add("start-failed", e.Now, fmt.Sprintf("Container %s is not running: %s", s.Name, w.Reason), kind.OneLine(w.Message))
		}
	}
	if c := PodCondition(p, corev1.PodReady); running && c.Status == corev1.ConditionFalse && c.Message != "" {
		first, rest, _ := strings.Cut(c.Message, "\n") // a probe's response can span several lines
		e.Add("unready", e.Now, "The Pod is not ready: "+kind.OneLine(first), kind.Quote("", strings.FieldsFunc(rest, func(r rune) bool { return r == '\n' }))...)
	}
}

// explainCreation explains which Pod this one replaces, or why else it was created.
func explainCreation(e *kind.Explanation, p *corev1.Pod, facts kind.Facts) {
	i := e.InsteadOf
	at := p.CreationTimestamp.Time
	switch {
	case i != nil && i.Reason == ReasonNodeLost:
		e.Add("moved", at, fmt.Sprintf("The Pod moved here from %s: that node was lost", i.Node),
			append([]string{"It replaces pod/" + i.Pod + "."}, e.Verdict(i.Node, i.Why, i.At, readyAt(e, p))...)...)
	case i != nil && i.Node != p.Spec.NodeName && i.Reason != string(corev1.PodFailed) && i.Reason != string(corev1.PodSucceeded):
		e.Add("moved", at, fmt.Sprintf("The Pod moved here from %s: %s", i.Node, i.Why), "It replaces pod/"+i.Pod+".")
	case i != nil:
		e.Add("moved", at, fmt.Sprintf("The Pod was created because pod/%s on %s had finished", i.Pod, i.Node), i.Why)
	default:
		if owner, ok := facts.Owner(p).(creationExplainer); ok {
			if why := owner.CreationReason(at); why != "" {
				e.Add("moved", at, "The Pod was created because "+why)
			}
		}
	}
}

// readyAt returns when a Pod first became ready, or the zero time if that was not recorded.
func readyAt(e *kind.Explanation, p *corev1.Pod) time.Time {
	var last time.Time
	for _, c := range p.Spec.Containers {
		if e.Record == nil || len(e.Record.Runs[c.Name]) == 0 {
			return time.Time{}
		}
		runs := e.Record.Runs[c.Name]
		first := runs[len(runs)-1]
		if first.Attempt != 0 || first.Ready.IsZero() {
			return time.Time{}
		}
		last = later(last, first.Ready)
	}
	return last
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// explainPlacement explains why a Pod was scheduled to its node.
func explainPlacement(e *kind.Explanation, p *corev1.Pod) {
	if e.Placed == nil || len(e.Placed.Best) == 0 {
		return
	}
	best := e.Placed.Best
	var lines []string
	if len(best) > 1 {
		rows := [][]string{{"NODE", "SIBLINGS", "IN ITS ZONE", "FULL", "BUSY", "TO FETCH"}}
		prefers := slices.ContainsFunc(best, func(s kind.NodeScore) bool { return s.Against > 0 })
		if prefers {
			rows[0] = append(rows[0], "AGAINST IT")
		}
		for _, s := range best {
			fetch := "nothing"
			if s.Miss > 0 {
				fetch = fmt.Sprintf("%d MiB", s.Miss)
			}
			rows = append(rows, []string{
				s.Node, fmt.Sprint(s.Same), fmt.Sprint(s.Zone), fmt.Sprintf("%d%%", s.Full), fmt.Sprintf("%d%%", s.Load), fetch,
			})
			last := len(rows) - 1
			if prefers {
				rows[last] = append(rows[last], fmt.Sprint(s.Against))
			}
		}
		lines = kind.Rows(rows)
	}
	var refused []string
	sum := 0
	for _, why := range slices.Sorted(maps.Keys(e.Placed.Refused)) {
		refused = append(refused, fmt.Sprintf("%d %s", e.Placed.Refused[why], why))
		sum += e.Placed.Refused[why]
	}
	if len(refused) > 0 {
		lines = append(lines, fmt.Sprintf("%d of %s could not run the Pod: %s", sum, kind.Count(e.Placed.Nodes, "node"), strings.Join(refused, ", ")))
	}
	e.Add("placed", PodCondition(p, corev1.PodScheduled).LastTransitionTime.Time, "The Pod was scheduled to "+best[0].Node+": "+e.Placed.Short(), lines...)
}
