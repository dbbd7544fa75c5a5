package failoverplan

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
)

// A thin copy is full when its disk has no room for a write. A full mirror is replaced, and a full
// primary fails over to a mirror that has room. If its mirrors have none, they are replaced first.
// Where no node has room, nothing changes: the copies continue by themselves when there is some. A
// preview always waits, or it would fill one node after another.

// fullDelay is how long a primary's writes wait before it fails over. In that time, its node may
// free some space, and the mirrors' nodes measure their disks again.
const fullDelay = 5 * time.Second

// checkFullPrimary returns why a volume whose writes wait for room should fail over now, or "". Unlike
// a primary that has failed, a full one is replaced only if that helps.
func (p *Planner) checkFullPrimary(v *model.Volume) (problem string) {
	full := v.Claim != nil && p.View.IsFull(v, v.Owner()) && !v.PreparesRevert() && !p.View.IsPreview(v)
	since := p.Txn.TrackFailure(v.ID()+"/full", full)
	if !full {
		return ""
	}
	if remaining := fullDelay - p.View.Now.Sub(since); remaining > 0 {
		p.Txn.RequeueAfter(remaining)
		return ""
	}

	if !p.canFailOverToRoom(p.MirroredGroup(v)) {
		p.Txn.RequeueAfter(model.PlacementRetryInterval) // nothing else starts a pass when space is freed
		return ""
	}
	return "the disk of node " + v.Owner() + " is full"
}

// canFailOverToRoom reports whether a failover would let a group's Pods write again.
func (p *Planner) canFailOverToRoom(g *model.Group) bool {
	if len(g.Directories()) > 0 {
		return false
	}
	plan := p.Plan(g)
	if !plan.Possible() || plan.NoRoom || plan.Onward != "" {
		return false
	}

	// Until a node has reported to this leader, its free space is only an estimate.
	return !slices.ContainsFunc(g.Volumes, func(v *model.Volume) bool {
		_, reported := p.View.Reports.Member(v, v.State.Mirror.On(plan.To))
		return !reported
	})
}

// awayDelay is how long the Pods of a mirrored volume keep running on a host whose agent is gone.
const awayDelay = 30 * time.Second

// CheckPrimary returns why a mirrored volume needs another primary, or "". While awayDelay is
// running, it requests a pass for the end of the delay.
func (p *Planner) CheckPrimary(v *model.Volume) (problem string) {
	owner := p.View.CachedNode(v.Owner())
	if owner == nil || owner.Lost() {
		return "node " + v.Owner() + " is lost"
	}
	if owner.Away() {
		if remaining := awayDelay - time.Since(owner.Since); remaining > 0 {
			p.Txn.RequeueAfter(remaining)
			return ""
		}
		return "the agent on node " + v.Owner() + " is unreachable"
	}

	report, _ := p.View.Reports.Primary(v)
	if report.Failed {
		return "the copy on node " + v.Owner() + " has failed: " + report.Problem
	}
	if model.LostData(report) {
		return "node " + v.Owner() + " no longer has the data"
	}
	if p.View.PrimaryRestored(v) {
		return model.RestoredCause(v.Owner())
	}
	if disk := p.View.StuckDisk(v); disk != "" {
		return "the disk of node " + v.Owner() + " " + disk
	}
	return p.checkFullPrimary(v)
}

// MirroredGroup returns the volumes that fail over with the mirrored volume v.
func (p *Planner) MirroredGroup(v *model.Volume) *model.Group {
	if v.Claim == nil {
		return model.GroupOf(v)
	}
	return p.FailingOver(p.View.MoveGroup(v), v, func(other *model.Volume) bool {
		return other.Ownership.Mirrored && other.Replicated()
	})
}
