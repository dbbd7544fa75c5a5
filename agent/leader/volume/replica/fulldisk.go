package replica

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/headroom"
)

// A thin copy is full when its disk has no room for a write. A full mirror is replaced, and a full
// primary fails over to a mirror that has room. If its mirrors have none, they are replaced first.
// Where no node has room, nothing changes: the copies continue by themselves when there is some. A
// preview always waits, or it would fill one node after another.

const (
	// fullDelay is how long a primary's writes wait before it fails over. In that time, its node may
	// free some space, and the mirrors' nodes measure their disks again.
	fullDelay = 5 * time.Second
	minRoom   = headroom.ForTakeover

	problemFull = "its disk is full"
)

// hasRoomForWrites reports whether thin copies can still grow on a node.
func (n *node) hasRoomForWrites() bool { return n.freeForData() >= minRoom }

// thinReport returns a node's report on its copy of a volume, if that is thin and mirrored.
func (p *pass) thinReport(v *volume, node string) (storage.MirrorCopy, bool) {
	if !v.ownership.Mirrored || v.state.Mirror == nil || !v.thin() {
		return storage.MirrorCopy{}, false
	}
	return p.reports.member(v, v.state.Mirror.On(node))
}

// isFull reports whether a volume's copy on a node is full.
func (p *pass) isFull(v *volume, node string) bool {
	report, _ := p.thinReport(v, node)
	return report.Full
}

// lacksRoom reports whether the writes to a group's thin volumes would wait on a node.
func (p *pass) lacksRoom(g *group, n *node) bool {
	return slices.ContainsFunc(g.volumes, func(v *volume) bool {
		mayGrow := v.ownership.Mirrored && v.thin() && v.claim != nil
		return mayGrow && (!n.hasRoomForWrites() || p.isFull(v, n.name))
	})
}

// checkFullPrimary returns why a volume whose writes wait for room should fail over now, or "". Unlike
// a primary that has failed, a full one is replaced only if that helps.
func (p *pass) checkFullPrimary(v *volume) (problem string) {
	full := v.claim != nil && p.isFull(v, v.owner()) && !v.preparesRevert() && !p.isPreview(v)
	since := p.trackFailure(v.id()+"/full", full)
	if !full {
		return ""
	}
	if remaining := fullDelay - p.now.Sub(since); remaining > 0 {
		p.requeueAfter(remaining)
		return ""
	}

	if !p.canFailOverToRoom(p.mirroredGroup(v)) {
		p.requeueAfter(placementRetryInterval) // nothing else starts a pass when space is freed
		return ""
	}
	return "the disk of node " + v.owner() + " is full"
}

// canFailOverToRoom reports whether a failover would let a group's Pods write again.
func (p *pass) canFailOverToRoom(g *group) bool {
	if len(g.directories()) > 0 {
		return false
	}
	plan := p.planFailover(g)
	if !plan.possible() || plan.noRoom || plan.onward != "" {
		return false
	}

	// Until a node has reported to this leader, its free space is only an estimate.
	return !slices.ContainsFunc(g.volumes, func(v *volume) bool {
		_, reported := p.reports.member(v, v.state.Mirror.On(plan.to))
		return !reported
	})
}

// mirrorsNeedRoom reports whether a group's mirrors should leave a node for lack of room. They leave
// together, because a group fails over only to a node that has all of them.
func (p *pass) mirrorsNeedRoom(g *group, n *node) bool {
	return slices.ContainsFunc(g.volumes, func(v *volume) bool {
		if v.ownership.Mirrored && p.isPreview(v) {
			return false
		}

		report, _ := p.thinReport(v, n.name)
		if report.Full {
			return true
		}

		// The file system stops before any copy is full, and continues when a mirror has room.
		// Deleting a few files must not cancel that mirror's resync, or it might never finish.
		primary, thin := p.thinReport(v, v.owner())
		isShort := thin && n.freeForReplicas() == 0
		if isShort && (primary.Exhausted || p.hasSurplusMirrorWithRoom(g, v)) {
			return true
		}

		// A mirror does not notice that its disk is full while it receives no writes.
		receivesNothing := report.ResyncPaused || p.isFull(v, v.owner())
		return receivesNothing && !n.hasRoomForWrites()
	})
}

// hasSurplusMirrorWithRoom reports whether a volume of g has more mirrors than desired, and enough of
// them are on nodes with room.
func (p *pass) hasSurplusMirrorWithRoom(g *group, v *volume) bool {
	if v.claim == nil || v.move != nil {
		return false
	}

	withRoom := 0
	for _, replica := range v.replicas {
		if p.isReady(replica.Node) && p.nodes[replica.Node].freeForReplicas() > 0 {
			withRoom++
		}
	}
	_, desired := g.lead()
	return len(v.replicas) > desired && withRoom >= desired
}

// wouldWaitForRoom reports whether a group's writes would wait after a failover, with no other node to
// turn to.
func (p *pass) wouldWaitForRoom(g *group, plan failoverPlan) bool {
	if !plan.noRoom || plan.onward != "" {
		return false
	}
	target, _ := p.moveTarget(g)
	return target == ""
}

// dropDeletedMirrors removes the mirrors of a deleted thin volume from the nodes that have no room
// left. The data stays on the primary, whose node deletes it early if it is short of space too.
func (p *pass) dropDeletedMirrors(v *volume) {
	if !v.ownership.Mirrored || !v.thin() || v.move != nil || storage.Retained(v.pv) || !p.canSend(v) {
		return
	}

	for _, name := range replicaNodes(v.replicas) {
		n := p.nodes[name]
		freesSpace := v.covered[name] > storage.ThinOverhead
		if n.ready && n.freeForData() == 0 && freesSpace {
			v.removeReplica(name)
			delete(v.covered, name) // or the replacement would fit on the same node
		}
	}
}
