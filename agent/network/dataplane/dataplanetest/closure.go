package dataplanetest

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// ClosedPods returns the addresses of the closed Pods, and of those among them that may start connections.
func (t *Table) ClosedPods() (closed, outgoing []netip.Addr, _ error) {
	closures := t.Config().Closures
	return slices.Collect(maps.Keys(closures.Closed)), closures.Outgoing, nil
}

// Blocks reports whether a closure on this node stops a connection that from starts.
func (t *Table) Blocks(from, to netip.Addr) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rejects(from, to) || t.excludes(to, from)
}

// Dial simulates a TCP connection, and reports whether it passes this node. It counts a rejection.
func (t *Table) Dial(from netip.Addr, to netip.AddrPort) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rejects(from, to.Addr()) {
		t.blocked = append(t.blocked, loadbalancer.Blocked{Pod: from, Protocol: loadbalancer.TCP, To: to, Count: 1})
		return false
	}
	return !t.excludes(to.Addr(), from)
}

func (t *Table) rejects(from, to netip.Addr) bool {
	return t.cfg.Closures.FullyCloses(from) && t.excludes(from, to)
}

func (t *Table) excludes(pod, peer netip.Addr) bool {
	peers, closed := t.cfg.Closures.Closed[pod]
	return closed && !slices.Contains(peers, peer)
}

// Pauses reports whether a closure makes a client's new connections to a frontend wait.
func (t *Table) Pauses(f loadbalancer.Frontend, client netip.Addr) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cfg.Closures.Pauses(f, client)
}

// TakeBlocked returns the rejections of Dial since the last call.
func (t *Table) TakeBlocked() (attempts []loadbalancer.Blocked, complete bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	attempts = t.blocked
	complete = !t.lostBlocked

	t.blocked = nil
	t.lostBlocked = false
	return attempts, complete, nil
}

// LoseBlocked discards the counters, as a repair of the table does.
func (t *Table) LoseBlocked() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blocked = nil
	t.lostBlocked = true
}

// SetFlows replaces the tracked connections.
func (t *Table) SetFlows(flows ...loadbalancer.Flow) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flows = flows
}

// Flows returns those of SetFlows that have one of the addresses at either end.
func (t *Table) Flows(addrs []netip.Addr) ([]loadbalancer.Flow, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.flows), func(f loadbalancer.Flow) bool {
		return !slices.Contains(addrs, f.Client.Addr()) && !slices.Contains(addrs, f.Server.Addr())
	}), nil
}

// SetClosed records the closed clients, and discards the refusals of all others.
func (n *Names) SetClosed(all map[netip.Addr]dns.ClosedClient) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refused = slices.DeleteFunc(n.refused, func(r dns.Refused) bool { return all[r.Client].ID != n.closed[r.Client].ID })
	n.closed = all
}

// Forwards reports whether a client's queries may go to the upstreams.
func (n *Names) Forwards(client netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, closed := n.closed[client]
	return !closed
}

// Lookup simulates a query for an external name, and reports whether it is forwarded. It counts a refusal.
func (n *Names) Lookup(client netip.Addr, name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, closed := n.closed[client]
	if closed {
		n.refused = append(n.refused, dns.Refused{Client: client, Name: name, Count: 1})
	}
	return !closed
}

// TakeRefused returns the refusals of Lookup since the last call.
func (n *Names) TakeRefused() []dns.Refused {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := n.refused
	n.refused = nil
	return out
}
