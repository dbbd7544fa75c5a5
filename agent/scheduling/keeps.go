package scheduling

import "slices"

// Keeps tells whether Pods of a shape that run on a node may stay there, though it is none for them:
// it has got a taint that ends no Pod.
func (v *View) Keeps(node string, s *Shape) bool {
	i, there := v.byName[node]
	if !there || !v.nodes[i].known || !v.suits(&v.nodes[i], s).only(Absent, NotReady, Cordoned, Unfit, Leaving, Flapping, Unclaimed, Elsewhere, Users, MemoryLimit, Tainted) {
		return false
	}
	return !slices.ContainsFunc(v.nodes[i].Taints, func(t Taint) bool { return s.Endures(t) == 0 })
}

// Opens tells whether a node takes Pods of a shape now, if it has room.
func (v *View) Opens(node string, s *Shape) bool {
	i, there := v.byName[node]
	return there && v.nodes[i].known && v.suits(&v.nodes[i], s).only()
}
