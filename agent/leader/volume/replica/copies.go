package replica

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// chooseCopies decides which nodes keep copies of a volume. A copy stays where it is, also while
// its node is away for a while, and until another one is whole in its place.
func (p *pass) chooseCopies(v *volume) error {
	had := len(v.Copies)
	v.Copies = slices.DeleteFunc(v.Copies, func(c storage.VolumeCopy) bool {
		return p.nodes[c.Node] == nil || c.Node == v.owner()
	})
	if v.Claim == nil { // deleted data changes no more: it needs no other copies than it has
		if had > 0 && len(v.Copies) == 0 { // whose nodes were removed
			p.copyAgain(v)
		}
		return nil
	}
	want := storage.CopiesWanted(v.Claim)
	sound := 0
	for _, c := range v.Copies {
		if p.sound(v, c) {
			sound++
		}
	}
	for at := p.nodes[v.owner()]; sound < want && at != nil && at.ready; sound++ {
		n := p.best(v)
		if n == nil {
			break
		}
		n.kept++
		v.Copies = append(v.Copies, storage.VolumeCopy{Node: n.name})
		p.event(v, corev1.EventTypeNormal, "CopyPlaced", "node "+n.name+" is to keep a copy of the data, which is on "+v.owner())
	}
	if v.Move != nil && v.Move.To != v.owner() && p.nodes[v.Move.To] != nil && storage.CopyOn(v.Copies, v.Move.To) == nil {
		v.Copies = append(v.Copies, storage.VolumeCopy{Node: v.Move.To})
	}
	p.dropCopies(v, want)
	return nil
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

// best returns the node that is best to get a copy of a volume, nil if there is none: one that has
// copies of what its Pods use beside it, as they can go on from all of them or from none; of another
// zone than the data and its copies, without other Pods of the same workload, with few copies, and with
// much disk.
func (p *pass) best(v *volume) *node {
	zones := map[string]bool{}
	for _, name := range append([]string{v.owner()}, names(v.Copies)...) {
		if n := p.nodes[name]; n != nil && n.zone != "" {
			zones[n.zone] = true
		}
	}
	var size int64
	for _, c := range v.Copies {
		size = max(size, c.Bytes)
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

// dropCopies gives up the copies beyond those wanted, once these are whole.
func (p *pass) dropCopies(v *volume, want int) {
	if len(v.Copies) <= want {
		return
	}
	kept := slices.Clone(v.Copies)
	slices.SortStableFunc(kept, func(a, b storage.VolumeCopy) int {
		return cmp.Or(yes(p.sound(v, b))-yes(p.sound(v, a)), yes(!b.At.IsZero())-yes(!a.At.IsZero()),
			yes(p.apart(v, b))-yes(p.apart(v, a)), b.At.Truncate(time.Hour).Compare(a.At.Truncate(time.Hour)))
	})
	keep := map[string]bool{}
	if v.Move != nil {
		keep[v.Move.To] = true
	}
	whole := 0
	for i, c := range kept {
		if i < want || whole < want {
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
