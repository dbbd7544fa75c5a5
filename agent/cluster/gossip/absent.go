package gossip

import (
	"context"
	"math/rand/v2"
	"sync"
)

// maxAbsentProbes is the maximum number of absent nodes that one call of probeAbsent probes. A
// small limit is enough: if many nodes stay absent for long, a leader has already marked them as
// down.
const maxAbsentProbes = 16

// probeAbsent probes the hosts of absent nodes: nodes that memberlist declared dead, or that have
// not been seen since this agent started. If a host responds, its Pods are still running, even if
// its agent is not. Every node must probe for itself, because absent nodes have no observers, and
// without a quorum there is no leader to mark them as down. If an agent responds, probeAbsent
// exchanges membership with it.
func (g *Gossip) probeAbsent(ctx context.Context) {
	if g.cfg.Simulated != nil {
		return
	}
	absent := g.absentPeers()
	rand.Shuffle(len(absent), func(i, j int) { absent[i], absent[j] = absent[j], absent[i] })
	var wg sync.WaitGroup
	responded := make(chan Peer, maxAbsentProbes)
	for _, p := range absent[:min(maxAbsentProbes, len(absent))] {
		wg.Go(func() {
			switch g.Probe(ctx, p.Name, p.Addr).Outcome {
			case Silent:
				g.setHostReachable(p.Name, false)
			case Alive:
				responded <- p
				g.setHostReachable(p.Name, true)
			case AgentGone:
				g.setHostReachable(p.Name, true)
			case Unknown:
			}
		})
	}
	wg.Wait()
	close(responded)
	// memberlist stops gossiping to a dead member, which then cannot refute its death.
	for p := range responded {
		if m, ok := g.Member(p.Name); (!ok || m.State == StateDead) && (g.exchange(p.Addr) != nil || g.Overloaded() || ctx.Err() != nil) {
			return // the next call continues
		}
	}
}

// absentPeers returns the cluster's nodes that are not live members, with their last known
// addresses. It also forgets nodes that have left the cluster.
func (g *Gossip) absentPeers() []Peer {
	var peers []Peer
	if g.cfg.Peers != nil {
		peers = g.cfg.Peers()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	var out []Peer
	known := map[string]bool{}
	for _, p := range peers {
		known[p.Name] = true
		if g.members[p.Name] == nil && p.Addr.IsValid() && p.Name != g.cfg.Name {
			out = append(out, p)
		}
	}
	for name := range g.unseen {
		if !known[name] {
			delete(g.unseen, name)
		}
	}
	for name, m := range g.members {
		if !m.dead.IsZero() {
			out = append(out, Peer{Name: name, Addr: m.Addr})
		}
	}
	return out
}

// setHostReachable records whether the host of an absent node responded.
func (g *Gossip) setHostReachable(name string, reachable bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := g.members[name]
	switch {
	case m == nil && g.unseen[name] == reachable:
		delete(g.unseen, name)
		if !reachable {
			g.unseen[name] = true
		}
		g.notify()
	case m != nil && !m.dead.IsZero() && m.silent == reachable:
		m.silent = !reachable
		g.notify()
	}
}
