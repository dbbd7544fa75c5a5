package replica

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// Consent is what the user has confirmed for a failover.
type Consent int

const (
	// Preview changes nothing. The failover returns an error that describes what would be lost.
	Preview Consent = iota
	// NodeIsOff confirms that the old owner no longer runs the Pods.
	NodeIsOff
	// Force also accepts replicas of one consistency group that are from different times.
	Force
)

// Failover fails the volume of a claim over to its replica, together with the other volumes in its
// group. It returns a description of the data loss.
func (c *Controller) Failover(ctx context.Context, claim state.Key, consent Consent) (summary string, err error) {
	err = c.handleRequest(ctx, claim, func(p *pass, v *volume, g *group) error {
		var err error
		summary, err = p.manualFailover(v, g, consent)
		return err
	})
	return summary, err
}

// manualFailover fails v over, together with those of the candidates that can follow it.
func (p *pass) manualFailover(v *volume, candidates *group, consent Consent) (summary string, err error) {
	err = p.checkOwnerIsDown(v, p.alternativeToFailover(v))
	if err != nil && !p.mayFailOverFromLiveOwner(v) {
		return "", err
	}

	if p.mayContinueInPlace(v) {
		return p.continueInPlace(v, consent)
	}

	g := p.manualGroup(v, candidates)
	plan := p.planFailover(g)
	if !plan.possible() {
		stalePlan := p.planWithStaleMirrors(g)
		if stalePlan.possible() {
			return p.forceMirrored(g, v, stalePlan, consent)
		}
		if p.primaryRestored(v) {
			return p.forceRestored(g, v, consent)
		}
		if stalePlan.needsNode {
			plan = stalePlan
		}
		return "", p.refuseImpossibleFailover(g, v, plan)
	}

	if plan.mixed && consent != Force {
		return "", refuseMixedFailover(g, v, plan)
	}
	replica := g.representativeReplica(v, plan.to)
	if consent == Preview {
		return "", p.previewFailover(g, v, plan, replica)
	}

	summary = fmt.Sprintf("%s failed over to the replica on node %s; the replica is from %s%s",
		g.names(), plan.to, p.describeLoss(v, replica), plan.remarks(g))
	staying := candidates.filter(func(other *volume) bool { return !g.contains(other) })
	if len(staying.volumes) > 0 {
		summary += fmt.Sprintf("; %s stays on %s because node %s has no complete replica of it",
			staying.names(), v.owner(), plan.to)
	}

	p.promoteAndDropPods(g, plan, "a user requested it")
	return summary, nil
}

// manualGroup returns the candidates that a user's failover of v includes.
func (p *pass) manualGroup(v *volume, candidates *group) *group {
	return p.failingOver(candidates, v, func(other *volume) bool {
		return other.replicated() && p.checkOwnerIsDown(other, "") == nil
	})
}

// checkOwnerIsDown refuses a failover while the node that has the data is still up.
func (p *pass) checkOwnerIsDown(v *volume, hint string) error {
	if v.state.Missing() || v.group.missing() != nil {
		return nil
	}

	owner := p.cachedNode(v.owner())
	switch {
	case owner == nil:
		return nil
	case owner.Place.Ready:
		return refuse(hint, "node %s has the data of %s and is still running", v.owner(), v.claimName())
	case owner.Away():
		return refuse("restart the node's agent, or power off the host",
			"node %s stores %s, and its host still responds", v.owner(), v.claimName())
	}
	return nil
}

// mayFailOverFromLiveOwner reports whether v is a mirrored volume that its owner cannot serve, even
// though the node is up.
func (p *pass) mayFailOverFromLiveOwner(v *volume) bool {
	if !v.ownership.Mirrored {
		return false
	}
	if !p.ctrl.confirmed(v) {
		return true
	}
	return p.checkPrimary(v) != ""
}

// alternativeToFailover suggests what to do if a volume's owner is still running.
func (p *pass) alternativeToFailover(v *volume) string {
	if disk := p.stuckDisk(v); disk != "" {
		advice := storage.StuckDiskAdvice(v.pv, v.state, disk)
		return "the disk of node " + v.owner() + " " + disk + ": " + advice
	}
	return fmt.Sprintf(`use "skein volume move %s -n %s" to move it without losing data`,
		v.claimRef().Name, v.claimRef().Namespace)
}

func (p *pass) refuseImpossibleFailover(g *group, v *volume, plan failoverPlan) error {
	problem := plan.problem
	hint := p.recoveryHint(g, v)
	if plan.needsNode { // restored data would not help the Pods either
		hint = storage.AddNodeAdvice + ", and try again"
		if p.inCluster(v.owner()) && g.missing() == nil {
			hint = "bring back node " + v.owner() + ", or " + hint
		}
	}

	if remains, remainsHint := g.describeRemains(time.Time{}); remains != "" {
		problem += "; " + remains
		hint += "; " + remainsHint
	}
	return refuse(hint, "%s cannot fail over: %s", v.claimName(), problem)
}

// recoveryHint suggests what to do when a volume cannot currently fail over with its group.
func (p *pass) recoveryHint(g *group, v *volume) string {
	usedTogether := len(g.volumes) > 1 && len(g.pods) > 0
	if usedTogether && p.planFailover(groupOf(v)).possible() {
		separately := "stop the Pods that use these claims together, so that " + v.claimName() +
			" can fail over without the others"
		if !p.inCluster(v.owner()) || g.missing() != nil {
			return separately
		}
		return "start node " + v.owner() + " again; if it is permanently down, " + separately
	}

	var downWithData []string
	if p.inCluster(v.owner()) && !v.state.Missing() {
		downWithData = append(downWithData, v.owner())
	}
	for _, replica := range v.replicas {
		if isComplete(replica) && p.inCluster(replica.Node) && !p.isReady(replica.Node) {
			downWithData = append(downWithData, replica.Node)
		}
	}
	return storage.RecoveryAdvice(v.pv, downWithData)
}

func refuseMixedFailover(g *group, v *volume, plan failoverPlan) error {
	hint := fmt.Sprintf(
		`restore a backup, or run "skein volume failover %s -n %s --node-is-off --force" `+
			"to fail over even though the claims may be inconsistent",
		v.claimRef().Name, v.claimRef().Namespace)
	return refuse(hint, "%s cannot fail over: %s (%s)",
		v.claimName(), mixedProblem, g.replicaTimes(plan.to))
}

// previewFailover returns a refusal that describes what a failover to a replica would lose.
func (p *pass) previewFailover(g *group, v *volume, plan failoverPlan, replica *storage.VolumeReplica) error {
	hint := failoverHint(v)
	newerData := ""
	if remains, remainsHint := g.describeRemains(replica.At); remains != "" {
		hint += "; " + remainsHint
		newerData = "; there is newer data: " + remains
	}

	return refuse(hint,
		"the replica of %s on node %s is from %s%s%s; "+
			"if %s is only disconnected, its Pods are still writing there",
		v.claimName(), plan.to, p.describeLoss(v, replica), plan.remarks(g), newerData, v.owner())
}

func failoverHint(v *volume) string {
	return fmt.Sprintf("if the node is permanently down, fail over to the replica with "+
		`"skein volume failover %s -n %s --node-is-off", which loses any writes that the replica lacks`,
		v.claimRef().Name, v.claimRef().Namespace)
}

// representativeReplica returns the replica on node that a message about the whole group should
// describe. This is v's replica, unless that is empty and another member's is not. Otherwise the
// whole group would be reported as empty.
func (g *group) representativeReplica(v *volume, node string) *storage.VolumeReplica {
	own := v.replicaOn(node)
	for _, other := range v.group.volumes {
		if other.ownership.Mirrored || !g.contains(other) {
			continue // a mirror loses nothing
		}

		replica := other.replicaOn(node)
		if v.ownership.Mirrored || (own.Empty() && !replica.Empty()) {
			return replica
		}
	}
	return own
}

// remarks returns text to append to a message if the plan mixes replicas from different times or
// needs a further move.
func (plan failoverPlan) remarks(g *group) string {
	text := ""
	if plan.mixed {
		text += "; warning: " + mixedProblem + " (" + g.replicaTimes(plan.to) + ")"
	}
	if plan.onward != "" {
		text += "; the Pods cannot run on " + plan.to + ", so the data will then move to " + plan.onward
	}
	return text
}

// replicaTimes lists the time of each replica of a group on a node.
func (g *group) replicaTimes(node string) string {
	var times []string
	for _, v := range g.volumes {
		at := v.replicaOn(node).At.UTC().Format("2006-01-02 15:04:05.000 UTC")
		times = append(times, v.claimName()+": "+at)
	}
	return strings.Join(times, ", ")
}
