package failover

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A mirrored volume can fail over at any time: the new primary rejects the old one, and waits until
// the old Pods' lease has expired. For a lost node, the leader lets that time pass first, so that
// the Pods continue if the node returns. See [controller.Returns].

// FailOverMirrored fails a mirrored volume over, together with its group.
func (p *Promoter) FailOverMirrored(v *model.Volume) error {
	if !v.Ownership.Mirrored || !p.View.Confirmed(v) {
		return nil
	}

	// The owner's return can be committed during a pass. In the other order, that would leave a
	// cause without a wait.
	mayReturn := p.ownerMayReturn(v)
	cause := p.Planner.CheckPrimary(v)
	p.recordPrimaryMissing(v)
	if cause == "" {
		p.Txn.ClearWarning(v)
		return nil
	}
	if mayReturn {
		return nil
	}

	if p.awaitsTiedPods(v) {
		p.Txn.WarnOnce(v, "FailoverImpossible", cause+", and the volume cannot fail over: its service also uses a directory on that node")
		return nil
	}

	g := p.Planner.MirroredGroup(v)
	if len(g.Directories()) > 0 {
		return nil // the group follows the rules for directories
	}
	plan := p.Planner.Plan(g)
	if !plan.Possible() {
		p.Txn.WarnOnce(v, "FailoverImpossible", p.describeBlockedMirror(v, cause, plan.Problem))
		p.Txn.RequeueAfter(model.PlacementRetryInterval)
		return nil
	}

	p.promoteAndDropPods(g, plan, cause)
	return nil
}

// ownerMayReturn reports whether a volume's owner is lost, but the leader still waits for it. If
// so, it requests a pass for the end of the wait.
func (p *Promoter) ownerMayReturn(v *model.Volume) bool {
	return p.View.NodeIs(v.Owner(), (*cache.Node).Lost) && p.AwaitsReturn(v.Owner())
}

// recordPrimaryMissing records whether the primary has lost the data. A copy that has failed may
// still have the data, so its report changes nothing.
func (p *Promoter) recordPrimaryMissing(v *model.Volume) {
	report, reported := p.View.Reports.Primary(v)
	if !reported || report.Failed {
		return
	}

	switch {
	case !model.LostData(report):
		v.State.MissingSince = time.Time{}
	case !v.State.Missing():
		v.State.MissingSince = p.View.Now.UTC().Truncate(time.Second)
	}
}

// describeBlockedMirror explains why a mirrored volume that needs another primary does not get one.
func (p *Promoter) describeBlockedMirror(v *model.Volume, cause, problem string) string {
	if v.Replicated() {
		return cause + ", and the volume cannot fail over: " + problem
	}
	if p.View.PrimaryRestored(v) {
		return cause + ", and no other copy has all writes; " + refuse.ForceHint(v)
	}

	text := cause + ", and no other copy has all writes; bring back node " + v.Owner()
	if len(v.Replicas) > 0 && !v.NeedsRevert() {
		text += ", or " + refuse.ForceHint(v)
	}
	return text
}

// promoteMirror makes the copy on a node the primary. The copy must be in sync, or have been
// admitted by admitStale.
func (p *Promoter) promoteMirror(v *model.Volume, to, cause string) {
	mirror := v.State.Mirror
	mirror.Failover = &storage.MirrorFailover{
		From:  v.Owner(),
		To:    to,
		Cause: cause,
		At:    p.View.Now.UTC().Truncate(time.Millisecond),
	}
	text := "failed over from " + v.Owner() + " to " + to + " because " + cause + "; "
	if to == v.Owner() {
		text = "continued on " + to + " without the other copies because " + cause + "; "
	}

	if !p.View.Confirmed(v) {
		p.Reverts.DropStaleOperations(v, to)
	}

	image := mirror.On(to).Image
	record, inSync := mirror.Promote(image)
	current := inSync && p.View.Confirmed(v) && !p.View.RestoredOn(v, to)
	switch {
	case current && v.NeedsRevert():
		text += "it returns to its data from before a resync, like the other volumes of its Pods"
		mirror.Failover.Forced = true
	case current:
		text += storage.LossInFailover
	default:
		text += p.describeStale(v, to)
		mirror.Failover.Forced = true
		mirror.Failover.LostAfter, _ = p.View.StaleSince(v, to)
		record = mirror.Force(image, p.Txn.NewUID)
		record.Generation = max(record.Generation, p.View.Generation()+mirror.Inherited)
		mirror.ForcedEpoch = record.Epoch
		p.Snapshots.ForgetSnapshotsElsewhere(v, to)
	}

	p.Records.SetPrimary(v, record)
	p.Txn.Event(v, corev1.EventTypeWarning, "FailedOver", text)
}

// planWithStaleMirrors plans a failover that may use mirrors that are out of date. It modifies the
// group's mirrored volumes, so the caller must either carry out the plan or discard the pass.
func (p *Promoter) planWithStaleMirrors(g *model.Group) failoverplan.Plan {
	anyAdmitted := false
	for _, v := range g.Volumes {
		if !v.Ownership.Mirrored {
			continue
		}

		p.useNewestRecord(v)
		admitted := p.admitStale(v)
		anyAdmitted = anyAdmitted || admitted
	}

	if !anyAdmitted {
		return failoverplan.Plan{}
	}
	return p.Planner.Plan(g)
}

// useNewestRecord replaces an unconfirmed mirror record if a node has reported a newer one.
func (p *Promoter) useNewestRecord(v *model.Volume) {
	newest, _ := p.View.Reports.NewestRecord(v.ID())
	if p.View.Confirmed(v) || newest.Revision == 0 {
		return
	}
	if v.State.Mirror == nil {
		v.State.Mirror = &storage.MirrorState{}
	}
	if mirror := v.State.Mirror; newest.After(mirror.Record) {
		mirror.Record = newest
		mirror.StaleSince = nil
	}
}

// admitStale lets a failover use the copies of a mirrored volume that may lack writes, if their
// file systems are intact. It reports whether there are any.
func (p *Promoter) admitStale(v *model.Volume) bool {
	mirror := v.State.Mirror
	if mirror == nil || v.NeedsRevert() {
		return false
	}

	admitted := false
	for _, member := range mirror.Members {
		if report, reported := p.View.Reports.Member(v, member); !reported || !model.Intact(report) {
			continue
		}
		if member.Node == v.Owner() && p.View.Confirmed(v) {
			continue
		}

		v.AddReplica(member.Node)
		replica := v.ReplicaOn(member.Node)
		if model.IsComplete(*replica) {
			continue
		}

		replica.At = p.View.Now
		if since, known := mirror.StaleSince[member.Node]; known {
			replica.At = since
		} else if !member.InSync {
			replica.At = p.View.Now.Add(-time.Second) // ranks below an unconfirmed copy that is in sync
		}
		admitted = true
	}
	return admitted
}

// describeStale describes the writes that a mirrored volume loses if a node's copy takes over.
func (p *Promoter) describeStale(v *model.Volume, node string) string {
	if since, known := p.View.StaleSince(v, node); known && p.View.Confirmed(v) {
		return "writes after " + model.FormatTime(since) + " are lost"
	}
	return "an unknown number of writes may be lost"
}

// forceMirrored fails a group over to copies that are out of date, on a user's request.
func (p *Promoter) forceMirrored(g *model.Group, v *model.Volume, plan failoverplan.Plan, consent Consent) (summary string, err error) {
	losses := ""
	if reverted := p.Reverts.ReturnToResyncSnapshots(g, plan.To); len(reverted) > 0 {
		losses = fmt.Sprintf("node %s had not finished its resync, and continues with its data from before that for %s; ",
			plan.To, (&model.Group{Volumes: reverted}).Names())
	}
	for _, member := range g.Volumes {
		if !member.Ownership.Mirrored {
			continue
		}
		if !member.NeedsRevert() && !member.CanContinueRevert(plan.To) {
			losses += fmt.Sprintf("node %s lacks the data of %s from before its revert; ", plan.To, member.ClaimName())
		}
		if p.View.Confirmed(member) && member.State.Mirror.On(plan.To).InSync && !p.View.RestoredOn(member, plan.To) {
			continue
		}
		losses += fmt.Sprintf("the copy of %s on node %s may be out of date: %s; ",
			member.ClaimName(), plan.To, p.describeStale(member, plan.To))
	}

	if consent != Force {
		return "", refuse.Errorf(p.Records.WaitOrForceHint(v), "%sa failover needs --force", losses)
	}

	p.promoteAndDropPods(g, plan, "a user forced it")
	return losses + g.Names() + " failed over to node " + plan.To, nil
}

// awaitsTiedPods reports whether a trial or an undo has stopped the Pods of a volume, and a directory volume or
// a host path ties them to its owner. If the volume failed over alone, no node could run them again.
func (p *Promoter) awaitsTiedPods(v *model.Volume) bool {
	if v.Used || !p.isInOperation(v) {
		return false
	}
	if len(v.Group.Directories()) > 0 {
		return true
	}

	namespace := v.ClaimRef().Namespace
	for _, row := range p.View.Store.List(state.AllKinds, namespace, object.LabelIndex(release.LabelProject, namespace)) {
		obj, err := object.DecodeAny(row)
		if err != nil {
			continue // its controller reports this
		}
		if len(obj.GetOwnerReferences()) > 0 {
			continue // it may belong to an earlier version
		}

		mounts := object.MountsOf(p.View.Store, obj)
		_, mounted := mounts.Claims[v.ClaimRef().Name]
		if mounted && len(mounts.WritableHostPaths()) > 0 {
			return true
		}
	}
	return false
}

// isInOperation reports whether a trial or an undo may revert a volume.
func (p *Promoter) isInOperation(v *model.Volume) bool {
	claim := v.ClaimRef()
	if op := projectop.Of(p.View.Store, claim.Namespace); op != nil && op.HasClaim(claim.Name) {
		return true
	}
	return p.View.TrialOf(v) != nil
}
