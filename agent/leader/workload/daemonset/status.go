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

// writeStatus proposes the status of the DaemonSet and its Revisions as it will be, or makes sure
// that the DaemonSet is still what the proposal is based on.
func (u *update) writeStatus() error {
	s := appsv1.DaemonSetStatus{ObservedGeneration: u.set.Generation, CollisionCount: u.set.Status.CollisionCount}
	counts := map[string]object.RevisionStatus{}
	if u.running != u.revisions.Wanted {
		counts[u.running.Name] = object.RevisionStatus{}
	}
	for _, site := range u.sites {
		u.count(&s, counts, site)
	}
	for _, c := range u.step.create {
		n := counts[c.revision]
		n.Replicas++
		counts[c.revision] = n
	}
	s.NumberUnavailable = max(0, s.DesiredNumberScheduled-s.NumberAvailable)
	asked := u.revisions.Wanted
	if u.running == asked && asked.Status.Healthy == nil && s.DesiredNumberScheduled > 0 && int(s.DesiredNumberScheduled) == u.sound() {
		now := controller.Stamp(u.now)
		asked.Status.Healthy, asked.Status.Failure, asked.Changed = &now, nil, true
		u.out.LookAgain(time.Nanosecond)
	}
	s.Conditions = u.conditions()
	if err := u.revisions.Write(&u.out, counts, u.set.Spec.RevisionHistoryLimit); err != nil {
		return err
	}
	u.set.Status = s
	return u.out.Finish(u.set, u.row)
}

// count adds a node to the figures of the DaemonSet, and its Pods to those of their Revisions.
func (u *update) count(s *appsv1.DaemonSetStatus, counts map[string]object.RevisionStatus, at *site) {
	available := func(p *cache.Pod) bool { return u.strategy.available(&u.step, p, time.Now()) }
	updated := func(p *cache.Pod) bool { return revisionOf(p) == u.revisions.Wanted.Name }
	for _, p := range at.pods {
		n := counts[revisionOf(p)] // also of one that is going: its Revision is in use
		if p.Active() {
			n.Replicas++
			n.ReadyReplicas += int32(rank(p.Ready))
			n.AvailableReplicas += int32(rank(available(p)))
		}
		counts[revisionOf(p)] = n
	}
	has := func(of func(*cache.Pod) bool) int32 {
		return int32(rank(slices.ContainsFunc(at.pods, func(p *cache.Pod) bool { return p.Active() && of(p) })))
	}
	switch {
	case !at.wanted:
		s.NumberMisscheduled += has(func(*cache.Pod) bool { return true })
	case !at.away:
		s.DesiredNumberScheduled++
		s.CurrentNumberScheduled += has(func(*cache.Pod) bool { return true })
		// With maxSurge the old Pod makes the node available, so the node is updated only once that is gone.
		if !slices.ContainsFunc(at.pods, func(p *cache.Pod) bool { return !p.Finished() && !updated(p) }) {
			s.UpdatedNumberScheduled += has(updated)
		}
		s.NumberReady += has(func(p *cache.Pod) bool { return p.Ready })
		s.NumberAvailable += has(available)
	}
}

// sound counts the nodes that have one Pod, which is available and of the revision that runs.
func (u *update) sound() int {
	n := 0
	for _, s := range u.sites {
		n += rank(s.wanted && !s.away && len(s.pods) == 1 && revisionOf(s.pods[0]) == u.running.Name && u.strategy.available(&u.step, s.pods[0], time.Now()))
	}
	return n
}

// conditions say what is not to be seen by the figures.
func (u *update) conditions() []appsv1.DaemonSetCondition {
	var out []appsv1.DaemonSetCondition
	add := func(of appsv1.DaemonSetConditionType, status corev1.ConditionStatus, reason, text string) {
		c := appsv1.DaemonSetCondition{Type: of, Status: status, Reason: reason, Message: text, LastTransitionTime: controller.Stamp(u.now)}
		for _, had := range u.set.Status.Conditions {
			if had.Type == c.Type && had.Status == c.Status {
				c.LastTransitionTime = had.LastTransitionTime
			}
		}
		out = append(out, c)
	}
	if u.running != u.revisions.Wanted {
		add(apps.DaemonSetProgressing, corev1.ConditionFalse, object.ReasonRolledBack, u.rolledBackText())
	}
	var away, lost, kept []string
	outdated, keptAs := false, apps.ReasonKeptCurrent
	for _, s := range u.sites {
		switch {
		case !s.wanted && s.keeps && slices.ContainsFunc(s.pods, (*cache.Pod).Active):
			kept = append(kept, s.node)
			if u.strategy.isOutdated(s) {
				keptAs = apps.ReasonKeptOutdated
			}
		case !s.wanted:
		case !s.away:
			outdated = outdated || u.strategy.isOutdated(s)
		default:
			away = append(away, s.node)
			if s.lost && u.strategy.hasNew(s) {
				lost = append(lost, s.node)
			}
		}
	}
	if len(kept) > 0 {
		add(apps.DaemonSetPodsKept, corev1.ConditionTrue, keptAs, names(kept)+" tainted: the Pod there stays, and gets no updates until the template tolerates the taint")
	}
	if len(away) > 0 {
		add(apps.DaemonSetNodesAway, corev1.ConditionTrue, "NodesAway", names(away)+" away or takes no Pods, and gets the wanted one once that is over")
	}
	if outdated && len(lost) > 0 && !u.strategy.onDelete && u.strategy.update == u.revisions.Wanted.Name {
		add(apps.DaemonSetHeld, corev1.ConditionTrue, "NodeLostByUpdate", fmt.Sprintf(
			"%s lost after getting revision %d, so no other node gets it until that is back or removed", names(lost), u.running.Spec.Number))
	}
	return out
}

// names begins a sentence about nodes: "n1 is", "n1 and n2 are".
func names(nodes []string) string {
	last := len(nodes) - 1
	if last == 0 {
		return "node " + nodes[0] + " is"
	}
	return "nodes " + strings.Join(nodes[:last], ", ") + " and " + nodes[last] + " are"
}
