package placement

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// mirrorsNeedRoom reports whether a group's mirrors should leave a node for lack of room. They leave
// together, because a group fails over only to a node that has all of them.
func (p *Placer) mirrorsNeedRoom(g *model.Group, n *model.Node) bool {
	return slices.ContainsFunc(g.Volumes, func(v *model.Volume) bool {
		if v.Ownership.Mirrored && p.View.IsPreview(v) {
			return false
		}

		report, _ := p.View.ThinReport(v, n.Name)
		if report.Full {
			return true
		}

		// The file system stops before any copy is full, and continues when a mirror has room.
		// Deleting a few files must not cancel that mirror's resync, or it might never finish.
		primary, thin := p.View.ThinReport(v, v.Owner())
		isShort := thin && n.FreeForReplicas() == 0
		if isShort && (primary.Exhausted || p.hasSurplusMirrorWithRoom(g, v)) {
			return true
		}

		// A mirror does not notice that its disk is full while it receives no writes.
		receivesNothing := report.ResyncPaused || p.View.IsFull(v, v.Owner())
		return receivesNothing && !n.HasRoomForWrites()
	})
}

// hasSurplusMirrorWithRoom reports whether a volume of g has more mirrors than desired, and enough of
// them are on nodes with room.
func (p *Placer) hasSurplusMirrorWithRoom(g *model.Group, v *model.Volume) bool {
	if v.Claim == nil || v.Move != nil {
		return false
	}

	withRoom := 0
	for _, replica := range v.Replicas {
		if p.View.IsReady(replica.Node) && p.View.Nodes[replica.Node].FreeForReplicas() > 0 {
			withRoom++
		}
	}
	_, desired := leadOf(g)
	return len(v.Replicas) > desired && withRoom >= desired
}

// dropDeletedMirrors removes the mirrors of a deleted thin volume from the nodes that have no room
// left. The data stays on the primary, whose node deletes it early if it is short of space too.
func (p *Placer) dropDeletedMirrors(v *model.Volume) {
	if !v.Ownership.Mirrored || !v.Thin() || v.Move != nil || storage.Retained(v.PV) || !p.View.CanSend(v) {
		return
	}

	for _, name := range model.ReplicaNodes(v.Replicas) {
		n := p.View.Nodes[name]
		freesSpace := v.Covered[name] > storage.ThinOverhead
		if n.Ready && n.FreeForData() == 0 && freesSpace {
			v.RemoveReplica(name)
			delete(v.Covered, name) // or the replacement would fit on the same node
		}
	}
}

// reserveForGroup keeps other groups from taking the room that a group's mirrors need on a node,
// before each member has had its turn.
func reserveForGroup(n *model.Node, g *model.Group) {
	for _, v := range g.Volumes {
		if v.Ownership.Mirrored && v.Claim != nil && storage.DesiredReplicas(v.Claim) > 0 {
			n.ReserveCopy(v)
		}
	}
}

// unplacedMirrors returns, by owner, the space that the first mirrors of new volumes other than v
// will need on other nodes.
func (p *Placer) unplacedMirrors(v *model.Volume) map[string]int64 {
	if !v.Ownership.Mirrored {
		return nil
	}

	bytes := map[string]int64{}
	for _, other := range p.View.Volumes {
		if other != v && other.Ownership.Mirrored && other.State.Mirror == nil && !other.ReplicasChosen {
			bytes[other.Owner()] += other.Reservation()
		}
	}
	return bytes
}

// awaitRoomForMirror requests another pass if only a lack of room keeps a volume from getting a
// mirror. Nothing else starts a pass when space is freed.
func (p *Placer) awaitRoomForMirror(v *model.Volume) {
	for name, n := range p.View.Nodes {
		if v.Ownership.Mirrored && n.Available() && !v.HasCopyOn(name) {
			p.Txn.RequeueAfter(model.PlacementRetryInterval)
		}
	}
}

// blocksReservation reports whether a mirror's node keeps an undeleted volume from being used.
func blocksReservation(n *model.Node, v *model.Volume) bool {
	mirror := v.State.Mirror
	return mirror != nil && mirror.Unreserved && v.Claim != nil && !n.FitsImage(v, mirror.Size)
}
