package replica

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// chooseReplicas decides which nodes keep replicas of a volume. A replica is removed only once its
// replacement is complete, even if the replica's node is down.
func (p *pass) chooseReplicas(v *volume) error {
	if v.placed || v.state.Mirror != nil && !p.confirmed(v) {
		return nil
	}
	v.placed = true
	before := len(v.Copies)
	v.Copies = slices.DeleteFunc(v.Copies, func(c storage.VolumeReplica) bool {
		return p.nodes[c.Node] == nil || c.Node == v.owner()
	})
	if v.Claim == nil { // deleted data does not change, so its existing replicas are enough
		if before > 0 && len(v.Copies) == 0 { // the nodes with the replicas were removed
			p.replaceDeletedReplica(v)
		}
		return nil
	}
	if v.Move != nil && v.Move.To != v.owner() && p.nodes[v.Move.To] != nil && storage.ReplicaOn(v.Copies, v.Move.To) == nil {
		defer func() { v.addReplica(v.Move.To) }()
	}
	if storage.DesiredReplicas(v.Claim) == 0 {
		p.dropReplicas(v, 0, nil)
		return nil
	}
	lead, want := v.group.lead()
	if lead == v {
		if !v.own.Mirrored || len(p.nodes) >= storage.MinMirrorNodes {
			p.addReplicas(v, want)
		}
		p.dropReplicas(v, want, nil)
		return nil
	}
	// A group can only fail over to a node that has replicas of all its members.
	if err := p.chooseReplicas(lead); err != nil {
		return err
	}
	for _, c := range lead.Copies {
		if p.canSend(v) && p.healthy(lead, c) && (!v.own.Mirrored || len(p.nodes) >= storage.MinMirrorNodes) {
			p.placeReplica(v, p.nodes[c.Node])
		}
	}
	p.dropReplicas(v, want, lead)
	return nil
}

// lead returns the member of the group whose replica nodes the other members also use, and how many
// replicas the group needs. It picks the member with the most replicated data, because that
// member's replicas are the most expensive to relocate.
func (g *group) lead() (lead *volume, want int) {
	for _, v := range g.volumes {
		if n := storage.DesiredReplicas(v.Claim); n > 0 {
			want = max(want, n)
			if lead == nil || cmp.Or(boolToInt(v.replicated())-boolToInt(lead.replicated()), cmp.Compare(v.size(), lead.size())) > 0 {
				lead = v
			}
		}
	}
	return lead, want
}

// syncInterval returns the shortest interval among the group's replicated claims, or 0 if that is the
// default.
func (g *group) syncInterval() (shortest time.Duration) {
	usesDefault := false
	for _, v := range g.volumes {
		if v.Claim == nil || v.own.Mirrored || storage.DesiredReplicas(v.Claim) == 0 {
			continue
		}
		switch interval := storage.SyncInterval(v.Claim); {
		case interval == 0:
			usesDefault = true
		case shortest == 0 || interval < shortest:
			shortest = interval
		}
	}
	if usesDefault && shortest > storage.DefaultSyncInterval {
		return 0
	}
	return shortest
}

// size returns the bytes in the largest replica of a volume.
func (v *volume) size() (size int64) {
	if v.own.Mirrored {
		return storage.MirrorSize(v.PersistentVolume)
	}
	for _, c := range v.Copies {
		size = max(size, c.Bytes)
	}
	return size
}

func (p *pass) canSend(v *volume) bool {
	owner := p.nodes[v.owner()]
	return owner != nil && owner.ready && !v.state.Missing()
}

// addReplicas adds replicas until there are enough. A replica on a node where the Pods are not
// allowed to run counts only if there is no better node.
func (p *pass) addReplicas(v *volume, want int) {
	healthy := 0
	usable := 0
	for _, c := range v.Copies {
		if p.healthy(v, c) {
			healthy++
			usable += boolToInt(p.usable(v, c.Node))
		}
	}
	for ; usable < want && p.canSend(v); healthy++ {
		n := p.best(v)
		if n == nil || !p.usable(v, n.name) && healthy >= want {
			return
		}
		usable += boolToInt(p.usable(v, n.name))
		p.placeReplica(v, n)
	}
}

func (p *pass) usable(v *volume, node string) bool { return p.suitability(v.group, node) != excluded }

func (p *pass) placeReplica(v *volume, n *node) {
	if v.addReplica(n.name) {
		n.replicas++
		kind := "replica"
		if v.own.Mirrored {
			kind = "mirror"
		}
		p.event(v, corev1.EventTypeNormal, "CopyPlaced", "node "+n.name+" will keep a "+kind+"; the volume is on "+v.owner())
	}
}

// addReplica adds a node to the volume's list of replicas, and reports whether the node was not
// listed yet.
func (v *volume) addReplica(node string) bool {
	if storage.ReplicaOn(v.Copies, node) != nil {
		return false
	}
	v.Copies = append(v.Copies, storage.VolumeReplica{Node: node})
	return true
}

// replaceDeletedReplica places a new replica of a deleted claim's data, if a node is available.
func (p *pass) replaceDeletedReplica(v *volume) {
	if n := p.best(v); n != nil {
		n.replicas++
		v.Copies = []storage.VolumeReplica{{Node: n.name}}
	}
}

// healthy reports whether a replica can be expected to stay up to date.
func (p *pass) healthy(v *volume, c storage.VolumeReplica) bool {
	n := p.nodes[c.Node]
	if v.own.Mirrored {
		return n.lost < replaceMirrorAfter && (c.Problem == "" || p.now.Sub(c.Since) < replaceMirrorAfter)
	}
	if n.lost >= replaceReplicaAfter {
		return false
	}
	if n.lost == 0 && (n.full || c.Full) {
		return false // waiting does not help, and the node needs the space
	}
	return n.lost > 0 || !n.unschedulable || c.Problem == "" || p.now.Sub(c.Since) < replaceReplicaAfter
}

// best returns the node that should get a new replica of a volume, or nil. In order of importance,
// it prefers a node that can run the Pods, that has replicas of related volumes, that is in another
// zone, that has few other Pods of the same workload, and that has the most free disk space per
// replica.
func (p *pass) best(v *volume) *node {
	zones := map[string]bool{}
	for _, name := range append([]string{v.owner()}, replicaNodes(v.Copies)...) {
		if n := p.nodes[name]; n != nil && n.zone != "" {
			zones[n.zone] = true
		}
	}
	var size int64
	for _, member := range v.group.volumes {
		size += member.size()
	}
	related := map[string]bool{}
	g := p.moveGroup(v)
	siblings := p.siblings(g)
	for _, other := range g.volumes {
		for _, name := range replicaNodes(other.Copies) {
			related[name] = other != v || related[name]
		}
	}
	var best *node
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		n := p.nodes[name]
		if !n.ready || n.unschedulable || name == v.owner() || storage.ReplicaOn(v.Copies, name) != nil || n.free < size {
			continue
		}
		if best == nil || cmp.Or(
			cmp.Compare(p.suitability(v.group, n.name), p.suitability(v.group, best.name)),
			boolToInt(related[n.name])-boolToInt(related[best.name]),
			boolToInt(zones[best.zone])-boolToInt(zones[n.zone]),
			cmp.Compare(siblings[best.name], siblings[n.name]),
			// Assume similar sizes: twice as many replicas need twice the space.
			cmp.Compare(n.free/int64(1+n.replicas), best.free/int64(1+best.replicas)),
			cmp.Compare(best.replicas, n.replicas),
		) > 0 {
			best = n
		}
	}
	return best
}

func replicaNodes(copies []storage.VolumeReplica) []string {
	out := make([]string, len(copies))
	for i, c := range copies {
		out[i] = c.Node
	}
	return out
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// dropReplicas removes surplus replicas once the preferred ones are complete. If lead is not nil,
// nodes that also have a replica of lead are preferred.
func (p *pass) dropReplicas(v *volume, want int, lead *volume) {
	if len(v.Copies) <= want {
		return
	}
	shared := func(c storage.VolumeReplica) int {
		return boolToInt(lead != nil && storage.ReplicaOn(lead.Copies, c.Node) != nil)
	}
	ranked := slices.Clone(v.Copies)
	slices.SortStableFunc(ranked, func(a, b storage.VolumeReplica) int {
		return cmp.Or(shared(b)-shared(a), boolToInt(p.healthy(v, b))-boolToInt(p.healthy(v, a)), boolToInt(p.usable(v, b.Node))-boolToInt(p.usable(v, a.Node)),
			boolToInt(!b.At.IsZero())-boolToInt(!a.At.IsZero()),
			boolToInt(p.inOtherZone(v, b))-boolToInt(p.inOtherZone(v, a)), b.At.Truncate(time.Hour).Compare(a.At.Truncate(time.Hour)))
	})
	keep := map[string]bool{}
	if v.Move != nil {
		keep[v.Move.To] = true
	}
	complete := 0
	for i, c := range ranked {
		if i < want || complete < want || shared(c) == 1 {
			keep[c.Node] = true
		}
		if p.healthy(v, c) && !c.At.IsZero() {
			complete++
		}
	}
	v.Copies = slices.DeleteFunc(v.Copies, func(c storage.VolumeReplica) bool { return !keep[c.Node] })
}

// inOtherZone reports whether a replica is in a different zone from the volume.
func (p *pass) inOtherZone(v *volume, c storage.VolumeReplica) bool {
	owner := p.nodes[v.owner()]
	return owner == nil || owner.zone == "" || owner.zone != p.nodes[c.Node].zone
}
