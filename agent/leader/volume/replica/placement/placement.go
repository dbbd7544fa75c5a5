// Package placement decides which nodes keep the replicas and mirrors of a volume, and when one is
// replaced.
package placement

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/targets"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A Placer places replicas in one pass.
type Placer struct {
	View *view.View
	Txn  *txn.Txn

	Targets Targets
}

// Targets rates the nodes that could take a group; see package targets.
type Targets interface {
	FitsSnapshots(g *model.Group, n *model.Node) bool
	Siblings(g *model.Group) map[string]int
	Suitability(g *model.Group, node string) targets.Suitability
}

// Choose decides which nodes keep replicas of a volume. A replica is removed only once its
// replacement is complete, even if the replica's node is down.
func (p *Placer) Choose(v *model.Volume) error {
	unconfirmed := v.State.Mirror != nil && !p.View.Confirmed(v)
	if v.ReplicasChosen || unconfirmed {
		return nil
	}
	v.ReplicasChosen = true

	hadReplicas := len(v.Replicas) > 0
	v.Replicas = slices.DeleteFunc(v.Replicas, func(replica storage.VolumeReplica) bool {
		return !p.View.InCluster(replica.Node) || replica.Node == v.Owner()
	})

	// Deleted data does not change, so its existing replicas are enough.
	if v.Claim == nil {
		nodesRemoved := v.State.AwaitsReplica || hadReplicas && len(v.Replicas) == 0
		p.dropDeletedMirrors(v)
		if (nodesRemoved || hadReplicas) && len(v.Replicas) == 0 { // or their nodes need the space
			p.replaceDeletedReplica(v)
		}
		v.State.AwaitsReplica = nodesRemoved && len(v.Replicas) == 0
		return nil
	}
	v.State.AwaitsReplica = false

	if err := p.adjustReplicas(v); err != nil {
		return err
	}

	// The target of a move is added last, so that it does not count as one of the desired replicas
	// in this pass.
	if v.Move != nil && v.Move.To != v.Owner() && p.View.InCluster(v.Move.To) {
		v.AddReplica(v.Move.To)
	}
	return nil
}

// adjustReplicas adds and drops replicas to reach the number that a volume's group needs.
func (p *Placer) adjustReplicas(v *model.Volume) error {
	if storage.DesiredReplicas(v.Claim) == 0 {
		p.dropReplicas(v, 0, nil)
		return nil
	}

	mayAdd := true
	if v.Ownership.Mirrored {
		mayAdd = p.View.CanMirror() && !p.awaitsJoin(v)
	}
	lead, desired := leadOf(v.Group)
	if lead == v {
		if mayAdd {
			p.addReplicas(v, desired)
		}
		p.dropReplicas(v, desired, nil)
		return nil
	}

	// A group can only fail over to a node that has replicas of all its members.
	if err := p.Choose(lead); err != nil {
		return err
	}
	noRoom := false
	for _, replica := range lead.Replicas {
		// Until its record is confirmed, a mirrored volume also lists nodes that were removed.
		if !p.View.InCluster(replica.Node) {
			continue
		}
		if !p.View.CanSend(v) || !p.Healthy(lead, replica) || !mayAdd {
			continue
		}

		if n := p.View.Nodes[replica.Node]; !v.Ownership.Mirrored || supports(n, v) && n.FitsCopies(v) {
			p.placeReplica(v, n)
		} else {
			noRoom = true
		}
	}
	if noRoom {
		p.addReplicas(v, desired) // a mirror on another node still protects the data
	}
	p.dropReplicas(v, desired, lead)
	return nil
}

// leadOf returns the member of the group whose replica nodes the other members also use, and how many
// replicas the group needs. It picks the member with the most replicated data, because that
// member's replicas are the most expensive to relocate.
func leadOf(g *model.Group) (lead *model.Volume, desired int) {
	for _, v := range g.Volumes {
		count := storage.DesiredReplicas(v.Claim)
		if count <= 0 {
			continue
		}

		desired = max(desired, count)
		if lead == nil || hasMoreReplicatedData(v, lead) {
			lead = v
		}
	}
	return lead, desired
}

func hasMoreReplicatedData(v *model.Volume, other *model.Volume) bool {
	if v.Replicated() != other.Replicated() {
		return v.Replicated()
	}
	return v.Size() > other.Size()
}

// knowsSize reports whether the room for another copy of a volume can be checked. A new leader learns
// the size of a thin volume's data from its primary.
func (p *Placer) knowsSize(v *model.Volume) bool {
	if !v.Ownership.Mirrored || !v.Thin() || v.State.Mirror == nil || !v.State.Mirror.Formatted {
		return true
	}
	_, reported := p.View.Reports.Primary(v)
	return reported
}

// addReplicas adds replicas until there are enough. A replica on a node where the Pods are not
// allowed to run counts only if there is no better node.
func (p *Placer) addReplicas(v *model.Volume, desired int) {
	healthy := 0
	usable := 0 // healthy, and on a node where the Pods may run
	for _, replica := range v.Replicas {
		if !p.Healthy(v, replica) {
			continue
		}
		healthy++
		if p.podsMayRunOn(v, replica.Node) {
			usable++
		}
	}

	for usable < desired && p.View.CanSend(v) && p.knowsSize(v) {
		n := p.bestReplicaNode(v)
		if n == nil {
			p.awaitRoomForMirror(v)
			return
		}
		podsMayRun := p.podsMayRunOn(v, n.Name)
		if !podsMayRun && healthy >= desired {
			return
		}

		p.placeReplica(v, n)
		reserveForGroup(n, v.Group)
		healthy++
		if podsMayRun {
			usable++
		}
	}
}

func (p *Placer) podsMayRunOn(v *model.Volume, node string) bool {
	return p.Targets.Suitability(v.Group, node) != targets.Excluded
}

// placeReplica gives a node a replica of a volume, unless it has one.
func (p *Placer) placeReplica(v *model.Volume, n *model.Node) {
	if v.ReplicaOn(n.Name) != nil {
		return
	}
	n.ReserveCopy(v)
	v.AddReplica(n.Name)
	n.Replicas++

	noun := "replica"
	if v.Ownership.Mirrored {
		noun = "mirror"
	}
	p.Txn.Event(v, corev1.EventTypeNormal, "CopyPlaced",
		"node "+n.Name+" will keep a "+noun+"; the volume is on "+v.Owner())
}

// replaceDeletedReplica places a new replica of a deleted claim's data, if a node is available.
func (p *Placer) replaceDeletedReplica(v *model.Volume) {
	if n := p.bestReplicaNode(v); n != nil {
		n.ReserveCopy(v)
		n.Replicas++
		v.Replicas = []storage.VolumeReplica{{Node: n.Name}}
	}
}

// Healthy reports whether a replica can be expected to stay up to date. Its node must be in the
// cluster.
func (p *Placer) Healthy(v *model.Volume, replica storage.VolumeReplica) bool {
	n := p.View.Nodes[replica.Node]
	failingFor := func(limit time.Duration) bool {
		return replica.Problem != "" && p.View.Now.Sub(replica.Since) >= limit
	}

	switch {
	case n.Ready && p.View.IsFull(v, n.Name) && p.View.IsPreview(v):
		return true
	case n.Ready && p.mirrorsNeedRoom(v.Group, n):
		return false
	case v.Ownership.Mirrored:
		return n.Lost < replaceMirrorAfter && !failingFor(replaceMirrorAfter) && !blocksReservation(n, v)
	case n.Lost > 0:
		return n.Lost < model.ReplaceReplicaAfter
	case n.Full || replica.Full:
		return false // waiting does not help, and the node needs the space
	case n.Unschedulable:
		return !failingFor(model.ReplaceReplicaAfter)
	}
	return true
}

// bestReplicaNode returns the node that should get a new replica of a volume, or nil. In order of
// importance, it prefers a node that supports the volume, that can run the Pods, that has room for the
// snapshots, that has replicas of related volumes, that is in another zone, that has few other Pods of
// the same workload, and that has the most free disk space per replica.
func (p *Placer) bestReplicaNode(v *model.Volume) *model.Node {
	return p.BestNode(v, func(n *model.Node) bool { return n.FitsCopies(v.Group.Volumes...) })
}

// BestNode is like bestReplicaNode, for the nodes that satisfy hasRoom.
func (p *Placer) BestNode(v *model.Volume, hasRoom func(*model.Node) bool) *model.Node {
	related := p.View.MoveGroup(v)
	hasRelated := replicaNodesExcept(related, v)
	usedZones := p.zonesOf(v)
	siblings := p.Targets.Siblings(related)

	// A volume's mirror cannot use the room on its own node, so that room is given away first. The
	// estimate assumes similar sizes: twice as many replicas need twice the space.
	unplaced := p.unplacedMirrors(v)
	freePerReplica := func(n *model.Node) int64 { return (n.FreeForReplicas() + unplaced[n.Name]) / int64(1+n.Replicas) }

	better := func(a, b *model.Node) bool {
		return cmp.Or(
			cmp.Compare(p.Targets.Suitability(v.Group, a.Name), p.Targets.Suitability(v.Group, b.Name)),
			model.CompareBool(p.Targets.FitsSnapshots(v.Group, a), p.Targets.FitsSnapshots(v.Group, b)),
			model.CompareBool(hasRelated[a.Name], hasRelated[b.Name]),
			model.CompareBool(!usedZones[a.Zone], !usedZones[b.Zone]),
			cmp.Compare(siblings[b.Name], siblings[a.Name]),
			cmp.Compare(freePerReplica(a), freePerReplica(b)),
			cmp.Compare(b.Replicas, a.Replicas),
		) > 0
	}

	var best *model.Node
	for _, name := range p.View.NodeNames() {
		n := p.View.Nodes[name]
		if v.HasCopyOn(name) || !n.Available() || !supports(n, v) || !hasRoom(n) {
			continue
		}
		if best == nil || better(n, best) {
			best = n
		}
	}
	return best
}

// supports reports whether the node's host can hold a copy of v.
func supports(n *model.Node, v *model.Volume) bool {
	needsImage := v.Ownership.Mirrored || v.Thin()
	return !needsImage || n.MirrorObstacle == ""
}

// zonesOf returns the zones of a volume's owner and replicas.
func (p *Placer) zonesOf(v *model.Volume) map[string]bool {
	zones := map[string]bool{}
	for _, name := range append(model.ReplicaNodes(v.Replicas), v.Owner()) {
		if n := p.View.Nodes[name]; n != nil && n.Zone != "" {
			zones[n.Zone] = true
		}
	}
	return zones
}

// replicaNodesExcept returns the nodes that have a replica of a member other than v.
func replicaNodesExcept(g *model.Group, v *model.Volume) map[string]bool {
	nodes := map[string]bool{}
	for _, other := range g.Volumes {
		if other == v {
			continue
		}
		for _, replica := range other.Replicas {
			nodes[replica.Node] = true
		}
	}
	return nodes
}

// dropReplicas removes surplus replicas once the preferred ones are complete. If lead is not nil,
// the replicas on nodes that also have a replica of lead are preferred, and are never removed.
func (p *Placer) dropReplicas(v *model.Volume, desired int, lead *model.Volume) {
	if len(v.Replicas) <= desired {
		return
	}

	withLead := func(replica storage.VolumeReplica) bool {
		return lead != nil && lead.ReplicaOn(replica.Node) != nil
	}
	compareValue := func(a, b storage.VolumeReplica) int {
		return cmp.Or(
			model.CompareBool(withLead(a), withLead(b)),
			model.CompareBool(p.Healthy(v, a), p.Healthy(v, b)),
			model.CompareBool(p.podsMayRunOn(v, a.Node), p.podsMayRunOn(v, b.Node)),
			model.CompareBool(model.IsComplete(a), model.IsComplete(b)),
			model.CompareBool(p.inOtherZone(v, a), p.inOtherZone(v, b)),
			a.At.Truncate(time.Hour).Compare(b.At.Truncate(time.Hour)),
		)
	}
	bestFirst := slices.Clone(v.Replicas)
	slices.SortStableFunc(bestFirst, func(a, b storage.VolumeReplica) int { return compareValue(b, a) })

	keep := map[string]bool{}
	if v.Move != nil {
		keep[v.Move.To] = true
	}
	reliable := 0 // better replicas that are healthy and complete
	for rank, replica := range bestFirst {
		if rank < desired || reliable < desired || withLead(replica) {
			keep[replica.Node] = true
		}
		if p.Healthy(v, replica) && model.IsComplete(replica) {
			reliable++
		}
	}
	p.keepSnapshotSources(v, keep)

	v.Replicas = slices.DeleteFunc(v.Replicas, func(replica storage.VolumeReplica) bool {
		return !keep[replica.Node]
	})
}

// inOtherZone reports whether a replica is in a different zone from the volume.
func (p *Placer) inOtherZone(v *model.Volume, replica storage.VolumeReplica) bool {
	owner := p.View.Nodes[v.Owner()]
	return owner == nil || owner.Zone == "" || owner.Zone != p.View.Nodes[replica.Node].Zone
}

// replaceMirrorAfter is how long a mirror must be lost or failing before another node gets a copy.
// It is long enough for a reboot.
const replaceMirrorAfter = 5 * time.Minute

// keepSnapshotSources adds to keep the mirrors with a snapshot that would otherwise be lost, for as
// long as a transfer can save it.
func (p *Placer) keepSnapshotSources(v *model.Volume, keep map[string]bool) {
	mirror := v.State.Mirror
	if !v.Ownership.Mirrored || mirror == nil || !mirror.AwaitsTransfer(p.View.Now) {
		return
	}

	stays := func(node string) bool { return keep[node] || node == v.Owner() }
	for _, snapshot := range mirror.Snapshots {
		if !snapshot.FollowsVolume() || slices.ContainsFunc(snapshot.Nodes, stays) {
			continue
		}
		for _, replica := range v.Replicas {
			live := p.View.IsReady(replica.Node) || p.Healthy(v, replica)
			if live && slices.Contains(snapshot.Nodes, replica.Node) {
				keep[replica.Node] = true
			}
		}
	}
}
