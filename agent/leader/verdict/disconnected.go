package verdict

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// yieldAfter is how long a leader that most nodes are not connected to waits before it offers
// leadership to another node. It is also the interval between offers.
const yieldAfter = 10 * time.Second

// handleDisconnected handles a node whose agent answers probes but has no stream to this leader.
// This happens when a link is down or the agent is stopping. Only the leader can assign work, even
// if helpers reach the node, so the node gets the same grace period as one whose agent has exited.
func (m *Machine) handleDisconnected(now time.Time, n *node, ev Probed) {
	m.clear(now, n)
	m.backOff(now, n)
	n.reports = nil
	n.silentSince = time.Time{}
	n.rounds = 0
	if n.disconnectedAt.IsZero() || now.Before(n.disconnectedAt.Add(m.rules.Apart)) {
		return // the node may be about to connect
	}
	if m.isolated() {
		m.yield(now, ev)
		return
	}
	if n.state != Gone {
		n.state = Gone
		n.until = n.disconnectedAt.Add(m.rules.Grace)
		m.emit(GoneUntil{Node: n.name, Until: n.until, Apart: true})
		m.trackUncommitted(now, n)
	}
	if now.Before(n.until) {
		n.next = minTime(n.next, n.until)
		return
	}
	if ev.Confirmed {
		m.declare(now, n, fmt.Sprintf("the agent is running but did not connect to %s for %v", m.self, m.rules.Grace), nil)
	}
}

// isolated reports whether fewer than half of the nodes are connected to this leader. The count
// includes the leader and excludes lost nodes. If so, the fault more likely lies with the leader
// than with the other nodes.
func (m *Machine) isolated() bool {
	connected := 0
	for _, n := range m.nodes {
		if n.state != Lost && (n.name == m.self || n.stream == streamOpen) {
			connected++
		}
	}
	return 2*connected < m.size()
}

// yield offers leadership to the helpers that reached a node that this leader cannot.
func (m *Machine) yield(now time.Time, ev Probed) {
	if now.Before(m.yieldAt) || !ev.Confirmed {
		return
	}
	var to []string
	for _, name := range slices.Sorted(maps.Keys(ev.Helpers)) {
		if ev.Helpers[name] == Alive {
			to = append(to, name)
		}
	}
	if len(to) > 0 {
		m.yieldAt = now.Add(yieldAfter)
		m.emit(Yield{To: to})
	}
}

// handleUDPBlocked records that a node's agent answers RPCs but not UDP datagrams. The node's
// observers will keep reporting it, so their reports are ignored while the node's stream is open.
func (m *Machine) handleUDPBlocked(now time.Time, n *node) {
	reports := n.reports
	wasBlocked := n.udpBlocked
	m.refute(now, n)
	n.reports = reports
	n.udpBlocked = len(reports) > 0
	if n.udpBlocked && !wasBlocked {
		m.emit(Unheard{Node: n.name})
	}
}
