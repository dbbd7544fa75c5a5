package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

// writeStatus adds the resulting status of the DaemonSet and its Revisions to the proposal. If the
// status is unchanged, it adds a version check on the DaemonSet instead.
func (u *update) writeStatus() error {
	s := appsv1.DaemonSetStatus{ObservedGeneration: u.set.Generation, CollisionCount: u.set.Status.CollisionCount}
	counts := map[string]object.RevisionStatus{}
	if u.running != u.revisions.Desired {
		counts[u.running.Name] = object.RevisionStatus{}
	}
	for _, node := range u.nodes {
		u.count(&s, counts, node)
	}
	for _, c := range u.step.create {
		n := counts[c.revision]
		n.Replicas++
		counts[c.revision] = n
	}
	s.NumberUnavailable = max(0, s.DesiredNumberScheduled-s.NumberAvailable)
	desired := u.revisions.Desired
	if u.running == desired && desired.Status.Healthy == nil && s.DesiredNumberScheduled > 0 && int(s.DesiredNumberScheduled) == u.convergedNodes() {
		now := controller.Stamp(u.now)
		desired.Status.Healthy = &now
		desired.Status.Failure = nil
		desired.Changed = true
		u.out.RequeueIn(time.Nanosecond)
	}
	s.Conditions = u.conditions()
	if err := u.revisions.Write(&u.out, counts, u.set.Spec.RevisionHistoryLimit); err != nil {
		return err
	}
	u.set.Status = s
	return u.out.Finish(u.set, u.row)
}

// count adds a node to the DaemonSet's status, and its Pods to the counts of their Revisions.
func (u *update) count(s *appsv1.DaemonSetStatus, counts map[string]object.RevisionStatus, node *nodeState) {
	available := func(p *cache.Pod) bool { return u.strategy.available(&u.step, p, time.Now()) }
	updated := func(p *cache.Pod) bool { return revisionOf(p) == u.revisions.Desired.Name }
	for _, p := range node.pods {
		n := counts[revisionOf(p)] // a terminating Pod also keeps its Revision in use
		if p.Active() {
			n.Replicas++
			n.ReadyReplicas += int32(boolToInt(p.Ready))
			n.AvailableReplicas += int32(boolToInt(available(p)))
		}
		counts[revisionOf(p)] = n
	}
	has := func(match func(*cache.Pod) bool) int32 {
		return int32(boolToInt(slices.ContainsFunc(node.pods, func(p *cache.Pod) bool { return p.Active() && match(p) })))
	}
	switch {
	case !node.eligible:
		s.NumberMisscheduled += has(func(*cache.Pod) bool { return true })
	case !node.offline:
		s.DesiredNumberScheduled++
		s.CurrentNumberScheduled += has(func(*cache.Pod) bool { return true })
		// With maxSurge, the old Pod keeps the node available. The node therefore counts as updated
		// only once the old Pod is gone.
		if !slices.ContainsFunc(node.pods, func(p *cache.Pod) bool { return !p.Finished() && !updated(p) }) {
			s.UpdatedNumberScheduled += has(updated)
		}
		s.NumberReady += has(func(p *cache.Pod) bool { return p.Ready })
		s.NumberAvailable += has(available)
	}
}

// convergedNodes counts the nodes whose only Pod is available and belongs to the running revision.
func (u *update) convergedNodes() int {
	n := 0
	for _, s := range u.nodes {
		n += boolToInt(s.eligible && !s.offline && len(s.pods) == 1 && revisionOf(s.pods[0]) == u.running.Name && u.strategy.available(&u.step, s.pods[0], time.Now()))
	}
	return n
}

// conditions returns conditions for the states that the counts do not show.
func (u *update) conditions() []appsv1.DaemonSetCondition {
	var out []appsv1.DaemonSetCondition
	add := func(condType appsv1.DaemonSetConditionType, status corev1.ConditionStatus, reason, text string) {
		c := appsv1.DaemonSetCondition{Type: condType, Status: status, Reason: reason, Message: text, LastTransitionTime: controller.Stamp(u.now)}
		for _, prev := range u.set.Status.Conditions {
			if prev.Type == c.Type && prev.Status == c.Status {
				c.LastTransitionTime = prev.LastTransitionTime
			}
		}
		out = append(out, c)
	}
	if u.running != u.revisions.Desired {
		add(apps.DaemonSetProgressing, corev1.ConditionFalse, object.ReasonRolledBack, u.rolledBackText())
	}
	if u.hazard != "" {
		failure := u.running.Status.Failure
		add(apps.DaemonSetProgressing, corev1.ConditionFalse, apps.ReasonRevFailed,
			"pod "+failure.Pod+": "+failure.Message+"; not rolled back because "+u.hazard)
	}
	if why := u.out.Admission.Refusal; why != "" {
		add(appsv1.DaemonSetConditionType(appsv1.ReplicaSetReplicaFailure), corev1.ConditionTrue, controller.ReasonFailedCreate, why)
	}
	var offline, lost, kept []string
	outdated := false
	keptReason := apps.ReasonKeptCurrent
	for _, s := range u.nodes {
		switch {
		case !s.eligible && s.keepsPods && slices.ContainsFunc(s.pods, (*cache.Pod).Active):
			kept = append(kept, s.node)
			if u.strategy.isOutdated(s) {
				keptReason = apps.ReasonKeptOutdated
			}
		case !s.eligible:
		case !s.offline:
			outdated = outdated || u.strategy.isOutdated(s)
		default:
			offline = append(offline, s.node)
			if s.lost && u.strategy.hasNew(s) {
				lost = append(lost, s.node)
			}
		}
	}
	if len(kept) > 0 {
		add(apps.DaemonSetPodsKept, corev1.ConditionTrue, keptReason, nodeSubject(kept)+" tainted: existing Pods there keep running but are not updated until the template tolerates the taint")
	}
	if len(offline) > 0 {
		add(apps.DaemonSetNodesAway, corev1.ConditionTrue, "NodesAway", nodeSubject(offline)+" down or not accepting Pods, and will be updated after recovering")
	}
	if outdated && len(lost) > 0 && !u.strategy.onDelete && u.strategy.update == u.revisions.Desired.Name {
		add(apps.DaemonSetHeld, corev1.ConditionTrue, "NodeLostByUpdate", fmt.Sprintf(
			"%s unreachable after being updated to revision %d; the rollout is blocked until every "+
				"such node recovers or is removed", nodeSubject(lost), u.running.Spec.Number))
	}
	return out
}

// nodeSubject returns the start of a sentence about nodes: "node n1 is" or "nodes n1 and n2 are".
func nodeSubject(nodes []string) string {
	last := len(nodes) - 1
	if last == 0 {
		return "node " + nodes[0] + " is"
	}
	return "nodes " + strings.Join(nodes[:last], ", ") + " and " + nodes[last] + " are"
}
