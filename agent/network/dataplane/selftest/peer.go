package selftest

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/netprobe"
)

// These are the kinds of path to a peer that overlay.Fabric.Path returns. An empty path means that
// there is no route.
const (
	PathDirect    = "direct"
	PathVXLAN     = "vxlan"
	PathWireGuard = "wireguard"
)

// A Peer is another node with probe namespaces.
type Peer struct {
	Name   string
	Addr   netip.Addr    // the node's address
	Probes [2]netip.Addr // indexed by netprobe.Endpoint
	Path   string
	Mode   core.PodNetworkMode
}

// SelectPeers returns the peers that the node with address self probes, at most four. They are its
// two neighbors in each of two rings, both ordered by address. The first ring contains all nodes,
// and ensures that every node is probed. The second contains the nodes that this node routes to
// directly, and keeps direct routing under test for as long as any pair of nodes uses it.
func SelectPeers(self netip.Addr, all []Peer) []Peer {
	ring := slices.SortedFunc(slices.Values(all), func(a, b Peer) int {
		return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Name, b.Name))
	})
	direct := slices.DeleteFunc(slices.Clone(ring), func(p Peer) bool { return p.Path != PathDirect })
	selected := append(neighbors(self, ring), neighbors(self, direct)...)
	slices.SortFunc(selected, func(a, b Peer) int { return cmp.Compare(a.Name, b.Name) })
	return slices.Compact(selected)
}

func neighbors(self netip.Addr, ring []Peer) []Peer {
	if len(ring) == 0 {
		return nil
	}
	next, _ := slices.BinarySearchFunc(ring, self, func(p Peer, addr netip.Addr) int { return p.Addr.Compare(addr) })
	return []Peer{ring[(next+len(ring)-1)%len(ring)], ring[next%len(ring)]}
}

// A peerState tracks the probes to one peer.
type peerState struct {
	Peer
	small, full check
	// tunnelOnly counts the rounds in which the direct probe was lost but the probe through VXLAN
	// got a reply.
	tunnelOnly     check
	tunnelAnswered bool // a reply arrived in this round

	size int // size of a full-size probe: the Pod MTU, or a lower one reported by a router
	// While full-size probes are lost, the path MTU is at least maxPassed and presumably below
	// minLost.
	maxPassed, minLost int
	searched           []int // sizes sent in this round, ascending
}

func (p *peerState) resize(size int) {
	p.size = size
	p.maxPassed = netprobe.MinSize
	p.minLost = size
	p.searched = nil
	p.full.reset()
}

// mayFallBack reports whether both nodes would switch to VXLAN.
func (t *Tester) mayFallBack(p *peerState) bool {
	return p.Path == PathDirect && t.cfg.Mode == core.PodNetworkAuto && p.Mode != core.PodNetworkDirect
}

func (t *Tester) probePeer(p *peerState) {
	timeout := peerTimeout
	to := p.Probes[netprobe.Primary]
	if !p.small.passedOnce {
		timeout = newPeerTimeout
	}
	t.probe(&p.small, timeout, netprobe.Probe{To: to})
	if p.small.failing() && t.mayFallBack(p) {
		p.tunnelOnly.begin(fallbackTimeout)
		probe := netprobe.Probe{From: netprobe.Secondary, To: p.Probes[netprobe.Secondary]}
		t.transmit(probe, retryCopies, func(netprobe.Reply) { p.tunnelAnswered = true })
	}
	p.full.begin(peerTimeout)
	t.transmit(netprobe.Probe{To: to, Size: p.size}, p.full.copies(), func(r netprobe.Reply) {
		if r.MTU > 0 { // path MTU discovery works, so Pods will also use the lower MTU
			p.resize(r.MTU)
		} else {
			p.full.answered = true
		}
	})
	p.searched = nil
	if p.full.failing() {
		p.searched = searchSizes(p.maxPassed, p.minLost)
		for _, size := range p.searched {
			t.transmit(netprobe.Probe{To: to, Size: size}, 1, func(r netprobe.Reply) {
				if r.MTU == 0 {
					p.maxPassed = max(p.maxPassed, size)
				}
			})
		}
	}
}

// searchSteps is the number of sizes tried per round. Three rounds find any MTU up to 4 KiB.
const searchSteps = 16

// searchSizes returns evenly spaced sizes above maxPassed, up to and including minLost.
func searchSizes(maxPassed, minLost int) []int {
	var sizes []int
	for i := 1; i <= searchSteps; i++ {
		sizes = append(sizes, maxPassed+((minLost-maxPassed)*i+searchSteps-1)/searchSteps)
	}
	return slices.Compact(sizes)
}

// finish ends the round.
func (p *peerState) finish(alive func(string) bool) {
	// A peer that is down is left to the failure detector. However, a failure that was confirmed
	// while the peer was up is kept, so that a false suspicion does not clear the verdict.
	if !p.small.answered && !p.small.confirmed() && !alive(p.Name) {
		p.small.reset()
		p.tunnelOnly.reset()
	}
	// The loss of a full-size probe indicates an MTU problem only if the small probe arrived.
	if !p.small.answered && !p.full.answered {
		p.full.sentAt = time.Time{}
	}
	p.small.answered = p.small.answered || p.full.answered
	if p.small.answered {
		p.tunnelOnly.reset()
	} else if p.tunnelAnswered {
		p.tunnelOnly.finish()
	} else if p.tunnelOnly.failing() {
		p.tunnelOnly.failures--
	}
	p.tunnelAnswered = false
	p.small.finish()
	p.full.finish()
	if p.small.confirmed() {
		p.full.reset()
	}

	p.minLost = p.size // restart the search if all sizes passed, since the earlier loss was random
	if !p.full.failing() {
		p.maxPassed = netprobe.MinSize
	} else if i := slices.IndexFunc(p.searched, func(size int) bool { return size > p.maxPassed }); i >= 0 {
		p.minLost = p.searched[i]
	}
}
