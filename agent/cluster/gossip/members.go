package gossip

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	maxSeeds        = 64
	maxUnknownPeers = 256
	// A member that memberlist declared dead stays on the ring for this long, so that its observers
	// can report it to a leader that is elected later.
	deadRingRetention = time.Minute
)

// State is a member's health as seen by this node.
type State int

// Member states. Their order has no meaning.
const (
	StateAlive State = iota
	// StateSuspect means that at least two observers have stopped receiving the member's
	// heartbeats. The member may recover.
	StateSuspect
	// StateGone means that the member's agent is down but its host is up: at least two observers
	// have stopped receiving heartbeats, but the host responds to their probes.
	StateGone
	// StateDead means that memberlist declared the member dead. Detection takes several seconds.
	StateDead
	// StateLeft means that the member announced its shutdown.
	StateLeft
)

// String returns the name of the state.
func (s State) String() string {
	return [...]string{"alive", "suspect", "agent-gone", "dead", "left"}[s]
}

// Member is a node of the cluster that has been seen since this agent started.
type Member struct {
	Name  string
	Addr  netip.AddrPort // last known address
	Meta  Meta           // last published metadata
	State State
	Since time.Time // when the member entered State
}

// member is the internal record of a Member. updateState computes its State.
type member struct {
	Member
	dead    time.Time // when memberlist declared the member dead, or zero
	leaving bool      // the member announced its shutdown
	silent  bool      // the member is dead and its host does not respond to probes
	cleared time.Time // when the member last stopped being suspect
}

// Members returns all members, including this node, sorted by name.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	list := make([]Member, 0, len(g.members))
	for _, m := range g.members {
		list = append(list, m.Member)
	}
	g.mu.Unlock()
	slices.SortFunc(list, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// Member returns the named member.
func (g *Gossip) Member(name string) (Member, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m, ok := g.members[name]
	if !ok {
		return Member{}, false
	}
	return m.Member, true
}

// Alive reports whether a node is alive, and whether it has been seen since this agent started.
func (g *Gossip) Alive(name string) (alive, known bool) {
	m, known := g.Member(name)
	return known && m.State == StateAlive, known
}

// Addr returns the last known address of a node, dead or alive.
func (g *Gossip) Addr(name string) (netip.AddrPort, bool) {
	m, ok := g.Member(name)
	return m.Addr, ok
}

// Suspects returns the sorted names of the nodes whose hosts appear to be down. It includes members
// in StateSuspect. It also includes nodes that are dead or have not been seen since this agent
// started, if their hosts do not respond to this node's probes. There is no time limit on being
// listed, because the cluster may have no leader to mark the node as down.
func (g *Gossip) Suspects() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var names []string
	for _, m := range g.members {
		if m.State == StateSuspect || !m.dead.IsZero() && m.silent {
			names = append(names, m.Name)
		}
	}
	for name := range g.unseen {
		if g.members[name] == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Changed returns a channel that is closed when the result of Members changes. Call it before
// calling Members.
func (g *Gossip) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// notify must be called with mu held.
func (g *Gossip) notify() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// updateState recomputes a member's state and reports whether it changed. It must be called with mu
// held.
func (g *Gossip) updateState(now time.Time, m *member) bool {
	incarnation := m.Meta.Incarnation
	if p := g.detector.peer(m.Name); p != nil {
		incarnation = max(incarnation, p.incarnation)
	}
	state := StateAlive
	switch agreed := g.claims.quorumClaim(now, m.Name, incarnation); {
	case !m.dead.IsZero() && m.leaving:
		state = StateLeft
	case !m.dead.IsZero():
		state = StateDead
	case agreed == claimSilent:
		state = StateSuspect
	case agreed == claimGone:
		state = StateGone
	}
	if state == m.State {
		return false
	}
	g.log.Debug("member changed", "node", m.Name, "from", m.State.String(), "to", state.String())
	if m.State == StateSuspect {
		m.cleared = now
	}
	m.State = state
	m.Since = now
	return true
}

// updateAllStates must be called with mu held.
func (g *Gossip) updateAllStates(now time.Time) {
	changed := false
	for _, m := range g.members {
		changed = g.updateState(now, m) || changed
	}
	if changed {
		g.notify()
	}
}

// size returns the number of live members, including this node.
func (g *Gossip) size() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.sizeLocked()
}

// sizeLocked must be called with mu held.
func (g *Gossip) sizeLocked() int {
	n := 0
	for _, m := range g.members {
		if m.dead.IsZero() {
			n++
		}
	}
	return n
}

// suspicionGrace covers a brief lapse of the claims about a suspect. If memberlist declares a
// member dead less than suspicionGrace after the member stopped being suspect, its host still
// counts as not responding.
const suspicionGrace = 2 * time.Second

// events implements memberlist's delegates. memberlist holds its lock during the calls, so they
// must not block or call back into it.
type events struct{ g *Gossip }

// NotifyJoin is called when a member joins or returns.
func (e events) NotifyJoin(n *memberlist.Node) { e.g.updateMember(n) }

// NotifyUpdate is called when a member's metadata changes.
func (e events) NotifyUpdate(n *memberlist.Node) { e.g.updateMember(n) }

// NotifyLeave is called when a member leaves or is declared dead.
func (e events) NotifyLeave(n *memberlist.Node) {
	g := e.g
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	m := g.members[n.Name]
	if m == nil || n.Name == g.cfg.Name {
		return
	}
	// Claims lapse briefly when the ring changes, for example when another node is declared dead.
	// From now on, probeAbsent updates m.silent.
	lapsed := m.State == StateAlive && !m.cleared.IsZero() && now.Sub(m.cleared) < suspicionGrace
	m.dead = now
	m.silent = m.State == StateSuspect || lapsed
	g.dirty = true
	if g.updateState(now, m) {
		g.notify()
	}
	g.wakeRing.Notify()
}

func (g *Gossip) updateMember(n *memberlist.Node) {
	addr, ok := nodeAddr(n)
	meta, err := parseMeta(n.Meta)
	if !ok || err != nil {
		return // already rejected by NotifyAlive
	}
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	m := g.members[n.Name]
	if m == nil {
		m = &member{Member: Member{Name: n.Name, Since: now}}
		g.members[n.Name] = m
		g.dirty = true
	}
	if !m.dead.IsZero() {
		m.dead = time.Time{}
		m.leaving = false
		m.silent = false
		g.dirty = true
		g.queueHints(n.Name)
	}
	if m.Meta.Incarnation != meta.Incarnation {
		g.queueHints(n.Name) // the member restarted and lost the hints it had received
	}
	m.Addr = addr
	m.Meta = meta
	delete(g.unknownPeers, n.Name)
	g.updateState(now, m)
	g.notify()
	if g.dirty {
		g.wakeRing.Notify()
	}
}

var (
	errUnknown       = errors.New("not a node of this cluster")
	errInvalidMember = errors.New("invalid address or metadata")
)

// NotifyAlive decides whether to accept a member. An unknown node may have joined so recently that
// the local cache does not have it yet, so NotifyAlive remembers the addresses of up to
// maxUnknownPeers such nodes.
func (e events) NotifyAlive(n *memberlist.Node) error {
	addr, ok := nodeAddr(n)
	if !ok || n.Name == "" || len(n.Name) > maxName {
		return errInvalidMember
	}
	if _, err := parseMeta(n.Meta); err != nil {
		return errInvalidMember
	}
	g := e.g
	if s := g.cfg.Simulated; s != nil && n.Name != g.cfg.Name && !s.Real(n.Name) {
		return errUnknown
	}
	if n.Name == g.cfg.Name || g.cfg.Known(n.Name) {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.unknownPeers) < maxUnknownPeers {
		g.unknownPeers[strings.Clone(n.Name)] = addr
	}
	return errUnknown
}

// NotifyConflict is called when a member is reported at a different address. memberlist accepts the
// new address only after it has declared the member dead at the old one. If the member is this
// node, it keeps announcing its new address until the conflicts stop.
func (e events) NotifyConflict(existing, _ *memberlist.Node) {
	g := e.g
	if existing.Name != g.cfg.Name {
		return
	}
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.After(g.announceUntil) {
		g.wakeMaintenance.Notify() // only on the first conflict; the announcements cause the rest
	}
	g.announceUntil = now.Add(announceDuration)
}

func nodeAddr(n *memberlist.Node) (netip.AddrPort, bool) {
	ip, ok := netip.AddrFromSlice(n.Addr)
	if !ok || n.Port == 0 || ip.IsUnspecified() || ip.IsMulticast() {
		return netip.AddrPort{}, false
	}
	return netip.AddrPortFrom(ip.Unmap(), n.Port), true
}

// NodeMeta returns this node's encoded metadata.
func (e events) NodeMeta(limit int) []byte {
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	if len(e.g.meta) > limit {
		return nil
	}
	return e.g.meta
}

// NotifyMsg processes a claim or hint received through gossip.
func (e events) NotifyMsg(b []byte) { e.g.handleBroadcast(slices.Clone(b)) }

// GetBroadcasts returns the claims and hints for memberlist to relay.
func (e events) GetBroadcasts(overhead, limit int) [][]byte {
	return e.g.broadcasts.GetBroadcasts(overhead, limit)
}

// LocalState adds nothing to a membership exchange, because builds that predate hints reject an
// exchange that contains user state.
func (e events) LocalState(bool) []byte { return nil }

// MergeRemoteState ignores user state.
func (e events) MergeRemoteState([]byte, bool) {}
