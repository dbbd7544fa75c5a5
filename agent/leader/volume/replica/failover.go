package replica

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A failover promotes the replicas of a group after the group's owner was lost. The old owner may
// still be running the Pods, so either the user must confirm that the node is off, or the Pods'
// leases must expire.

// failover starts an automatic failover if the claim asks for it and the delay has passed.
func (p *pass) failover(v *volume) error {
	if v.claim == nil || v.ownership.Mirrored {
		return nil
	}

	_, automatic := storage.FailoverAfter(v.claim)
	owner := p.cachedNode(v.owner())
	dataMissing := v.group.missing() != nil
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
func (p *pass) advanceFailover(v *volume, owner *cache.Node) {
	if !v.ownership.Leased {
		p.warnOnce(v, "FailoverImpossible",
			"cannot fail over automatically: the Pods that use this claim were started before "+
				"automatic failover was enabled and may still be running on "+v.owner())
		return
	}

	g := p.automaticGroup(v)
	if directories := g.directories(); len(directories) == 0 || directories[0] != v {
		return // the first directory handles the whole group
	}
	delay, manual := g.failoverDelay()
	if manual != nil {
		p.warnOnce(v, "FailoverImpossible", "cannot fail over automatically: its Pods also use "+
			manual.claimName()+", which does not fail over automatically")
		return
	}

	// Start counting at the node's loss, so that the lease wait overlaps the failover delay.
	localPods := g.localPods()
	var podsGoneFor time.Duration
	if len(localPods) == 0 {
		podsGoneFor = p.notePodsGone(v)
	}

	if remaining := delay - p.lostFor(v, owner); remaining > 0 {
		p.requeueAfter(remaining)
		return
	}

	plan := p.planFailover(g)
	if plan.mixed {
		p.reportBlockedFailover(v, g, mixedProblem)
		return
	}
	if !plan.possible() {
		p.reportBlockedFailover(v, g, plan.problem)
		return
	}

	// A Pod that is deleted from the store gets no further lease.
	if len(localPods) > 0 {
		p.resetFailover(v)
		p.requeueAfter(lease.Wait)
		p.dropPods(g, localPods)
		return
	}
	if remaining := lease.Wait - podsGoneFor; remaining > 0 {
		p.requeueAfter(remaining)
		return
	}

	p.promote(g, plan, "node "+v.owner()+" is lost")
}

// lostFor returns how long the data of a volume's group has been unavailable.
func (p *pass) lostFor(v *volume, owner *cache.Node) time.Duration {
	if missing := v.group.missing(); missing != nil {
		return p.now.Sub(missing.state.MissingSince)
	}
	return time.Since(owner.Since)
}

// notePodsGone records that a volume's lost owner has no Pods in the store, and returns for how
// long that has been so.
func (p *pass) notePodsGone(v *volume) time.Duration {
	since, known := p.memory.podsGoneSince[v.id()]
	if !known {
		since = time.Now()
		p.memory.podsGoneSince[v.id()] = since
	}
	return time.Since(since)
}

// resetFailover restarts the wait for the leases, and lets the last warning be repeated.
func (p *pass) resetFailover(v *volume) {
	delete(p.memory.podsGoneSince, v.id())
	delete(p.memory.lastWarning, v.id())
}

// reportBlockedFailover warns that a group has no node to fail over to, and schedules a retry.
func (p *pass) reportBlockedFailover(v *volume, g *group, problem string) {
	if remains, hint := g.describeRemains(time.Time{}); remains != "" {
		problem += "; " + remains + "; " + hint
	}
	p.warnOnce(v, "FailoverImpossible", "cannot fail over: "+problem)
	p.requeueAfter(placementRetryInterval)
}

// automaticGroup returns the volumes that an automatic failover of v includes.
func (p *pass) automaticGroup(v *volume) *group {
	return p.failingOver(p.moveGroup(v), v, func(other *volume) bool {
		_, enabled := storage.FailoverAfter(other.claim)
		automatic := other.ownership.Mirrored || (enabled && other.ownership.Leased)
		return automatic && other.replicated()
	})
}

// failoverDelay returns how long after the loss of its owner a group fails over, or else a
// directory that does not fail over automatically.
func (g *group) failoverDelay() (longest time.Duration, manual *volume) {
	for _, v := range g.directories() {
		delay, enabled := storage.FailoverAfter(v.claim)
		if !enabled || !v.ownership.Leased {
			return 0, v
		}
		longest = max(longest, delay)
	}
	return longest, nil
}

// dropPods deletes the Pods of a lost node from the store, so that they are replaced.
func (p *pass) dropPods(g *group, localPods []*cache.Pod) {
	p.savePods(g, localPods)
	for _, pod := range localPods {
		p.ops = append(p.ops, object.RemoveAt(p.term.Store, pod.Key, pod.Version, p.term.Now()))
		p.removed[pod.Key] = true
	}
}

// promoteAndDropPods fails a group over in one step, without waiting for its Pods' leases.
func (p *pass) promoteAndDropPods(g *group, plan failoverPlan, cause string) {
	localPods := g.localPods() // before promote changes the owner
	p.promote(g, plan, cause)
	p.dropPods(g, localPods)
}

// promote makes the node plan.to the owner of a group's volumes, using its replicas.
func (p *pass) promote(g *group, plan failoverPlan, cause string) {
	for _, v := range g.volumes {
		if v.ownership.Mirrored {
			p.promoteMirror(v, plan.to, cause)
		} else {
			p.promoteReplica(v, plan.to, cause)
		}
	}

	if plan.onward != "" {
		p.startMove(g, storage.VolumeMove{To: plan.onward})
	}
}

// promoteReplica makes a directory's replica on a node the volume.
func (p *pass) promoteReplica(v *volume, to, cause string) {
	replica := v.replicaOn(to)
	text := fmt.Sprintf("failed over to the replica on %s because %s is lost: the replica is from %s",
		to, v.owner(), p.describeLoss(v, replica))

	p.recordFailover(v, to, cause, replica.At)
	v.setOwner(to)
	p.event(v, corev1.EventTypeWarning, "FailedOver", text)
}

// recordFailover records that a directory is about to resume on a node from data that lacks the
// writes after a time. Status and notifications report the record.
func (p *pass) recordFailover(v *volume, to, cause string, lostAfter time.Time) {
	v.state.Failover = &storage.VolumeFailover{
		From:      v.owner(),
		To:        to,
		Cause:     cause,
		At:        p.now.UTC().Truncate(time.Millisecond),
		LostAfter: lostAfter,
	}
}

// describeLoss describes when a replica was taken and which writes a failover to it loses.
func (p *pass) describeLoss(v *volume, replica *storage.VolumeReplica) string {
	at := replica.At
	text := at.UTC().Format(time.DateTime) + " UTC"
	if replica.Empty() {
		text += ", when the volume was empty"
	}

	if owner := p.nodeObject(v.owner()); owner != nil {
		ready := core.NodeCondition(owner, corev1.NodeReady)
		if ready.Status != corev1.ConditionTrue && ready.LastTransitionTime.After(at) {
			age := ready.LastTransitionTime.Sub(at).Round(time.Second)
			text += ", " + age.String() + " before the node was lost"
		}
	}
	return text + "; later writes are lost"
}
