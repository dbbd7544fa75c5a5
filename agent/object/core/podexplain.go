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

// A maker is what controls a Pod and can say why it made it at a time, "" if that wants no
// explaining.
type maker interface{ WhyMade(at time.Time) string }

// explainPod tells why a Pod is where and as it is.
func explainPod(e *kind.Explanation, p *corev1.Pod, from kind.Facts) {
	e.Placed, e.InsteadOf = kind.Noted[kind.Placed](p, kind.AnnotationPlaced), kind.Replaces(p)
	if p.Spec.NodeName != "" {
		e.Record, e.Missing = from.Record(p)
	}
	e.State = podStateText(e, p)
	leaderless(e, p, from)
	if from.Leaderless(p.Spec.NodeName) == nil {
		ExplainNodes(e, []*corev1.Pod{p}, from)
	}
	ending(e, p, from)
	if p.Spec.NodeName == "" && !PodFinished(p) {
		waiting(e, p, from)
	}
	stuck(e, p)
	restarts(e, p, e.Record)
	moved(e, p, from)
	placed(e, p)
	started(e, p, e.Record)
	e.Sort()
}

// leaderless begins with how old it is what is known of a Pod on a node, while no leader judges that.
func leaderless(e *kind.Explanation, p *corev1.Pod, from kind.Facts) {
	if p.Spec.NodeName == "" || PodFinished(p) {
		return
	}
	alone := from.Leaderless(p.Spec.NodeName)
	if alone == nil {
		return
	}
	known := "no leader, and when there was one is not known; last known: "
	if !alone.Since.IsZero() {
		known = "no leader since " + e.When(alone.Since) + "; known from then: "
	}
	e.State = known + e.State
	if alone.Silent != "" {
		e.Add("silent", e.Now, fmt.Sprintf("Why it may be gone: node %s does not answer %s", p.Spec.NodeName, alone.Silent),
			"Without a leader nobody judges the node, and its Pods are not replaced.")
	}
}

func podStateText(e *kind.Explanation, p *corev1.Pod) string {
	ready := PodCondition(p, corev1.PodReady)
	switch {
	case PodFinished(p):
		return fmt.Sprintf("%s has ended on %s: %s", e.Object, kind.OrNone(p.Spec.NodeName), PodStatus(p))
	case p.DeletionTimestamp != nil:
		return fmt.Sprintf("%s is being stopped on %s", e.Object, kind.OrNone(p.Spec.NodeName))
	case p.Spec.NodeName == "":
		return fmt.Sprintf("%s waits for a node, since %s", e.Object, e.When(p.CreationTimestamp.Time))
	case ready.Status == corev1.ConditionTrue:
		return fmt.Sprintf("%s runs on %s, ready since %s", e.Object, p.Spec.NodeName, e.When(readySince(p)))
	}
	if status := PodStatus(p); status != string(corev1.PodRunning) {
		return fmt.Sprintf("%s is on %s and does not run as it should: %s", e.Object, p.Spec.NodeName, status)
	}
	return fmt.Sprintf("%s runs on %s and is not ready", e.Object, p.Spec.NodeName)
}

// readySince is since when a ready Pod has been so without a break. Its condition can be older than
// its containers: a restart that no leader heard of does not change it.
func readySince(p *corev1.Pod) time.Time {
	since := PodCondition(p, corev1.PodReady).LastTransitionTime.Time
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if s.State.Running != nil {
			since = newer(since, s.State.Running.StartedAt.Time)
		}
	}
	return since
}

// ending tells why a Pod goes, or went.
func ending(e *kind.Explanation, p *corev1.Pod, from kind.Facts) {
	stopping := ""
	if p.DeletionTimestamp != nil {
		stopping = from.LastEvent(p, "Killing")
	}
	if p.DeletionTimestamp != nil && OnLostNode(p, from) {
		e.Add("lost", e.Now, "Why it is still there: "+StoppingOnLostNode(p))
	}
	out := PodCondition(p, corev1.DisruptionTarget)
	switch {
	case PodFinished(p) && p.Status.Message != "":
		e.Add("ended", e.Now, "Why it ended: "+kind.OrNone(p.Status.Reason), kind.OneLine(p.Status.Message))
	case stopping != "":
		e.Add("stopping", e.Now, "Why it is being stopped", kind.OneLine(stopping))
	case out.Status == corev1.ConditionTrue:
		why, block, _ := EvictionOf(p)
		var lines []string
		if block.Message != "" {
			lines = append(lines, "It stays for now: "+kind.OneLine(block.Message))
		}
		e.Add("evicted", out.LastTransitionTime.Time, "Why it will be replaced: "+kind.OneLine(cmp.Or(why, out.Reason)), lines...)
	}
}

func waiting(e *kind.Explanation, p *corev1.Pod, from kind.Facts) {
	refused, known := from.Refused(p)
	told := PodCondition(p, corev1.PodScheduled).Message
	switch r := refused; {
	case r != nil && r.Nodes == 0:
		e.Add("waiting", e.Now, "Why it waits: "+r.String(), smallestChange(r)...)
	case r != nil:
		e.Add("waiting", e.Now, fmt.Sprintf("Why it waits: 0 of %s can take it", kind.Count(r.Nodes, "node")), refusals(r)...)
	case known:
		e.Add("waiting", e.Now, "Why it waits: there is a node for it now, so it will not be long")
	case told != "":
		e.Add("waiting", e.Now, "Why it waits, as the last leader saw it", kind.OneLine(told))
	}
	switch node := p.Status.NominatedNodeName; {
	case refused != nil && refused.Outlook != nil:
		preemption(e, p, refused.Outlook)
	case node != "":
		e.Add("preemption", e.Now, "Room is kept for it on "+node+" (nominatedNodeName)")
	}
}

// preemption tells which Pods make room for one that no node takes, or why none does. It ends with
// Kubernetes' words for that, which people look for.
func preemption(e *kind.Explanation, p *corev1.Pod, o *placement.Outlook) {
	victims := make([][]string, len(o.Victims))
	for i, v := range o.Victims {
		victims[i] = []string{"pod/" + strings.TrimPrefix(v.Pod, p.Namespace+"/"), fmt.Sprintf("priority %d", v.Priority)}
	}
	lines := kind.Rows(victims)
	add := func(title string, more ...string) { e.Add("preemption", e.Now, title, append(lines, more...)...) }
	none := fmt.Sprintf("preemption: 0/%d nodes are available: ", o.Nodes)
	if o.Victimless > 0 {
		none += fmt.Sprintf("%d No preemption victims found for incoming pod", o.Victimless)
	}
	if helpless := o.Nodes - o.Victimless; helpless > 0 {
		none += strings.Repeat(", ", min(o.Victimless, 1)) + fmt.Sprintf("%d Preemption is not helpful for scheduling", helpless)
	}
	none += "."
	const not = "Why no other Pod is stopped for it: "
	switch {
	case o.Kept && len(victims) == 0:
		add("Room is kept for it on " + o.Node + " (nominatedNodeName)")
	case o.Kept:
		add(fmt.Sprintf("Room is kept for it on %s (nominatedNodeName), until these have ended there:", o.Node))
	case o.Ending && len(victims) == 0: // then it is placed at the next look
	case o.Ending:
		add(fmt.Sprintf("It fits on %s once these have ended, which are being stopped:", o.Node))
	case o.Never:
		add(not+"its class "+p.Spec.PriorityClassName+" only lets it go first in the queue", "preemption: not eligible due to preemptionPolicy=Never.")
	case len(o.Budgets) > 0:
		add(fmt.Sprintf("%sthese would make room on %s, and PodDisruptionBudget %s needs them", not, o.Node, strings.Join(o.Budgets, ", ")))
	case o.Node != "":
		add(fmt.Sprintf("It will push out these on %s, as its priority is %d:", o.Node, o.Priority))
	case o.Without == nil:
		add(fmt.Sprintf("%snone has a priority below its %d", not, o.Priority), none)
	default:
		add(fmt.Sprintf("%swithout all those of a priority below its %d it would fit nowhere either", not, o.Priority), append(refusals(o.Without), none)...)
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

const smallestChangeIs = "The smallest change: "

func smallestChange(r *placement.Refusal) []string {
	if r.Change == "" {
		return nil
	}
	return []string{smallestChangeIs + r.Change}
}

// stuck tells of containers that do not start, or start and are not ready.
func stuck(e *kind.Explanation, p *corev1.Pod) {
	if PodFinished(p) || p.DeletionTimestamp != nil {
		return
	}
	running := false
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		w := s.State.Waiting
		running = running || s.State.Running != nil && !s.Ready
		if w != nil && w.Message != "" && w.Reason != "CrashLoopBackOff" {
			e.Add("start-failed", e.Now, fmt.Sprintf("Why container %s does not run: %s", s.Name, w.Reason), kind.OneLine(w.Message))
		}
	}
	if c := PodCondition(p, corev1.PodReady); running && c.Status == corev1.ConditionFalse && c.Message != "" {
		first, rest, _ := strings.Cut(c.Message, "\n") // what a program has answered may have many
		e.Add("unready", e.Now, "Why it is not ready: "+kind.OneLine(first), kind.Quote("", strings.FieldsFunc(rest, func(r rune) bool { return r == '\n' }))...)
	}
}

// moved tells whom a Pod replaces, and why.
func moved(e *kind.Explanation, p *corev1.Pod, from kind.Facts) {
	i, at := e.InsteadOf, p.CreationTimestamp.Time
	switch {
	case i != nil && i.Reason == ReasonNodeLost:
		e.Add("moved", at, fmt.Sprintf("Why it moved here from %s: that node was lost", i.Node),
			append([]string{"It runs instead of pod/" + i.Pod + "."}, e.Verdict(i.Node, i.Why, i.At, readyAt(e, p))...)...)
	case i != nil && i.Node != p.Spec.NodeName && i.Reason != string(corev1.PodFailed) && i.Reason != string(corev1.PodSucceeded):
		e.Add("moved", at, fmt.Sprintf("Why it moved here from %s: %s", i.Node, i.Why), "It runs instead of pod/"+i.Pod+".")
	case i != nil:
		e.Add("moved", at, fmt.Sprintf("Why it was made: pod/%s on %s had ended", i.Pod, i.Node), i.Why)
	default:
		if owner, ok := from.Owner(p).(maker); ok {
			if why := owner.WhyMade(at); why != "" {
				e.Add("moved", at, "Why it was made: "+why)
			}
		}
	}
}

// readyAt is when a Pod was ready for the first time, zero where nobody remembers.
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
		last = newer(last, first.Ready)
	}
	return last
}

func newer(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// placed tells why a Pod runs on its node and on no other.
func placed(e *kind.Explanation, p *corev1.Pod) {
	if e.Placed == nil || len(e.Placed.Best) == 0 {
		return
	}
	best := e.Placed.Best
	var lines []string
	if len(best) > 1 {
		rows := [][]string{{"NODE", "SIBLINGS", "IN ITS ZONE", "FULL", "BUSY", "TO FETCH"}}
		prefers := slices.ContainsFunc(best, func(s kind.Scored) bool { return s.Against > 0 })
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
			if last := len(rows) - 1; prefers {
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
		lines = append(lines, fmt.Sprintf("%d of %s could not take it: %s", sum, kind.Count(e.Placed.Nodes, "node"), strings.Join(refused, ", ")))
	}
	e.Add("placed", PodCondition(p, corev1.PodScheduled).LastTransitionTime.Time, "Why "+best[0].Node+": "+e.Placed.Short(), lines...)
}
