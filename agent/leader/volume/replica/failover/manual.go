package failover

import (
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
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

// Request fails v over, together with those of the candidates that can follow it.
func (p *Promoter) Request(v *model.Volume, candidates *model.Group, consent Consent) (summary string, err error) {
	err = p.checkOwnerIsDown(v, p.alternativeToFailover(v))
	if err != nil && !p.mayFailOverFromLiveOwner(v) {
		return "", err
	}

	if p.mayContinueInPlace(v) {
		return p.continueInPlace(v, consent)
	}

	g := p.manualGroup(v, candidates)
	plan := p.Planner.Plan(g)
	if !plan.Possible() {
		stalePlan := p.planWithStaleMirrors(g)
		if stalePlan.Possible() {
			return p.forceMirrored(g, v, stalePlan, consent)
		}
		if p.View.PrimaryRestored(v) {
			return p.forceRestored(g, v, consent)
		}
		if stalePlan.NeedsNode {
			plan = stalePlan
		}
		return "", p.refuseImpossibleFailover(g, v, plan)
	}

	if plan.Mixed && consent != Force {
		return "", refuseMixedFailover(g, v, plan)
	}
	replica := representativeReplica(g, v, plan.To)
	if consent == Preview {
		return "", p.previewFailover(g, v, plan, replica)
	}

	summary = fmt.Sprintf("%s failed over to the replica on node %s; the replica is from %s%s",
		g.Names(), plan.To, p.describeLoss(v, replica), plan.Remarks(g))
	staying := candidates.Filter(func(other *model.Volume) bool { return !g.Contains(other) })
	if len(staying.Volumes) > 0 {
		summary += fmt.Sprintf("; %s stays on %s because node %s has no complete replica of it",
			staying.Names(), v.Owner(), plan.To)
	}

	p.promoteAndDropPods(g, plan, "a user requested it")
	return summary, nil
}

// manualGroup returns the candidates that a user's failover of v includes.
func (p *Promoter) manualGroup(v *model.Volume, candidates *model.Group) *model.Group {
	return p.Planner.FailingOver(candidates, v, func(other *model.Volume) bool {
		return other.Replicated() && p.checkOwnerIsDown(other, "") == nil
	})
}

// checkOwnerIsDown refuses a failover while the node that has the data is still up.
func (p *Promoter) checkOwnerIsDown(v *model.Volume, hint string) error {
	if v.State.Missing() || v.Group.Missing() != nil {
		return nil
	}

	owner := p.View.CachedNode(v.Owner())
	switch {
	case owner == nil:
		return nil
	case owner.Place.Ready:
		return refuse.Errorf(hint, "node %s has the data of %s and is still running", v.Owner(), v.ClaimName())
	case owner.Away():
		return refuse.Errorf("restart the node's agent, or power off the host",
			"node %s stores %s, and its host still responds", v.Owner(), v.ClaimName())
	}
	return nil
}

// mayFailOverFromLiveOwner reports whether v is a mirrored volume that its owner cannot serve, even
// though the node is up.
func (p *Promoter) mayFailOverFromLiveOwner(v *model.Volume) bool {
	if !v.Ownership.Mirrored {
		return false
	}
	if !p.View.Confirmed(v) {
		return true
	}
	return p.Planner.CheckPrimary(v) != ""
}

// alternativeToFailover suggests what to do if a volume's owner is still running.
func (p *Promoter) alternativeToFailover(v *model.Volume) string {
	if disk := p.View.StuckDisk(v); disk != "" {
		advice := storage.StuckDiskAdvice(v.PV, v.State, disk)
		return "the disk of node " + v.Owner() + " " + disk + ": " + advice
	}
	return fmt.Sprintf(`use "skein volume move %s -n %s" to move it without losing data`,
		v.ClaimRef().Name, v.ClaimRef().Namespace)
}

func (p *Promoter) refuseImpossibleFailover(g *model.Group, v *model.Volume, plan failoverplan.Plan) error {
	problem := plan.Problem
	hint := p.recoveryHint(g, v)
	if plan.NeedsNode { // restored data would not help the Pods either
		hint = storage.AddNodeAdvice + ", and try again"
		if p.View.InCluster(v.Owner()) && g.Missing() == nil {
			hint = "bring back node " + v.Owner() + ", or " + hint
		}
	}

	if remains, remainsHint := describeRemains(g, time.Time{}); remains != "" {
		problem += "; " + remains
		hint += "; " + remainsHint
	}
	return refuse.Errorf(hint, "%s cannot fail over: %s", v.ClaimName(), problem)
}

// recoveryHint suggests what to do when a volume cannot currently fail over with its group.
func (p *Promoter) recoveryHint(g *model.Group, v *model.Volume) string {
	usedTogether := len(g.Volumes) > 1 && len(g.Pods) > 0
	if usedTogether && p.Planner.Plan(model.GroupOf(v)).Possible() {
		separately := "stop the Pods that use these claims together, so that " + v.ClaimName() +
			" can fail over without the others"
		if !p.View.InCluster(v.Owner()) || g.Missing() != nil {
			return separately
		}
		return "start node " + v.Owner() + " again; if it is permanently down, " + separately
	}

	var downWithData []string
	if p.View.InCluster(v.Owner()) && !v.State.Missing() {
		downWithData = append(downWithData, v.Owner())
	}
	for _, replica := range v.Replicas {
		if model.IsComplete(replica) && p.View.InCluster(replica.Node) && !p.View.IsReady(replica.Node) {
			downWithData = append(downWithData, replica.Node)
		}
	}
	return storage.RecoveryAdvice(v.PV, downWithData)
}

func refuseMixedFailover(g *model.Group, v *model.Volume, plan failoverplan.Plan) error {
	hint := fmt.Sprintf(
		`restore a backup, or run "skein volume failover %s -n %s --node-is-off --force" `+
			"to fail over even though the claims may be inconsistent",
		v.ClaimRef().Name, v.ClaimRef().Namespace)
	return refuse.Errorf(hint, "%s cannot fail over: %s (%s)",
		v.ClaimName(), failoverplan.MixedProblem, g.ReplicaTimes(plan.To))
}

// previewFailover returns a refusal that describes what a failover to a replica would lose.
func (p *Promoter) previewFailover(g *model.Group, v *model.Volume, plan failoverplan.Plan, replica *storage.VolumeReplica) error {
	hint := refuse.FailoverHint(v)
	newerData := ""
	if remains, remainsHint := describeRemains(g, replica.At); remains != "" {
		hint += "; " + remainsHint
		newerData = "; there is newer data: " + remains
	}

	return refuse.Errorf(hint,
		"the replica of %s on node %s is from %s%s%s; "+
			"if %s is only disconnected, its Pods are still writing there",
		v.ClaimName(), plan.To, p.describeLoss(v, replica), plan.Remarks(g), newerData, v.Owner())
}

// representativeReplica returns the replica on node that a message about the whole group should
// describe. This is v's replica, unless that is empty and another member's is not. Otherwise the
// whole group would be reported as empty.
func representativeReplica(g *model.Group, v *model.Volume, node string) *storage.VolumeReplica {
	own := v.ReplicaOn(node)
	for _, other := range v.Group.Volumes {
		if other.Ownership.Mirrored || !g.Contains(other) {
			continue // a mirror loses nothing
		}

		replica := other.ReplicaOn(node)
		if v.Ownership.Mirrored || (own.Empty() && !replica.Empty()) {
			return replica
		}
	}
	return own
}

// ConsentOf returns what the user has agreed to in a request for a failover.
func ConsentOf(req *skeinv1.FailoverVolumeRequest) Consent {
	switch {
	case !req.GetNodeIsOff():
		return Preview
	case req.GetForce():
		return Force
	}
	return NodeIsOff
}
