package scheduling

import (
	"net/netip"
	"slices"
	"strings"
)

// pinToAddresses returns pods with each Pod that binds a port to one node's address pinned to that
// node, if the Pod can run there. Otherwise the Pod may run anywhere, because other Pods can still
// reach it there.
//
// A preference would not be enough. The Pod's predecessor may still hold the port, and the Pod must
// then wait for it.
func (v *View) pinToAddresses(pods []Pod) []Pod {
	var bound []int
	for i := range pods {
		if s := pods[i].Shape; s.Address.IsValid() && s.Pin == "" {
			bound = append(bound, i)
		}
	}
	if len(bound) == 0 {
		return pods
	}
	pods = slices.Clone(pods)
	slices.SortFunc(bound, func(a, b int) int { return strings.Compare(pods[a].Key, pods[b].Key) })
	taken := map[int32][]Port{} // by the Pods pinned so far
	for _, i := range bound {
		s := v.withNewVolumes(pods[i].Shape)
		slot, ok := v.onlyNodeWith(s.Address)
		if !ok || v.staticFilters(&v.nodes[slot], s) != 0 || Overlap(taken[slot], s.Ports) ||
			v.capacityFilters(slot, s) != 0 && !v.releasesPorts(slot, s.Ports) {
			continue
		}
		pinned := *pods[i].Shape
		pinned.Pin = v.nodes[slot].Name
		pods[i].Shape = &pinned
		taken[slot] = append(taken[slot], s.Ports...)
	}
	return pods
}

// onlyNodeWith returns the node that has an address. ok is false if no node or several nodes have
// it, as with the address of a local bridge.
func (v *View) onlyNodeWith(addr netip.Addr) (slot int32, ok bool) {
	found := 0
	for i := range v.nodes {
		if n := &v.nodes[i]; n.known && slices.Contains(n.Addresses, addr) {
			slot = int32(i)
			found++
		}
	}
	return slot, found == 1
}

// releasesPorts reports whether a terminating Pod on a node holds one of the ports.
func (v *View) releasesPorts(slot int32, ports []Port) bool {
	for _, p := range v.pods {
		if p.slot == slot && p.terminating && Overlap(p.ports, ports) {
			return true
		}
	}
	return false
}
