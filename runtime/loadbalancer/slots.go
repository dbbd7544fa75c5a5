package loadbalancer

import (
	"encoding/binary"
	"hash/fnv"
	"net/netip"
	"slices"
)

// stickySlots is the number of slots of a Service with affinity. A client always hashes to the same
// slot.
const stickySlots = 256

// assignSlots assigns an endpoint to each slot, changing as few slots as possible.
func assignSlots(s Service, before []netip.AddrPort) []netip.AddrPort {
	want := slices.Clone(s.Endpoints)
	slices.SortFunc(want, netip.AddrPort.Compare)
	want = slices.Compact(want)
	if s.Affinity && len(want) > 0 {
		return sticky(want)
	}
	out := make([]netip.AddrPort, 0, len(want))
	unassigned := make(map[netip.AddrPort]bool, len(want))
	for _, e := range want {
		unassigned[e] = true
	}
	for _, e := range before[:min(len(before), len(want))] {
		if unassigned[e] {
			delete(unassigned, e)
			out = append(out, e)
		} else {
			out = append(out, netip.AddrPort{}) // filled below
		}
	}
	var rest []netip.AddrPort
	for _, e := range want {
		if unassigned[e] {
			rest = append(rest, e)
		}
	}
	for i := range out {
		if !out[i].IsValid() {
			out[i] = rest[0]
			rest = rest[1:]
		}
	}
	return append(out, rest...)
}

// sticky assigns endpoints to slots by rendezvous hashing (highest random weight; Thaler and
// Ravishankar, 1998). Every node computes the same assignment, and removing an endpoint changes
// only the slots that it occupied.
func sticky(endpoints []netip.AddrPort) []netip.AddrPort {
	out := make([]netip.AddrPort, stickySlots)
	for slot := range out {
		var best uint64
		for _, e := range endpoints {
			h := fnv.New64a()
			b, _ := e.MarshalBinary()
			_, _ = h.Write(binary.BigEndian.AppendUint32(b, uint32(slot)))
			if w := mix(h.Sum64()); w > best || !out[slot].IsValid() {
				best = w
				out[slot] = e
			}
		}
	}
	return out
}

// mix spreads small differences in a hash over all its bits. It is the finalizer of MurmurHash3
// (Austin Appleby, public domain).
func mix(x uint64) uint64 {
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	x ^= x >> 33
	x *= 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}
