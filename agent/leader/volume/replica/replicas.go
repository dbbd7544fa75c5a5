package replica

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// chooseReplicas decides which nodes keep replicas of a volume. A replica is removed only once its
// replacement is complete, even if the replica's node is down.
func (p *pass) chooseReplicas(v *volume) error {
	unconfirmed := v.state.Mirror != nil && !p.ctrl.confirmed(v)
	if v.replicasChosen || unconfirmed {
		return nil
	}
	v.replicasChosen = true

	hadReplicas := len(v.replicas) > 0
	v.replicas = slices.DeleteFunc(v.replicas, func(replica storage.VolumeReplica) bool {
		return !p.inCluster(replica.Node) || replica.Node == v.owner()
	})

	// Deleted data does not change, so its existing replicas are enough.
	if v.claim == nil {
		nodesRemoved := v.state.AwaitsReplica || hadReplicas && len(v.replicas) == 0
		p.dropDeletedMirrors(v)
		if (nodesRemoved || hadReplicas) && len(v.replicas) == 0 { // or their nodes need the space
			p.replaceDeletedReplica(v)
		}
		v.state.AwaitsReplica = nodesRemoved && len(v.replicas) == 0
		return nil
	}
	v.state.AwaitsReplica = false

	if err := p.adjustReplicas(v); err != nil {
		return err
	}

	// The target of a move is added last, so that it does not count as one of the desired replicas
	// in this pass.
	if v.move != nil && v.move.To != v.owner() && p.inCluster(v.move.To) {
		v.addReplica(v.move.To)
	}
	return nil
}

// adjustReplicas adds and drops replicas to reach the number that a volume's group needs.
func (p *pass) adjustReplicas(v *volume) error {
	if storage.DesiredReplicas(v.claim) == 0 {
		p.dropReplicas(v, 0, nil)
		return nil
	}

	mayAdd := true
	if v.ownership.Mirrored {
		mayAdd = p.canMirror() && !p.awaitsJoin(v)
	}
	lead, desired := v.group.lead()
	if lead == v {
		if mayAdd {
			p.addReplicas(v, desired)
		}
		p.dropReplicas(v, desired, nil)
		return nil
	}

	// A group can only fail over to a node that has replicas of all its members.
	if err := p.chooseReplicas(lead); err != nil {
		return err
	}
	noRoom := false
	for _, replica := range lead.replicas {
		// Until its record is confirmed, a mirrored volume also lists nodes that were removed.
		if !p.inCluster(replica.Node) {
			continue
		}
		if !p.canSend(v) || !p.healthy(lead, replica) || !mayAdd {
			continue
		}

		if n := p.nodes[replica.Node]; !v.ownership.Mirrored || n.supports(v) && n.fitsCopies(v) {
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

// lead returns the member of the group whose replica nodes the other members also use, and how many
// replicas the group needs. It picks the member with the most replicated data, because that
// member's replicas are the most expensive to relocate.
func (g *group) lead() (lead *volume, desired int) {
	for _, v := range g.volumes {
		count := storage.DesiredReplicas(v.claim)
		if count <= 0 {
			continue
		}

		desired = max(desired, count)
		if lead == nil || v.hasMoreReplicatedData(lead) {
			lead = v
		}
	}
	return lead, desired
}

func (v *volume) hasMoreReplicatedData(other *volume) bool {
	if v.replicated() != other.replicated() {
		return v.replicated()
	}
	return v.size() > other.size()
}

// syncInterval returns the shortest interval among the group's replicated claims, or 0 if that is
// the default.
func (g *group) syncInterval() time.Duration {
	var shortest time.Duration
	anyDefault := false
	for _, v := range g.volumes {
		if v.claim == nil || v.ownership.Mirrored || storage.DesiredReplicas(v.claim) == 0 {
			continue
		}

		interval := storage.SyncInterval(v.claim)
		switch {
		case interval == 0:
			anyDefault = true
		case shortest == 0 || interval < shortest:
			shortest = interval
		}
	}

	if anyDefault && shortest > storage.DefaultSyncInterval {
		return 0
	}
	return shortest
}

// size returns the bytes in the largest replica of a volume.
func (v *volume) size() int64 {
	if v.ownership.Mirrored {
		return v.reservation()
	}

	var largest int64
	for _, replica := range v.replicas {
		largest = max(largest, replica.Bytes)
	}
	return largest
}

// canSend reports whether a volume's owner could fill a new replica.
func (p *pass) canSend(v *volume) bool { return p.isReady(v.owner()) && !v.state.Missing() }

// knowsSize reports whether the room for another copy of a volume can be checked. A new leader learns
// the size of a thin volume's data from its primary.
func (p *pass) knowsSize(v *volume) bool {
	if !v.ownership.Mirrored || !v.thin() || v.state.Mirror == nil || !v.state.Mirror.Formatted {
		return true
	}
	_, reported := p.reports.primary(v)
	return reported
}

// addReplicas adds replicas until there are enough. A replica on a node where the Pods are not
// allowed to run counts only if there is no better node.
func (p *pass) addReplicas(v *volume, desired int) {
	healthy := 0
	usable := 0 // healthy, and on a node where the Pods may run
	for _, replica := range v.replicas {
		if !p.healthy(v, replica) {
			continue
		}
		healthy++
		if p.podsMayRunOn(v, replica.Node) {
			usable++
		}
	}

	for usable < desired && p.canSend(v) && p.knowsSize(v) {
		n := p.bestReplicaNode(v)
		if n == nil {
			p.awaitRoomForMirror(v)
			return
		}
		podsMayRun := p.podsMayRunOn(v, n.name)
		if !podsMayRun && healthy >= desired {
			return
		}

		p.placeReplica(v, n)
		n.reserveForGroup(v.group)
		healthy++
		if podsMayRun {
			usable++
		}
	}
}

func (p *pass) podsMayRunOn(v *volume, node string) bool {
	return p.suitability(v.group, node) != excluded
}

// placeReplica gives a node a replica of a volume, unless it has one.
func (p *pass) placeReplica(v *volume, n *node) {
	if v.replicaOn(n.name) != nil {
		return
	}
	n.reserveCopy(v)
	v.addReplica(n.name)
	n.replicas++

	noun := "replica"
	if v.ownership.Mirrored {
		noun = "mirror"
	}
	p.event(v, corev1.EventTypeNormal, "CopyPlaced",
		"node "+n.name+" will keep a "+noun+"; the volume is on "+v.owner())
}

// replaceDeletedReplica places a new replica of a deleted claim's data, if a node is available.
func (p *pass) replaceDeletedReplica(v *volume) {
	if n := p.bestReplicaNode(v); n != nil {
		n.reserveCopy(v)
		n.replicas++
		v.replicas = []storage.VolumeReplica{{Node: n.name}}
	}
}

// healthy reports whether a replica can be expected to stay up to date. Its node must be in the
// cluster.
func (p *pass) healthy(v *volume, replica storage.VolumeReplica) bool {
	n := p.nodes[replica.Node]
	failingFor := func(limit time.Duration) bool {
		return replica.Problem != "" && p.now.Sub(replica.Since) >= limit
	}

	switch {
	case n.ready && p.isFull(v, n.name) && p.isPreview(v):
		return true
	case n.ready && p.mirrorsNeedRoom(v.group, n):
		return false
	case v.ownership.Mirrored:
		return n.lost < replaceMirrorAfter && !failingFor(replaceMirrorAfter) && !n.blocksReservation(v)
	case n.lost > 0:
		return n.lost < replaceReplicaAfter
	case n.full || replica.Full:
		return false // waiting does not help, and the node needs the space
	case n.unschedulable:
		return !failingFor(replaceReplicaAfter)
	}
	return true
}

// bestReplicaNode returns the node that should get a new replica of a volume, or nil. In order of
// importance, it prefers a node that supports the volume, that can run the Pods, that has room for the
// snapshots, that has replicas of related volumes, that is in another zone, that has few other Pods of
// the same workload, and that has the most free disk space per replica.
func (p *pass) bestReplicaNode(v *volume) *node {
	return p.bestNode(v, func(n *node) bool { return n.fitsCopies(v.group.volumes...) })
}

// bestNode is like bestReplicaNode, for the nodes that satisfy hasRoom.
func (p *pass) bestNode(v *volume, hasRoom func(*node) bool) *node {
	related := p.moveGroup(v)
	hasRelated := related.replicaNodesExcept(v)
	usedZones := p.zonesOf(v)
	siblings := p.siblings(related)

	// A volume's mirror cannot use the room on its own node, so that room is given away first. The
	// estimate assumes similar sizes: twice as many replicas need twice the space.
	unplaced := p.unplacedMirrors(v)
	freePerReplica := func(n *node) int64 { return (n.freeForReplicas() + unplaced[n.name]) / int64(1+n.replicas) }

	better := func(a, b *node) bool {
		return cmp.Or(
			cmp.Compare(p.suitability(v.group, a.name), p.suitability(v.group, b.name)),
			compareBool(p.fitsSnapshots(v.group, a), p.fitsSnapshots(v.group, b)),
			compareBool(hasRelated[a.name], hasRelated[b.name]),
			compareBool(!usedZones[a.zone], !usedZones[b.zone]),
			cmp.Compare(siblings[b.name], siblings[a.name]),
			cmp.Compare(freePerReplica(a), freePerReplica(b)),
			cmp.Compare(b.replicas, a.replicas),
		) > 0
	}

	var best *node
	for _, name := range p.nodeNames() {
		n := p.nodes[name]
		if v.hasCopyOn(name) || !n.available() || !n.supports(v) || !hasRoom(n) {
			continue
		}
		if best == nil || better(n, best) {
			best = n
		}
	}
	return best
}

// supports reports whether the node's host can hold a copy of v.
func (n *node) supports(v *volume) bool {
	needsImage := v.ownership.Mirrored || v.thin()
	return !needsImage || n.mirrorObstacle == ""
}

// zonesOf returns the zones of a volume's owner and replicas.
func (p *pass) zonesOf(v *volume) map[string]bool {
	zones := map[string]bool{}
	for _, name := range append(replicaNodes(v.replicas), v.owner()) {
		if n := p.nodes[name]; n != nil && n.zone != "" {
			zones[n.zone] = true
		}
	}
	return zones
}

// replicaNodesExcept returns the nodes that have a replica of a member other than v.
func (g *group) replicaNodesExcept(v *volume) map[string]bool {
	nodes := map[string]bool{}
	for _, other := range g.volumes {
		if other == v {
			continue
		}
		for _, replica := range other.replicas {
			nodes[replica.Node] = true
		}
	}
	return nodes
}

// dropReplicas removes surplus replicas once the preferred ones are complete. If lead is not nil,
// the replicas on nodes that also have a replica of lead are preferred, and are never removed.
func (p *pass) dropReplicas(v *volume, desired int, lead *volume) {
	if len(v.replicas) <= desired {
		return
	}

	withLead := func(replica storage.VolumeReplica) bool {
		return lead != nil && lead.replicaOn(replica.Node) != nil
	}
	compareValue := func(a, b storage.VolumeReplica) int {
		return cmp.Or(
			compareBool(withLead(a), withLead(b)),
			compareBool(p.healthy(v, a), p.healthy(v, b)),
			compareBool(p.podsMayRunOn(v, a.Node), p.podsMayRunOn(v, b.Node)),
			compareBool(isComplete(a), isComplete(b)),
			compareBool(p.inOtherZone(v, a), p.inOtherZone(v, b)),
			a.At.Truncate(time.Hour).Compare(b.At.Truncate(time.Hour)),
		)
	}
	bestFirst := slices.Clone(v.replicas)
	slices.SortStableFunc(bestFirst, func(a, b storage.VolumeReplica) int { return compareValue(b, a) })

	keep := map[string]bool{}
	if v.move != nil {
		keep[v.move.To] = true
	}
	reliable := 0 // better replicas that are healthy and complete
	for rank, replica := range bestFirst {
		if rank < desired || reliable < desired || withLead(replica) {
			keep[replica.Node] = true
		}
		if p.healthy(v, replica) && isComplete(replica) {
			reliable++
		}
	}
	p.keepSnapshotSources(v, keep)

	v.replicas = slices.DeleteFunc(v.replicas, func(replica storage.VolumeReplica) bool {
		return !keep[replica.Node]
	})
}

// inOtherZone reports whether a replica is in a different zone from the volume.
func (p *pass) inOtherZone(v *volume, replica storage.VolumeReplica) bool {
	owner := p.nodes[v.owner()]
	return owner == nil || owner.zone == "" || owner.zone != p.nodes[replica.Node].zone
}
