package replica

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A pass reads each node's balance from the ledger when it begins, and deducts what it places. The
// ledger takes over when the pass is committed. No other controller plans in between.

// readBalance sets a node's disk space. A disk of unknown size has none.
func (n *node) readBalance(b ledger.Balance) {
	if b.Free != ledger.Unlimited {
		n.promised = b.Promised
		n.extraForData = b.ForData - b.Free
		n.setBalance(b.Free)
	}
}

func (n *node) balance() int64 { return n.free - n.overdraft }

func (n *node) setBalance(bytes int64) {
	n.free = max(0, bytes)
	n.overdraft = max(0, -bytes)
}

// freeForData returns the space that is described at [ledger.Balance.ForData].
func (n *node) freeForData() int64 { return max(0, n.balance()+n.extraForData) }

// freeForReplicas returns the space for thin copies and for replicas of directories. These take only
// the space of their data, and move on when the disk fills up, so they may use what is promised to
// other directories.
func (n *node) freeForReplicas() int64 { return max(0, n.balance()+n.promised) }

// readCovered fills in the ledger's figures for a volume.
func (p *pass) readCovered(v *volume) {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	disks := p.term.Cache.View.Disks
	v.allocated = disks.Allocated(v.owner(), v.id())
	v.promised = disks.Promised(v.id())
	v.thinSpace = p.term.Cache.ThinSpace(v.pv, v.state)

	nodes := []string{v.owner()}
	if v.state.Mirror != nil {
		for _, member := range v.state.Mirror.Members {
			nodes = append(nodes, member.Node)
		}
	}
	if v.hasMoveTarget() {
		nodes = append(nodes, v.move.To)
	}

	v.covered = map[string]int64{}
	for _, name := range nodes {
		v.covered[name] = disks.Covered(name, v.id())
	}
}

// reservation returns the disk space of each copy of a mirrored volume.
func (v *volume) reservation() int64 {
	switch mirror := v.state.Mirror; {
	case v.thin():
		return min(v.thinSpace, storage.MirrorSize(v.pv))
	case mirror == nil:
		return storage.MirrorSize(v.pv)
	case mirror.Unreserved && v.claim == nil:
		return v.allocated
	default:
		return mirror.Size
	}
}

// fitsImage reports whether a node has room for an image of v with the given size, in addition to
// the space that v already has there.
func (n *node) fitsImage(v *volume, size int64) bool {
	room := n.balance()
	switch {
	case v.thin():
		room = n.freeForReplicas()
	case n.name == v.owner():
		room += min(v.promised, n.promised) // a directory that is converted stops growing
	}
	if mirror := v.state.Mirror; mirror != nil && mirror.Unreserved && hasMemberOn(mirror.Record, n.name) {
		room = max(room, n.freeForData())
	}

	missing := size - v.covered[n.name]
	return missing <= 0 || missing <= room
}

// reserveImage deducts an image of v from the node's space.
func (n *node) reserveImage(v *volume, size int64) {
	missing := size - v.covered[n.name]
	if missing <= 0 {
		return
	}

	n.setBalance(n.balance() - missing)
	if v.covered == nil {
		v.covered = map[string]int64{}
	}
	v.covered[n.name] = size
}

func (v *volume) hasCopyOn(node string) bool { return node == v.owner() || v.replicaOn(node) != nil }

// fitsCopies reports whether a node has room for a copy of each volume that has none there.
func (n *node) fitsCopies(volumes ...*volume) bool {
	var images, files int64
	for _, v := range volumes {
		switch {
		case v.hasCopyOn(n.name):
		case v.ownership.Mirrored && v.thin():
			files += max(0, v.reservation()-v.covered[n.name])
		case v.ownership.Mirrored:
			images += max(0, v.reservation()-v.covered[n.name])
		default:
			files += v.size()
		}
	}
	return images <= n.free && images+files <= n.freeForReplicas()
}

// reserveCopy deducts a copy of v from the node's space, unless the node has one.
func (n *node) reserveCopy(v *volume) {
	switch {
	case v.hasCopyOn(n.name):
	case v.ownership.Mirrored:
		n.reserveImage(v, v.reservation())
	default:
		n.setBalance(n.balance() - v.size())
	}
}

// reserveForGroup keeps other groups from taking the room that a group's mirrors need on a node,
// before each member has had its turn.
func (n *node) reserveForGroup(g *group) {
	for _, v := range g.volumes {
		if v.ownership.Mirrored && v.claim != nil && storage.DesiredReplicas(v.claim) > 0 {
			n.reserveCopy(v)
		}
	}
}

// unplacedMirrors returns, by owner, the space that the first mirrors of new volumes other than v
// will need on other nodes.
func (p *pass) unplacedMirrors(v *volume) map[string]int64 {
	if !v.ownership.Mirrored {
		return nil
	}

	bytes := map[string]int64{}
	for _, other := range p.volumes {
		if other != v && other.ownership.Mirrored && other.state.Mirror == nil && !other.replicasChosen {
			bytes[other.owner()] += other.reservation()
		}
	}
	return bytes
}

// awaitRoomForMirror requests another pass if only a lack of room keeps a volume from getting a
// mirror. Nothing else starts a pass when space is freed.
func (p *pass) awaitRoomForMirror(v *volume) {
	for name, n := range p.nodes {
		if v.ownership.Mirrored && n.available() && !v.hasCopyOn(name) {
			p.requeueAfter(placementRetryInterval)
		}
	}
}

// moveRoomRefusal returns why a node has no room for a group's mirrored volumes, or "". The node
// itself checks the room for a directory, before the Pods are stopped.
func (p *pass) moveRoomRefusal(g *group, node string) string {
	var (
		mirrored []*volume
		size     int64
	)
	for _, v := range g.volumes {
		if v.ownership.Mirrored && !v.hasCopyOn(node) {
			mirrored = append(mirrored, v)
			size += v.reservation()
		}
	}

	switch n := p.nodes[node]; {
	case n == nil:
		return ""
	case len(mirrored) > 0 && n.mirrorObstacle != "":
		return n.mirrorObstacle
	case !n.fitsCopies(mirrored...):
		return fmt.Sprintf("node %s has no room for the %s that the mirrored data needs", node, bytesize.Binary(size))
	case len(mirrored) == 0 && p.lacksRoom(g, n):
		return "node " + node + " has no room for further writes to the mirrored data"
	}
	return ""
}

// reserveSpace makes the reservation of a mirrored volume follow its claim: the volume gives it up
// when the claim is deleted, and gets it back or grows if every copy has room. A thin volume has no
// reservation, so it grows at once.
func (p *pass) reserveSpace(v *volume) error {
	mirror := v.state.Mirror
	if !v.ownership.Mirrored || mirror == nil {
		return nil
	}

	if mirror.Thin {
		if v.claim != nil && p.ctrl.confirmed(v) {
			mirror.Set(mirror.Grow(storage.MirrorSize(v.pv)), p.now)
		}
		return nil
	}

	if v.claim == nil {
		mirror.Unreserved = true
		mirror.NoRoom = ""
		return nil
	}

	if mirror.Unreserved {
		p.reserveAgain(v)
	}
	if !mirror.Unreserved && p.ctrl.confirmed(v) {
		p.grow(v)
	}
	return nil
}

// reserveAgain gives an undeleted volume its reservation back, or records why it cannot.
func (p *pass) reserveAgain(v *volume) {
	mirror := v.state.Mirror
	full := p.reserveOnAll(v, mirror.Size)
	if full == "" {
		mirror.Unreserved = false
		mirror.NoRoom = ""
		return
	}

	text := fmt.Sprintf("the data is intact, but node %s has no room to reserve the volume's %s again; "+
		"free up disk space, or move the volume", full, bytesize.Binary(mirror.Size))
	if text != mirror.NoRoom {
		mirror.NoRoom = text
		p.event(v, corev1.EventTypeWarning, "NoRoom", text)
	}
}

// grow raises the size in a volume's record to that of its PersistentVolume. A copy that cannot
// follow would leave the set, so the record grows only if all have room.
func (p *pass) grow(v *volume) {
	mirror := v.state.Mirror
	size := storage.MirrorSize(v.pv)
	if size <= mirror.Size {
		return
	}

	v.growthBlockedBy = p.reserveOnAll(v, size)
	if v.growthBlockedBy == "" {
		mirror.Set(mirror.Grow(size), p.now)
	}
}

// reserveOnAll deducts an image of the given size on every node that has or is getting a copy of v.
// If one has no room, it deducts nothing, returns that node's name, and requests another pass.
func (p *pass) reserveOnAll(v *volume, size int64) (full string) {
	names := append([]string{v.owner()}, replicaNodes(v.replicas)...)
	if v.hasMoveTarget() {
		names = append(names, v.move.To)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !p.inCluster(name) })

	for _, name := range names {
		if !p.nodes[name].fitsImage(v, size) {
			p.requeueAfter(placementRetryInterval)
			return name
		}
	}

	for _, name := range names {
		p.nodes[name].reserveImage(v, size)
	}
	return ""
}

// blocksReservation reports whether a mirror's node keeps an undeleted volume from being used.
func (n *node) blocksReservation(v *volume) bool {
	mirror := v.state.Mirror
	return mirror != nil && mirror.Unreserved && v.claim != nil && !n.fitsImage(v, mirror.Size)
}
