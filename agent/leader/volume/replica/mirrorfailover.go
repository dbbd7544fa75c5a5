package replica

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A mirrored volume can fail over at any time: the new primary rejects the old one, and waits until
// the old Pods' lease has expired. For a lost node, the leader lets that time pass first, so that
// the Pods continue if the node returns. See [controller.Returns].

// awayDelay is how long the Pods of a mirrored volume keep running on a host whose agent is gone.
const awayDelay = 30 * time.Second

// checkPrimary returns why a mirrored volume needs another primary, or "". While awayDelay is
// running, it requests a pass for the end of the delay.
func (p *pass) checkPrimary(v *volume) (problem string) {
	owner := p.cachedNode(v.owner())
	if owner == nil || owner.Lost() {
		return "node " + v.owner() + " is lost"
	}
	if owner.Away() {
		if remaining := awayDelay - time.Since(owner.Since); remaining > 0 {
			p.requeueAfter(remaining)
			return ""
		}
		return "the agent on node " + v.owner() + " is unreachable"
	}

	report, _ := p.reports.primary(v)
	if report.Failed {
		return "the copy on node " + v.owner() + " has failed: " + report.Problem
	}
	if lostData(report) {
		return "node " + v.owner() + " no longer has the data"
	}
	if p.primaryRestored(v) {
		return restoredCause(v.owner())
	}
	if disk := p.stuckDisk(v); disk != "" {
		return "the disk of node " + v.owner() + " " + disk
	}
	return p.checkFullPrimary(v)
}

// failoverMirrored fails a mirrored volume over, together with its group.
func (p *pass) failoverMirrored(v *volume) error {
	if !v.ownership.Mirrored || !p.ctrl.confirmed(v) {
		return nil
	}

	// The owner's return can be committed during a pass. In the other order, that would leave a
	// cause without a wait.
	mayReturn := p.ownerMayReturn(v)
	cause := p.checkPrimary(v)
	p.recordPrimaryMissing(v)
	if cause == "" {
		delete(p.memory.lastWarning, v.id())
		return nil
	}
	if mayReturn {
		return nil
	}

	if p.awaitsTiedPods(v) {
		p.warnOnce(v, "FailoverImpossible", cause+", and the volume cannot fail over: its service also uses a directory on that node")
		return nil
	}

	g := p.mirroredGroup(v)
	if len(g.directories()) > 0 {
		return nil // the group follows the rules for directories
	}
	plan := p.planFailover(g)
	if !plan.possible() {
		p.warnOnce(v, "FailoverImpossible", p.describeBlockedMirror(v, cause, plan.problem))
		p.requeueAfter(placementRetryInterval)
		return nil
	}

	p.promoteAndDropPods(g, plan, cause)
	return nil
}

// ownerMayReturn reports whether a volume's owner is lost, but the leader still waits for it. If
// so, it requests a pass for the end of the wait.
func (p *pass) ownerMayReturn(v *volume) bool {
	return p.nodeIs(v.owner(), (*cache.Node).Lost) && p.term.Returns.Defer(v.owner(), p.ctrl.queue)
}

// recordPrimaryMissing records whether the primary has lost the data. A copy that has failed may
// still have the data, so its report changes nothing.
func (p *pass) recordPrimaryMissing(v *volume) {
	report, reported := p.reports.primary(v)
	if !reported || report.Failed {
		return
	}

	switch {
	case !lostData(report):
		v.state.MissingSince = time.Time{}
	case !v.state.Missing():
		v.state.MissingSince = p.now.UTC().Truncate(time.Second)
	}
}

// describeBlockedMirror explains why a mirrored volume that needs another primary does not get one.
func (p *pass) describeBlockedMirror(v *volume, cause, problem string) string {
	if v.replicated() {
		return cause + ", and the volume cannot fail over: " + problem
	}
	if p.primaryRestored(v) {
		return cause + ", and no other copy has all writes; " + forceHint(v)
	}

	text := cause + ", and no other copy has all writes; bring back node " + v.owner()
	if len(v.replicas) > 0 && !v.needsRevert() {
		text += ", or " + forceHint(v)
	}
	return text
}

// mirroredGroup returns the volumes that fail over with the mirrored volume v.
func (p *pass) mirroredGroup(v *volume) *group {
	if v.claim == nil {
		return groupOf(v)
	}
	return p.failingOver(p.moveGroup(v), v, func(other *volume) bool {
		return other.ownership.Mirrored && other.replicated()
	})
}

// promoteMirror makes the copy on a node the primary. The copy must be in sync, or have been
// admitted by admitStale.
func (p *pass) promoteMirror(v *volume, to, cause string) {
	mirror := v.state.Mirror
	mirror.Failover = &storage.MirrorFailover{
		From:  v.owner(),
		To:    to,
		Cause: cause,
		At:    p.now.UTC().Truncate(time.Millisecond),
	}
	text := "failed over from " + v.owner() + " to " + to + " because " + cause + "; "
	if to == v.owner() {
		text = "continued on " + to + " without the other copies because " + cause + "; "
	}

	if !p.ctrl.confirmed(v) {
		p.dropStaleOperations(v, to)
	}

	image := mirror.On(to).Image
	record, inSync := mirror.Promote(image)
	current := inSync && p.ctrl.confirmed(v) && !p.restoredOn(v, to)
	switch {
	case current && v.needsRevert():
		text += "it returns to its data from before a resync, like the other volumes of its Pods"
		mirror.Failover.Forced = true
	case current:
		text += storage.LossInFailover
	default:
		text += p.describeStale(v, to)
		mirror.Failover.Forced = true
		mirror.Failover.LostAfter, _ = p.staleSince(v, to)
		record = mirror.Force(image, p.term.UID)
		record.Generation = max(record.Generation, p.ctrl.generation()+mirror.Inherited)
		mirror.ForcedEpoch = record.Epoch
		p.forgetSnapshotsElsewhere(v, to)
	}

	p.setPrimary(v, record)
	p.event(v, corev1.EventTypeWarning, "FailedOver", text)
}

// planWithStaleMirrors plans a failover that may use mirrors that are out of date. It modifies the
// group's mirrored volumes, so the caller must either carry out the plan or discard the pass.
func (p *pass) planWithStaleMirrors(g *group) failoverPlan {
	anyAdmitted := false
	for _, v := range g.volumes {
		if !v.ownership.Mirrored {
			continue
		}

		p.useNewestRecord(v)
		admitted := p.admitStale(v)
		anyAdmitted = anyAdmitted || admitted
	}

	if !anyAdmitted {
		return failoverPlan{}
	}
	return p.planFailover(g)
}

// useNewestRecord replaces an unconfirmed mirror record if a node has reported a newer one.
func (p *pass) useNewestRecord(v *volume) {
	newest, _ := p.reports.newestRecord(v.id())
	if p.ctrl.confirmed(v) || newest.Revision == 0 {
		return
	}
	if v.state.Mirror == nil {
		v.state.Mirror = &storage.MirrorState{}
	}
	if mirror := v.state.Mirror; newest.After(mirror.Record) {
		mirror.Record = newest
		mirror.StaleSince = nil
	}
}

// admitStale lets a failover use the copies of a mirrored volume that may lack writes, if their
// file systems are intact. It reports whether there are any.
func (p *pass) admitStale(v *volume) bool {
	mirror := v.state.Mirror
	if mirror == nil || v.needsRevert() {
		return false
	}

	admitted := false
	for _, member := range mirror.Members {
		if report, reported := p.reports.member(v, member); !reported || !intact(report) {
			continue
		}
		if member.Node == v.owner() && p.ctrl.confirmed(v) {
			continue
		}

		v.addReplica(member.Node)
		replica := v.replicaOn(member.Node)
		if isComplete(*replica) {
			continue
		}

		replica.At = p.now
		if since, known := mirror.StaleSince[member.Node]; known {
			replica.At = since
		} else if !member.InSync {
			replica.At = p.now.Add(-time.Second) // ranks below an unconfirmed copy that is in sync
		}
		admitted = true
	}
	return admitted
}

// describeStale describes the writes that a mirrored volume loses if a node's copy takes over.
func (p *pass) describeStale(v *volume, node string) string {
	if since, known := p.staleSince(v, node); known && p.ctrl.confirmed(v) {
		return "writes after " + formatTime(since) + " are lost"
	}
	return "an unknown number of writes may be lost"
}

// forceMirrored fails a group over to copies that are out of date, on a user's request.
func (p *pass) forceMirrored(g *group, v *volume, plan failoverPlan, consent Consent) (summary string, err error) {
	losses := ""
	if reverted := p.returnToResyncSnapshots(g, plan.to); len(reverted) > 0 {
		losses = fmt.Sprintf("node %s had not finished its resync, and continues with its data from before that for %s; ",
			plan.to, (&group{volumes: reverted}).names())
	}
	for _, member := range g.volumes {
		if !member.ownership.Mirrored {
			continue
		}
		if !member.needsRevert() && !member.canContinueRevert(plan.to) {
			losses += fmt.Sprintf("node %s lacks the data of %s from before its revert; ", plan.to, member.claimName())
		}
		if p.ctrl.confirmed(member) && member.state.Mirror.On(plan.to).InSync && !p.restoredOn(member, plan.to) {
			continue
		}
		losses += fmt.Sprintf("the copy of %s on node %s may be out of date: %s; ",
			member.claimName(), plan.to, p.describeStale(member, plan.to))
	}

	if consent != Force {
		return "", refuse(p.waitOrForceHint(v), "%sa failover needs --force", losses)
	}

	p.promoteAndDropPods(g, plan, "a user forced it")
	return losses + g.names() + " failed over to node " + plan.to, nil
}

func forceHint(v *volume) string {
	return `run "` + storage.ForceFailoverCommand(v.pv) + `" to continue with older data`
}
