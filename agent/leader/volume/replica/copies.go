package replica

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// chooseCopies decides which nodes keep replicas of a volume. A replica stays where it is, also
// while its node is down for a while, until its replacement is complete.
func (p *pass) chooseCopies(v *volume) error {
	if v.placed {
		return nil
	}
	v.placed = true
	had := len(v.Copies)
	v.Copies = slices.DeleteFunc(v.Copies, func(c storage.VolumeCopy) bool {
		return p.nodes[c.Node] == nil || c.Node == v.owner()
	})
	if v.Claim == nil { // deleted data does not change, so its existing replicas are enough
		if had > 0 && len(v.Copies) == 0 { // their nodes were removed
			p.copyAgain(v)
		}
		return nil
	}
	if v.Move != nil && v.Move.To != v.owner() && p.nodes[v.Move.To] != nil && storage.CopyOn(v.Copies, v.Move.To) == nil {
		defer func() { v.addCopy(v.Move.To) }()
	}
	if storage.CopiesWanted(v.Claim) == 0 {
		p.dropCopies(v, 0, nil)
		return nil
	}
	lead, want := v.group.lead()
	if lead == v {
		p.addCopies(v, want)
		p.dropCopies(v, want, nil)
		return nil
	}
	// A group can only fail over to a node that has replicas of all its members.
	if err := p.chooseCopies(lead); err != nil {
		return err
	}
	for _, c := range lead.Copies {
		if p.canSend(v) && p.sound(lead, c) {
			p.placeCopy(v, p.nodes[c.Node])
		}
	}
	p.dropCopies(v, want, lead)
	return nil
}

// lead returns the member whose replica nodes the others adopt, and how many replicas the group
// needs. It is the member with the most replicated data, which is the most expensive to relocate.
func (g *group) lead() (lead *volume, want int) {
	for _, v := range g.volumes {
		if n := storage.CopiesWanted(v.Claim); n > 0 {
			want = max(want, n)
			if lead == nil || cmp.Or(yes(v.copied())-yes(lead.copied()), cmp.Compare(v.size(), lead.size())) > 0 {
				lead = v
			}
		}
	}
	return lead, want
}

// size returns the bytes in the largest replica of a volume.
func (v *volume) size() (size int64) {
	for _, c := range v.Copies {
		size = max(size, c.Bytes)
	}
	return size
}

func (p *pass) canSend(v *volume) bool {
	owner := p.nodes[v.owner()]
	return owner != nil && owner.ready && !v.state.Missing()
}

// addCopies adds replicas until there are enough. Replicas on nodes where the Pods may not run
// count only if there is no better node.
func (p *pass) addCopies(v *volume, want int) {
	sound, usable := 0, 0
	for _, c := range v.Copies {
		if p.sound(v, c) {
			sound++
			usable += yes(p.usable(v, c.Node))
		}
	}
	for ; usable < want && p.canSend(v); sound++ {
		n := p.best(v)
		if n == nil || !p.usable(v, n.name) && sound >= want {
			return
		}
		usable += yes(p.usable(v, n.name))
		p.placeCopy(v, n)
	}
}

func (p *pass) usable(v *volume, node string) bool { return p.suitability(v.group, node) != excluded }

func (p *pass) placeCopy(v *volume, n *node) {
	if v.addCopy(n.name) {
		n.kept++
		p.event(v, corev1.EventTypeNormal, "CopyPlaced", "node "+n.name+" is to keep a copy of the data, which is on "+v.owner())
	}
}

// addCopy lists a node among those with a replica, and reports whether it was not listed yet.
func (v *volume) addCopy(node string) bool {
	if storage.CopyOn(v.Copies, node) != nil {
		return false
	}
	v.Copies = append(v.Copies, storage.VolumeCopy{Node: node})
	return true
}

// copyAgain has deleted data copied to another node, if there is one.
func (p *pass) copyAgain(v *volume) {
	if n := p.best(v); n != nil {
		n.kept++
		v.Copies = []storage.VolumeCopy{{Node: n.name}}
	}
}

// sound tells whether a copy can be expected to be kept up to date.
func (p *pass) sound(v *volume, c storage.VolumeCopy) bool {
	n := p.nodes[c.Node]
	if n.lost >= longLost {
		return false
	}
	if n.lost == 0 && n.taken && c.Problem != "" && p.now.Sub(c.Since) >= longLost {
		return false // its disk is full
	}
	return true
}

// best returns the node that should get a new replica of a volume, or nil. In order, it prefers a
// node where the Pods can run, with replicas of related volumes, in another zone, without other
// Pods of the same workload, and with much free disk per replica.
func (p *pass) best(v *volume) *node {
	zones := map[string]bool{}
	for _, name := range append([]string{v.owner()}, names(v.Copies)...) {
		if n := p.nodes[name]; n != nil && n.zone != "" {
			zones[n.zone] = true
		}
	}
	var size int64
	for _, member := range v.group.volumes {
		size += member.size()
	}
	beside, g := map[string]bool{}, p.together(v)
	siblings := p.siblings(g)
	for _, other := range g.volumes {
		for _, name := range names(other.Copies) {
			beside[name] = other != v || beside[name]
		}
	}
	var best *node
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		n := p.nodes[name]
		if !n.ready || n.taken || name == v.owner() || storage.CopyOn(v.Copies, name) != nil || n.free < size {
			continue
		}
		if best == nil || cmp.Or(
			cmp.Compare(p.suitability(v.group, n.name), p.suitability(v.group, best.name)),
			yes(beside[n.name])-yes(beside[best.name]),
			yes(zones[best.zone])-yes(zones[n.zone]),
			cmp.Compare(siblings[best.name], siblings[n.name]),
			// Sizes are about alike: with twice as many copies a node needs twice the room.
			cmp.Compare(n.free/int64(1+n.kept), best.free/int64(1+best.kept)),
			cmp.Compare(best.kept, n.kept),
		) > 0 {
			best = n
		}
	}
	return best
}

func names(copies []storage.VolumeCopy) []string {
	out := make([]string, len(copies))
	for i, c := range copies {
		out[i] = c.Node
	}
	return out
}

func yes(is bool) int {
	if is {
		return 1
	}
	return 0
}

// dropCopies removes surplus replicas once the preferred ones are complete. If lead is not nil,
// the nodes with its replicas are preferred.
func (p *pass) dropCopies(v *volume, want int, lead *volume) {
	if len(v.Copies) <= want {
		return
	}
	shared := func(c storage.VolumeCopy) int { return yes(lead != nil && storage.CopyOn(lead.Copies, c.Node) != nil) }
	kept := slices.Clone(v.Copies)
	slices.SortStableFunc(kept, func(a, b storage.VolumeCopy) int {
		return cmp.Or(shared(b)-shared(a), yes(p.sound(v, b))-yes(p.sound(v, a)), yes(p.usable(v, b.Node))-yes(p.usable(v, a.Node)),
			yes(!b.At.IsZero())-yes(!a.At.IsZero()),
			yes(p.apart(v, b))-yes(p.apart(v, a)), b.At.Truncate(time.Hour).Compare(a.At.Truncate(time.Hour)))
	})
	keep := map[string]bool{}
	if v.Move != nil {
		keep[v.Move.To] = true
	}
	whole := 0
	for i, c := range kept {
		if i < want || whole < want || shared(c) == 1 {
			keep[c.Node] = true
		}
		if p.sound(v, c) && !c.At.IsZero() {
			whole++
		}
	}
	v.Copies = slices.DeleteFunc(v.Copies, func(c storage.VolumeCopy) bool { return !keep[c.Node] })
}

// apart tells whether a copy is in another zone than the data.
func (p *pass) apart(v *volume, c storage.VolumeCopy) bool {
	at := p.nodes[v.owner()]
	return at == nil || at.zone == "" || at.zone != p.nodes[c.Node].zone
}
