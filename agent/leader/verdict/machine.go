package verdict

import (
	"slices"
	"time"
)

// A Machine is the state machine that decides on node health, across successive terms of a leader.
// It is not safe for concurrent use.
type Machine struct {
	self      string
	rules     Rules
	nodes     map[string]*node
	active    map[string]*node // nodes with a pending decision
	observers func(string) []string
	leading   bool
	judgeAt   time.Time
	connectAt time.Time // when to check for nodes without a stream; zero once done
	wake      time.Time
	live      int       // cached count of nodes that are not lost; -1 if stale
	yieldAt   time.Time // earliest time to offer leadership to another node
	lastID    uint64
	breaker   breaker
	out       []Action
}

// A stream is the state of a node's connection to this leader.
type stream int

const (
	streamNever stream = iota // never opened in this term
	streamOpen
	streamClosed
)

type node struct {
	name  string
	state State
	epoch uint64

	stream         stream
	disconnectedAt time.Time            // when the node's stream was found missing; zero if connected
	udpBlocked     bool                 // the node answers RPCs, but its observers get no datagrams from it
	reports        map[string]time.Time // expiry of each observer's report
	hostSilentAt   map[string]time.Time // when each observer reported that the host does not answer
	heardAt        map[string]time.Time // each observer's last heartbeat, according to its report
	since          time.Time            // when the need for verification arose; zero if there is none
	suspected      bool                 // Suspect has been emitted
	until          time.Time            // end of the grace period in state Gone
	silentSince    time.Time            // since when all probes have gone unanswered
	rounds         int

	probe      uint64 // ID of the verification in progress, or 0
	probeStart time.Time
	next       time.Time // earliest start of the next verification
	backoff    time.Duration
	refuted    time.Time
	failed     time.Time // when the node last failed to answer as a helper
	attempt    int
	flaps      flaps

	logged           State     // committed state
	uncommittedSince time.Time // since when state has differed from logged
}

// New returns a Machine for the node named self. It makes no decisions until it receives a Term
// event.
func New(self string, rules Rules) *Machine {
	return &Machine{
		self: self, rules: rules, nodes: map[string]*node{}, active: map[string]*node{},
		observers: func(string) []string { return nil },
	}
}

// Deadline returns when Step must be called with a Tick unless another event comes first, or zero
// if no Tick is needed.
func (m *Machine) Deadline() time.Time { return m.wake }

// Step handles an event and returns the actions to perform, in order. now must never decrease
// between calls.
func (m *Machine) Step(now time.Time, ev Event) []Action {
	m.out = nil
	m.live = -1
	m.compensateStall(now)
	switch ev := ev.(type) {
	case Term:
		m.term(now)
	case Members:
		m.members(now, ev)
	case Report:
		m.report(now, ev)
	case StreamOpen:
		m.opened(now, ev)
	case StreamClosed:
		m.closed(now, ev)
	case Probed:
		m.probed(now, ev)
	case Answered:
		m.expedite(ev.Node)
	case Tick:
	}
	m.decide(now)
	return m.out
}

func (m *Machine) emit(a Action) { m.out = append(m.out, a) }

func (m *Machine) activate(n *node) { m.active[n.name] = n }

// compensateStall postpones all deadlines by the time that this process was stalled. No node could
// reach the leader during the stall, and the results of the leader's probes from that time are
// unreliable.
func (m *Machine) compensateStall(now time.Time) {
	if m.wake.IsZero() || now.Sub(m.wake) <= m.rules.Late {
		return
	}
	late := now.Sub(m.wake)
	shift := func(t *time.Time) {
		if !t.IsZero() {
			*t = t.Add(late)
		}
	}
	shift(&m.judgeAt)
	shift(&m.connectAt)
	m.breaker.shift(late)
	for _, n := range m.active {
		for by, until := range n.reports {
			n.reports[by] = until.Add(late)
		}
		for _, t := range []*time.Time{&n.since, &n.until, &n.silentSince, &n.uncommittedSince, &n.disconnectedAt} {
			shift(t)
		}
		n.probe = 0 // discard the result and start over
		n.next = time.Time{}
	}
	m.wake = now
}

func (m *Machine) term(now time.Time) {
	m.leading = true
	m.judgeAt = now.Add(m.rules.Settle)
	m.connectAt = m.judgeAt.Add(m.rules.Connect)
	m.yieldAt = m.connectAt.Add(yieldAfter)
	if m.breaker.tripped {
		m.emit(SlowOver{})
	}
	m.breaker = breaker{}
	clear(m.active)
	for name, n := range m.nodes {
		m.nodes[name] = &node{name: name, state: n.logged, logged: n.logged, until: n.until}
		if n.logged == Gone {
			m.activate(m.nodes[name])
		}
	}
}

func (m *Machine) members(now time.Time, ev Members) {
	m.observers = ev.Observers
	if m.observers == nil {
		m.observers = func(string) []string { return nil }
	}
	present := make(map[string]bool, len(ev.Nodes))
	for _, member := range ev.Nodes {
		present[member.Name] = true
		n := m.nodes[member.Name]
		if n == nil {
			n = &node{name: member.Name, state: member.State, logged: member.State, until: member.Until}
			if member.State == Gone && member.Until.IsZero() {
				n.until = now.Add(m.rules.Grace)
			}
			if now.After(m.judgeAt) {
				n.stream = streamOpen // assume that a new node connects; it has not had time yet
			}
			m.nodes[member.Name] = n
			if n.state == Gone {
				m.activate(n)
			}
		}
		m.adopt(n, member)
	}
	m.live = -1
	for name := range m.nodes {
		if !present[name] {
			delete(m.nodes, name)
			delete(m.active, name)
		}
	}
}

// adopt updates n to its committed state, unless a verdict of this leader is still uncommitted.
func (m *Machine) adopt(n *node, member Node) {
	if member.State != n.logged && n.uncommittedSince.IsZero() && member.State != n.state {
		fresh := node{name: n.name, state: member.State, until: member.Until, stream: n.stream, disconnectedAt: n.disconnectedAt, udpBlocked: n.udpBlocked, epoch: n.epoch, attempt: n.attempt, flaps: n.flaps}
		*n = fresh
		m.activate(n)
	}

	n.logged = member.State
	if n.logged == n.state {
		n.uncommittedSince = time.Time{}
	}
}

func (m *Machine) report(now time.Time, ev Report) {
	n, by := m.nodes[ev.Node], m.nodes[ev.Reporter]
	if n == nil || by == nil || n == by || n.name == m.self || n.state == Lost || by.state == Lost ||
		ev.Epoch != 0 && ev.Epoch < n.epoch {
		return
	}
	if ev.Cleared {
		delete(n.reports, ev.Reporter)
		delete(n.hostSilentAt, ev.Reporter)
		m.activate(n)
		return
	}
	if !slices.Contains(m.observers(ev.Node), ev.Reporter) {
		return
	}
	if n.reports == nil {
		n.reports = map[string]time.Time{}
		n.hostSilentAt = map[string]time.Time{}
		n.heardAt = map[string]time.Time{}
	}
	if _, exists := n.reports[ev.Reporter]; !exists {
		n.next = time.Time{} // a new reporter cancels the backoff
	}
	n.reports[ev.Reporter] = now.Add(m.rules.Forget)
	delete(n.hostSilentAt, ev.Reporter)
	if ev.MachineSilent {
		n.hostSilentAt[ev.Reporter] = now
	}
	delete(n.heardAt, ev.Reporter)
	if ev.Silent > 0 {
		n.heardAt[ev.Reporter] = now.Add(-ev.Silent)
	}
	m.activate(n)
}

// lastHeard returns the latest heartbeat that the node's current reports mention. Without one, it
// returns when the node's stream closed, or zero.
func (n *node) lastHeard() time.Time {
	var last time.Time
	for by := range n.reports {
		last = maxTime(last, n.heardAt[by])
	}

	if last.IsZero() && n.stream == streamClosed {
		return n.disconnectedAt
	}
	return last
}

// expedite cancels the backoff between the verifications of a lost node.
func (m *Machine) expedite(name string) {
	if n := m.nodes[name]; n != nil && n.state == Lost {
		n.next = time.Time{}
		m.activate(n)
	}
}

func (m *Machine) closed(now time.Time, ev StreamClosed) {
	n := m.nodes[ev.Node]
	if n == nil || n.name == m.self {
		return
	}
	n.stream = streamClosed
	n.next = time.Time{}
	n.udpBlocked = false
	if n.disconnectedAt.IsZero() {
		n.disconnectedAt = now
	}
	if n.state == Lost {
		n.since = time.Time{}
	}
	m.activate(n)
}

// opened handles a new stream, which is an authenticated sign of life.
func (m *Machine) opened(now time.Time, ev StreamOpen) {
	n := m.nodes[ev.Node]
	if n == nil || n.name == m.self {
		return
	}
	n.stream = streamOpen
	n.disconnectedAt = time.Time{}
	n.epoch = max(n.epoch, ev.Epoch)
	m.activate(n)
	if n.state == Lost { // also verify UDP connectivity before the node gets Pods again
		n.since = now
		n.next = time.Time{}
		return
	}
	m.answered(now, n)
}

// answered records that a node's agent is alive and connected, and ends any suspicion.
func (m *Machine) answered(now time.Time, n *node) {
	m.clear(now, n)
	if n.state != OK {
		lost := n.state == Lost
		n.state = OK
		m.live = -1
		m.emit(Return{Node: n.name})
		m.trackUncommitted(now, n)
		if lost {
			m.flapped(now, n, 2)
		}
	}
	n.reports = nil
	n.suspected = false
	n.since = time.Time{}
	n.silentSince = time.Time{}
	n.until = time.Time{}
	n.probe = 0
	n.rounds = 0
}

// clear withdraws a suspicion.
func (m *Machine) clear(now time.Time, n *node) {
	if n.suspected {
		n.suspected = false
		m.emit(Clear{Node: n.name})
		m.flapped(now, n, 1)
	}
}

func (m *Machine) trackUncommitted(now time.Time, n *node) {
	n.uncommittedSince = time.Time{}
	if n.logged != n.state {
		n.uncommittedSince = now
	}
}
