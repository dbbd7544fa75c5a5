package verdict

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// decide evaluates every active node in name order, and computes the next deadline.
func (m *Machine) decide(now time.Time) {
	m.wake = time.Time{}
	if !m.leading {
		return
	}
	m.checkConnected(now)
	busy := false
	for _, name := range slices.Sorted(maps.Keys(m.active)) {
		n := m.active[name]
		if next := m.evaluate(now, n); next.IsZero() {
			delete(m.active, name)
		} else {
			m.wakeBy(next)
		}
		busy = busy || n.state == OK && !n.since.IsZero()
	}
	if m.breaker.resetIfIdle(!busy, now) {
		m.emit(SlowOver{})
	}
}

func (m *Machine) wakeBy(t time.Time) {
	if m.wake.IsZero() || t.Before(m.wake) {
		m.wake = t
	}
}

// checkConnected activates, once per term, the nodes that never opened a stream to this leader.
func (m *Machine) checkConnected(now time.Time) {
	switch {
	case m.connectAt.IsZero():
	case now.Before(m.connectAt):
		m.wakeBy(m.connectAt)
	default:
		m.connectAt = time.Time{}
		for _, n := range m.nodes {
			if n.stream == streamNever && n.state != Lost && n.name != m.self {
				n.disconnectedAt = now
				m.activate(n)
			}
		}
	}
}

// evaluate decides on one node. It returns when to evaluate the node again, or zero to wait for an
// event.
func (m *Machine) evaluate(now time.Time, n *node) time.Time {
	next := m.updateTrust(now, n)
	if n.name == m.self || m.size() < 2 && n.state != Lost { // a lone node declares no other node lost, but accepts returning nodes
		return next
	}
	retryBy := func(t time.Time) {
		if next.IsZero() || t.Before(next) {
			next = t
		}
	}
	if !n.uncommittedSince.IsZero() { // the verdict is not committed yet
		if at := n.uncommittedSince.Add(repeatAfter); now.Before(at) {
			retryBy(at)
		} else {
			m.repeatVerdict(n)
			n.uncommittedSince = now
			retryBy(now.Add(repeatAfter))
		}
	}
	// A verification may start before verdicts are allowed, timed to finish just as they become
	// allowed.
	early := m.settledAt(now, n).Add(-time.Duration(m.rules.Rounds) * m.rules.Verify)
	if now.Before(early) {
		retryBy(early)
		return next
	}
	if !m.needsVerification(now, n) {
		for _, until := range n.reports {
			retryBy(until)
		}
		return next
	}
	if n.probe != 0 && now.Before(n.probeStart.Add(resultTimeout)) {
		retryBy(n.probeStart.Add(resultTimeout))
		return next
	}
	if now.Before(n.next) {
		retryBy(n.next)
		return next
	}
	m.verify(now, n)
	retryBy(n.probeStart.Add(resultTimeout))
	return next
}

// settledAt returns the time from which a new leader may declare n lost. It need not wait if n is
// the only node that has not connected, and its host does not answer its observers. That is the
// state after the previous leader has lost power.
func (m *Machine) settledAt(now time.Time, n *node) time.Time {
	if !now.Before(m.judgeAt) || n.stream != streamNever || len(n.hostSilentAt) < m.requiredReports(n) {
		return m.judgeAt
	}

	for _, other := range m.nodes {
		isExpected := other != n && other.name != m.self && other.state != Lost
		if isExpected && other.stream != streamOpen {
			return m.judgeAt
		}
	}
	return now
}

// repeatVerdict re-emits a verdict that has not been committed.
func (m *Machine) repeatVerdict(n *node) {
	switch n.state {
	case OK:
		m.emit(Return{Node: n.name})
	case Gone:
		m.emit(GoneUntil{Node: n.name, Until: n.until})
	case Lost:
		m.emit(Declare{Node: n.name, Evidence: Evidence{Why: "already declared lost"}})
	}
}

// needsVerification reports whether a node must be verified. It emits an action when a suspicion
// begins or ends.
func (m *Machine) needsVerification(now time.Time, n *node) bool {
	if n.state == Lost {
		return !n.since.IsZero() // set once the node's stream is open again
	}
	by := m.reporters(now, n)
	n.udpBlocked = n.udpBlocked && len(n.reports) > 0
	missed := !n.udpBlocked && len(by) >= m.requiredReports(n)
	if !missed {
		m.clear(now, n)
	}
	if !missed && n.disconnectedAt.IsZero() && n.state != Gone {
		n.since = time.Time{}
		n.silentSince = time.Time{}
		n.rounds = 0
		return false
	}
	if n.since.IsZero() {
		n.since = now
		m.recordSuspicion(now, n)
	}
	if missed && !n.suspected && n.state == OK {
		n.suspected = true
		m.emit(Suspect{Node: n.name})
	}
	return true
}

func (m *Machine) verify(now time.Time, n *node) {
	m.lastID++
	n.attempt++
	n.probe = m.lastID
	n.probeStart = now
	m.emit(Verify{ID: n.probe, Node: n.name, Helpers: m.helpers(now, n)})
}

// probed handles the result of a verification.
func (m *Machine) probed(now time.Time, ev Probed) {
	var n *node
	for _, c := range m.active {
		if c.probe == ev.ID && ev.ID != 0 {
			n = c
		}
	}
	if n == nil {
		return // canceled or superseded
	}
	n.probe = 0
	found := map[Outcome]int{ev.Self: 1}
	var silent []string
	for _, name := range slices.Sorted(maps.Keys(ev.Helpers)) {
		outcome := ev.Helpers[name]
		found[outcome]++
		if h := m.nodes[name]; h != nil {
			h.failed = (time.Time{})
			if outcome == Unknown {
				h.failed = now
			}
		}
		if outcome == Silent {
			silent = append(silent, name)
		}
	}
	switch {
	case found[Alive] > 0 && n.stream != streamOpen && n.state != Lost:
		n.epoch = max(n.epoch, ev.Epoch)
		m.handleDisconnected(now, n, ev)
	case found[Alive] > 0:
		n.epoch = max(n.epoch, ev.Epoch)
		m.refute(now, n)
	case ev.Called && n.stream == streamOpen:
		m.handleUDPBlocked(now, n)
	case n.state == Lost:
		n.next = now.Add(maxBackoff) // still lost; keep probing while its stream is open
	case found[AgentGone] > 0:
		m.handleAgentGone(now, n, ev.Confirmed)
	default:
		m.handleSilence(now, n, ev, silent)
	}
}

// refute ends a suspicion. If a node is reported repeatedly but keeps answering, refute increases
// the delay between its verifications.
func (m *Machine) refute(now time.Time, n *node) {
	m.backOff(now, n)
	m.answered(now, n)
}

func (m *Machine) backOff(now time.Time, n *node) {
	if now.Sub(n.refuted) > 10*time.Second {
		n.backoff = 0
	}
	n.backoff = min(max(2*n.backoff, retryInterval), maxBackoff)
	n.refuted = now
	n.next = now.Add(n.backoff)
}

func (m *Machine) handleAgentGone(now time.Time, n *node, confirmed bool) {
	n.silentSince = time.Time{}
	n.rounds = 0
	n.next = now.Add(goneInterval)
	if n.state != Gone {
		n.state = Gone
		n.until = now.Add(m.rules.Grace)
		n.suspected = false
		m.emit(GoneUntil{Node: n.name, Until: n.until})
		m.trackUncommitted(now, n)
		return
	}
	if now.Before(n.until) {
		n.next = minTime(n.next, n.until)
		return
	}
	if confirmed {
		m.declare(now, n, fmt.Sprintf("the agent was down for %v", m.rules.Grace), nil)
	}
}

// handleSilence handles a verification in which no probe was answered.
func (m *Machine) handleSilence(now time.Time, n *node, ev Probed, silent []string) {
	n.next = now.Add(retryInterval)
	if !ev.Confirmed {
		return
	}
	if m.size() == 2 {
		m.handleTwoNodes(now, n, ev)
		return
	}
	// If no helper answered, this leader is probably the isolated node. If the leader could not
	// send its own probe, a single helper's result is not enough.
	if len(silent) == 0 || ev.Self != Silent && len(silent) < 2 {
		n.silentSince = time.Time{}
		n.rounds = 0
		return
	}
	if n.silentSince.IsZero() {
		n.silentSince = n.probeStart
	}

	n.rounds++
	if n.rounds < m.requiredRounds(n) {
		n.next = now
		return
	}
	m.declare(now, n, "the host did not answer probes from "+strings.Join(append(slices.Clone(silent), m.self), ", "), silent)
}

// requiredRounds returns how many consecutive verifications must get no answer before n is declared
// lost. One round fewer is required if enough observers probed n's host without an answer less than
// Rules.Verify before the current verification started.
func (m *Machine) requiredRounds(n *node) int {
	unanswered := 0
	for _, by := range m.reporters(n.probeStart, n) {
		if at, ok := n.hostSilentAt[by]; ok && !at.After(n.probeStart) && n.probeStart.Sub(at) < m.rules.Verify {
			unanswered++
		}
	}
	if unanswered > 0 && unanswered >= m.requiredReports(n) {
		return max(1, m.rules.Rounds-1)
	}
	return m.rules.Rounds
}

// handleTwoNodes handles silence in a cluster of two nodes, where there is no helper.
func (m *Machine) handleTwoNodes(now time.Time, n *node, ev Probed) {
	if ev.Self != Silent {
		n.silentSince = time.Time{}
		n.rounds = 0
		return
	}
	n.rounds++
	if n.silentSince.IsZero() {
		n.silentSince = n.probeStart
	}
	n.next = now
	if now.Sub(n.silentSince) >= m.rules.Alone {
		m.declare(now, n, fmt.Sprintf("%s could not reach the host for %v, and no other node is available to confirm", m.self, m.rules.Alone), nil)
	}
}

// declare declares a node lost, unless the verdict is delayed by a new term, flapping or the
// breaker.
func (m *Machine) declare(now time.Time, n *node, why string, silent []string) {
	at := maxTime(m.settledAt(now, n), n.since.Add(n.flaps.declareDelay(now)))
	if !now.Before(at) {
		at = m.breaker.allowedAt(now, n, m.rules)
	}
	if now.Before(at) {
		n.next = minTime(at, now.Add(slowInterval))
		return
	}
	e := Evidence{
		Why: why, Since: n.since, LastHeard: n.lastHeard(), Reporters: m.reporters(now, n),
		StreamClosed: n.stream == streamClosed, Silent: silent, Rounds: n.rounds,
	}
	n.state = Lost
	n.suspected = false
	m.live = -1
	n.since = time.Time{}
	n.silentSince = time.Time{}
	n.until = time.Time{}
	n.reports = nil
	n.rounds = 0
	if n.stream == streamOpen { // the node may recover without ever closing the stream
		n.since = now
		n.next = now.Add(maxBackoff)
	}
	m.breaker.lost++
	m.emit(Declare{Node: n.name, Evidence: e})
	m.trackUncommitted(now, n)
}

func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func maxTime(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
