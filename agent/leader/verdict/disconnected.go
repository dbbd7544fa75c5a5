package verdict

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// yieldAfter is how long a leader waits before it offers leadership to another node because most
// nodes are not connected to it. It is also the interval between offers.
const yieldAfter = 10 * time.Second

// handleDisconnected handles a verification that reached the agent of a node that has no stream to
// this leader, because a link is down or the agent is stopping. The helpers that reach it cannot
// assign it work, so it gets the same grace period as an agent that has exited.
func (m *Machine) handleDisconnected(now time.Time, n *node, ev Probed) {
	m.clear(now, n)
	m.backOff(now, n)
	n.reports, n.silentSince, n.rounds = nil, time.Time{}, 0
	if n.disconnectedAt.IsZero() || now.Before(n.disconnectedAt.Add(m.rules.Apart)) {
		return // it may be about to connect
	}
	if m.isolated() {
		m.yield(now, ev)
		return
	}
	if n.state != Gone {
		n.state, n.until = Gone, n.disconnectedAt.Add(m.rules.Grace)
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

// isolated reports whether fewer than half of the nodes that are not lost, counting this one, are
// connected to this leader. The leader is then the more likely cause.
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

// handleUDPBlocked records that a node's agent answers RPCs but not datagrams. Its observers keep
// reporting it, and their reports are ignored while its stream is open.
func (m *Machine) handleUDPBlocked(now time.Time, n *node) {
	reports, wasBlocked := n.reports, n.udpBlocked
	m.refute(now, n)
	n.reports, n.udpBlocked = reports, len(reports) > 0
	if n.udpBlocked && !wasBlocked {
		m.emit(Unheard{Node: n.name})
	}
}
