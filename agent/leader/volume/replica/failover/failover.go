// Package failover gives a consistency group a new owner without the help of the old one, automatically
// or with a user's consent. Package failoverplan chooses the node.
//
// A failover promotes the replicas of a group after the group's owner was lost. The old owner may
// still be running the Pods, so either the user must confirm that the node is off, or the Pods'
// leases must expire.
package failover

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A Promoter carries out failovers in one pass.
type Promoter struct {
	View   *view.View
	Txn    *txn.Txn
	Memory *Memory

	Pods      Pods
	Targets   Targets
	Planner   Planner
	Records   Records
	Snapshots Snapshots
	Moves     Moves
	Reverts   Reverts

	// AwaitsReturn reports whether the leader still waits for a lost node to return. If so, it
	// requests a pass for the end of the wait.
	AwaitsReturn func(node string) bool
}

// Pods stops Pods; see package pods.
type Pods interface {
	Drop(g *model.Group, localPods []*cache.Pod)
}

// Targets rates the nodes that could take a group; see package targets.
type Targets interface {
	MoveRefusal(g *model.Group, node string) string
}

// Planner applies the rules for failovers; see package failoverplan.
type Planner interface {
	AutomaticGroup(v *model.Volume) *model.Group
	CheckPrimary(v *model.Volume) (problem string)
	FailingOver(g *model.Group, v *model.Volume, eligible func(*model.Volume) bool) *model.Group
	MirroredGroup(v *model.Volume) *model.Group
	Plan(g *model.Group) failoverplan.Plan
}

// Records reads and changes mirror records; see package mirrors.
type Records interface {
	AwaitedNodes(v *model.Volume) []string
	NewestKnownRecord(v *model.Volume) mirrorstate.Record
	SetPrimary(v *model.Volume, record mirrorstate.Record)
	WaitOrForceHint(v *model.Volume) string
}

// Snapshots changes the lists of snapshots; see package snapshots.
type Snapshots interface {
	ForgetSnapshotsElsewhere(v *model.Volume, node string)
}

// Moves moves groups to other nodes; see package moves.
type Moves interface {
	Start(g *model.Group, move storage.VolumeMove)
}

// Reverts starts and ends reverts; see package reverts.
type Reverts interface {
	DropStaleOperations(v *model.Volume, primary string)
	ReturnToResyncSnapshots(g *model.Group, node string) []*model.Volume
}

// A Memory is the state that one pass leaves to the next without storing it.
type Memory struct {
	// podsGoneSince records, by volume ID, since when the lost owner has had no Pods in the store.
	podsGoneSince map[string]time.Time
}

// NewMemory returns the memory of a new term.
func NewMemory() *Memory { return &Memory{podsGoneSince: map[string]time.Time{}} }

// FailOverDirectory starts an automatic failover if the claim asks for it and the delay has passed.
func (p *Promoter) FailOverDirectory(v *model.Volume) error {
	if v.Claim == nil || v.Ownership.Mirrored {
		return nil
	}

	_, automatic := storage.FailoverAfter(v.Claim)
	owner := p.View.CachedNode(v.Owner())
	dataMissing := v.Group.Missing() != nil
	ownerHealthy := owner != nil && owner.Place.Ready && !dataMissing
	if !automatic || ownerHealthy {
		p.resetFailover(v)
		return p.recordLeased(v, automatic)
	}

	if owner == nil {
		return nil
	}
	if dataMissing || owner.Lost() || owner.Away() {
		p.advanceFailover(v, owner)
	}
	return nil
}

// advanceFailover takes the next step of the automatic failover of a directory. The failover waits
// for the claims' delay, deletes the Pods, waits for their leases to expire, and only then promotes
// the replicas.
func (p *Promoter) advanceFailover(v *model.Volume, owner *cache.Node) {
	if !v.Ownership.Leased {
		p.Txn.WarnOnce(v, "FailoverImpossible",
			"cannot fail over automatically: the Pods that use this claim were started before "+
				"automatic failover was enabled and may still be running on "+v.Owner())
		return
	}

	g := p.Planner.AutomaticGroup(v)
	if directories := g.Directories(); len(directories) == 0 || directories[0] != v {
		return // the first directory handles the whole group
	}
	delay, manual := g.FailoverDelay()
	if manual != nil {
		p.Txn.WarnOnce(v, "FailoverImpossible", "cannot fail over automatically: its Pods also use "+
			manual.ClaimName()+", which does not fail over automatically")
		return
	}

	// Start counting at the node's loss, so that the lease wait overlaps the failover delay.
	localPods := g.LocalPods()
	var podsGoneFor time.Duration
	if len(localPods) == 0 {
		podsGoneFor = p.notePodsGone(v)
	}

	if remaining := delay - p.lostFor(v, owner); remaining > 0 {
		p.Txn.RequeueAfter(remaining)
		return
	}

	plan := p.Planner.Plan(g)
	if plan.Mixed {
		p.reportBlockedFailover(v, g, failoverplan.MixedProblem)
		return
	}
	if !plan.Possible() {
		p.reportBlockedFailover(v, g, plan.Problem)
		return
	}

	// A Pod that is deleted from the store gets no further lease.
	if len(localPods) > 0 {
		p.resetFailover(v)
		p.Txn.RequeueAfter(lease.Wait)
		p.Pods.Drop(g, localPods)
		return
	}
	if remaining := lease.Wait - podsGoneFor; remaining > 0 {
		p.Txn.RequeueAfter(remaining)
		return
	}

	p.promote(g, plan, "node "+v.Owner()+" is lost")
}

// lostFor returns how long the data of a volume's group has been unavailable.
func (p *Promoter) lostFor(v *model.Volume, owner *cache.Node) time.Duration {
	if missing := v.Group.Missing(); missing != nil {
		return p.View.Now.Sub(missing.State.MissingSince)
	}
	return time.Since(owner.Since)
}

// notePodsGone records that a volume's lost owner has no Pods in the store, and returns for how
// long that has been so.
func (p *Promoter) notePodsGone(v *model.Volume) time.Duration {
	since, known := p.Memory.podsGoneSince[v.ID()]
	if !known {
		since = time.Now()
		p.Memory.podsGoneSince[v.ID()] = since
	}
	return time.Since(since)
}

// resetFailover restarts the wait for the leases, and lets the last warning be repeated.
func (p *Promoter) resetFailover(v *model.Volume) {
	delete(p.Memory.podsGoneSince, v.ID())
	p.Txn.ClearWarning(v)
}

// reportBlockedFailover warns that a group has no node to fail over to, and schedules a retry.
func (p *Promoter) reportBlockedFailover(v *model.Volume, g *model.Group, problem string) {
	if remains, hint := describeRemains(g, time.Time{}); remains != "" {
		problem += "; " + remains + "; " + hint
	}
	p.Txn.WarnOnce(v, "FailoverImpossible", "cannot fail over: "+problem)
	p.Txn.RequeueAfter(model.PlacementRetryInterval)
}

// promoteAndDropPods fails a group over in one step, without waiting for its Pods' leases.
func (p *Promoter) promoteAndDropPods(g *model.Group, plan failoverplan.Plan, cause string) {
	localPods := g.LocalPods() // before promote changes the owner
	p.promote(g, plan, cause)
	p.Pods.Drop(g, localPods)
}

// promote makes the node plan.To the owner of a group's volumes, using its replicas.
func (p *Promoter) promote(g *model.Group, plan failoverplan.Plan, cause string) {
	for _, v := range g.Volumes {
		if v.Ownership.Mirrored {
			p.promoteMirror(v, plan.To, cause)
		} else {
			p.promoteReplica(v, plan.To, cause)
		}
	}

	if plan.Onward != "" {
		p.Moves.Start(g, storage.VolumeMove{To: plan.Onward})
	}
}

// promoteReplica makes a directory's replica on a node the volume.
func (p *Promoter) promoteReplica(v *model.Volume, to, cause string) {
	replica := v.ReplicaOn(to)
	text := fmt.Sprintf("failed over to the replica on %s because %s is lost: the replica is from %s",
		to, v.Owner(), p.describeLoss(v, replica))

	p.recordFailover(v, to, cause, replica.At)
	v.SetOwner(to)
	p.Txn.Event(v, corev1.EventTypeWarning, "FailedOver", text)
}

// recordFailover records that a directory is about to resume on a node from data that lacks the
// writes after a time. Status and notifications report the record.
func (p *Promoter) recordFailover(v *model.Volume, to, cause string, lostAfter time.Time) {
	v.State.Failover = &storage.VolumeFailover{
		From:      v.Owner(),
		To:        to,
		Cause:     cause,
		At:        p.View.Now.UTC().Truncate(time.Millisecond),
		LostAfter: lostAfter,
	}
}

// describeLoss describes when a replica was taken and which writes a failover to it loses.
func (p *Promoter) describeLoss(v *model.Volume, replica *storage.VolumeReplica) string {
	at := replica.At
	text := at.UTC().Format(time.DateTime) + " UTC"
	if replica.Empty() {
		text += ", when the volume was empty"
	}

	if owner := p.View.NodeObject(v.Owner()); owner != nil {
		ready := core.NodeCondition(owner, corev1.NodeReady)
		if ready.Status != corev1.ConditionTrue && ready.LastTransitionTime.After(at) {
			age := ready.LastTransitionTime.Sub(at).Round(time.Second)
			text += ", " + age.String() + " before the node was lost"
		}
	}
	return text + "; later writes are lost"
}
