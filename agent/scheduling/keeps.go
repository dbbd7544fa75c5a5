package scheduling

import "slices"

// Keeps reports whether running Pods of a shape may stay on a node. Unlike [View.Belongs], it
// ignores taints that do not evict the Pods.
func (v *View) Keeps(node string, s *Shape) bool {
	i, ok := v.byName[node]
	if !ok || !v.nodes[i].known || !v.staticFilters(&v.nodes[i], s).only(Absent, NotReady, Cordoned, Unfit, Leaving, Flapping, Unclaimed, Elsewhere, Users, MemoryLimit, Tainted) {
		return false
	}
	return !slices.ContainsFunc(v.nodes[i].Taints, func(t Taint) bool { return s.TolerationSeconds(t) == 0 })
}

// Accepts reports whether a node accepts Pods of a shape now, provided that it has room.
func (v *View) Accepts(node string, s *Shape) bool {
	i, ok := v.byName[node]
	return ok && v.nodes[i].known && v.staticFilters(&v.nodes[i], s).only()
}

// staysWithNode reports whether the shape is that of a DaemonSet's Pod, which is pinned to its node
// in any condition. A drain would evict any other Pod again as soon as it was placed.
func (s *Shape) staysWithNode() bool {
	return s.Pin != "" && s.tolerates("node.kubernetes.io/unreachable")
}
