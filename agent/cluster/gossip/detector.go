package gossip

import (
	"slices"
	"time"
)

// Timing of the failure detector.
const (
	heartbeatInterval = 150 * time.Millisecond
	// A peer is probed when one heartbeat is overdue, and becomes suspect when three are overdue.
	// Probing first lets the report to the leader state whether the peer's host responded. The
	// margin allows for network and scheduler jitter.
	heartbeatMargin = 30 * time.Millisecond
	// Heartbeats may be sent this much early when a peer's heartbeat has woken the process anyway.
	// Neighbors then synchronize, and each period costs one wakeup instead of several.
	heartbeatEarly = 30 * time.Millisecond
	probeAfter     = heartbeatInterval + heartbeatMargin
	suspectAfter   = 3*heartbeatInterval + heartbeatMargin
	// A direct probe must finish within this window, so that its result arrives before the peer
	// becomes suspect.
	peerProbeWindow = suspectAfter - probeAfter - heartbeatMargin
	// A suspicion is announced again at this interval until it is cleared.
	repeatInterval = time.Second
	// A peer whose agent has stalled and resumed is slow for this long. While its host responds, it
	// may be silent for slowPeerSlack longer, because every member must verify each claim about it.
	slowPeerMemory = time.Minute
	slowPeerSlack  = 4 * time.Second
	// After a ring change, this node keeps sending heartbeats to its former observers for this
	// long, so that they have time to update their own rings.
	lingerFor = 3 * time.Second
	// If a step runs this long after its deadline, this process was paused. Heartbeats that were
	// missed during the pause do not indicate a failed peer.
	pauseThreshold = heartbeatInterval / 2
	// If two nodes' rings differ for longer than gossip takes to spread, one of them missed an
	// update. A membership exchange repairs that.
	ringMismatchTimeout  = 2 * time.Second
	exchangeInterval     = 5 * time.Second  // between any two exchanges
	peerExchangeInterval = 20 * time.Second // between exchanges with the same peer
)

// event is an input to the detector. The fields that are set depend on kind.
type event struct {
	kind        eventKind
	name        string // evHeartbeat, evProbeResult
	incarnation uint64 // evHeartbeat, evProbeResult: the sender's incarnation
	seq         uint64
	farewell    bool    // evHeartbeat
	view        uint64  // evHeartbeat: hash of the sender's ring
	outcome     Outcome // evProbeResult
	ring        *Ring   // evView
}

type eventKind int

const (
	evTick        eventKind = iota // the deadline has passed
	evHeartbeat                    // a heartbeat arrived
	evProbeResult                  // a probe finished
	evView                         // the ring has changed
	evLeader                       // a new leader was elected and has no reports yet
)

// action is an output of the detector, for the caller to perform.
type action struct {
	kind        actionKind
	name        string
	farewell    bool          // actHeartbeat
	incarnation uint64        // actAnnounce: the suspect's incarnation
	claim       claimKind     // actAnnounce
	silent      time.Duration // actAnnounce
	unanswered  bool          // actAnnounce: a probe got no response
}

type actionKind int

const (
	actHeartbeat actionKind = iota // send a heartbeat to name
	actProbe                       // probe name within peerProbeWindow and pass back the outcome
	actAnnounce                    // report and broadcast a claim about name
	actExchange                    // exchange membership with name
)

// detector decides which nodes to send heartbeats to and which peers are suspect. It is a pure
// state machine, driven only by the times and events passed to it, so that millions of runs can be
// simulated. It is not safe for concurrent use.
type detector struct {
	self          string
	ring          *Ring
	targets       []target
	peers         []*peer // the few watched nodes, in ring order
	nextHeartbeat time.Time
	wake          time.Time // when step must be called next; zero if never
	paused        time.Duration
	strain        strain
	nextExchange  time.Time // earliest time of the next exchange
}

// target is a node that observes this one.
type target struct {
	name  string
	until time.Time // end of lingerFor; zero for a current observer
}

// peer is a node that this one watches.
type peer struct {
	name             string
	incarnation, seq uint64
	lastSeen         time.Time // zero until the first heartbeat; the peer is not checked before then
	lastProbe        time.Time // last probe since the last heartbeat
	lastAnnounced    time.Time // when the suspicion was last announced
	mismatchSince    time.Time // when the peer's ring began to differ from this node's
	slowUntil        time.Time // see slowPeerMemory
	suspect          bool
	gone             bool // the peer's host responds, but its agent does not
	unanswered       bool // neither host nor agent responded to the last probe
}

func newDetector(self string) *detector {
	return &detector{self: self, ring: NewRing(nil, nil)}
}

// step processes one event and appends the resulting actions to buf. now must never decrease. The
// caller must call step again no later than deadline.
func (d *detector) step(now time.Time, ev event, buf []action) []action {
	d.compensatePause(now)
	switch ev.kind {
	case evTick:
	case evHeartbeat:
		buf = d.onHeartbeat(now, ev, buf)
	case evProbeResult:
		buf = d.onProbeResult(now, ev, buf)
	case evView:
		d.onRing(now, ev.ring)
	case evLeader:
		for _, p := range d.peers {
			p.lastAnnounced = time.Time{}
		}
	}
	buf = d.sendHeartbeats(now, ev.kind == evHeartbeat, buf)
	buf = d.checkPeers(now, buf)
	d.updateDeadline()
	return buf
}

// peer returns the named peer, or nil if it is not watched. It is called for every packet and does
// not allocate.
func (d *detector) peer(name string) *peer {
	for _, p := range d.peers {
		if p.name == name {
			return p
		}
	}
	return nil
}

// deadline returns when step must be called next, or zero if nothing is pending.
func (d *detector) deadline() time.Time { return d.wake }

// compensatePause extends all deadlines by the time that this process was paused, because packets
// may have been dropped or not sent in the meantime.
func (d *detector) compensatePause(now time.Time) {
	if d.wake.IsZero() || now.Sub(d.wake) <= pauseThreshold {
		d.strain.advance(now, 0)
		return
	}
	late := now.Sub(d.wake)
	d.paused += late
	d.strain.advance(now, late)
	for _, p := range d.peers {
		if !p.lastSeen.IsZero() {
			p.lastSeen = p.lastSeen.Add(late)
		}
		if !p.lastProbe.IsZero() {
			p.lastProbe = p.lastProbe.Add(late)
		}
	}
	for i := range d.targets {
		if !d.targets[i].until.IsZero() {
			d.targets[i].until = d.targets[i].until.Add(late)
		}
	}
	d.wake = now
}

func (d *detector) onHeartbeat(now time.Time, ev event, buf []action) []action {
	p := d.peer(ev.name)
	if p == nil || ev.incarnation < p.incarnation || ev.incarnation == p.incarnation && ev.seq <= p.seq {
		return buf // not watched, or a replay
	}
	if p.lastSeen.IsZero() { // synchronize with the peer's first heartbeat
		d.nextHeartbeat = now
	}
	buf = d.markAlive(now, p, ev, buf)
	if ev.farewell {
		p.lastSeen = time.Time{}
	}
	switch {
	case ev.view == d.ring.Hash():
		p.mismatchSince = time.Time{}
	case p.mismatchSince.IsZero():
		p.mismatchSince = now
	case now.Sub(p.mismatchSince) >= ringMismatchTimeout && !now.Before(d.nextExchange):
		p.mismatchSince = now.Add(peerExchangeInterval)
		d.nextExchange = now.Add(exchangeInterval)
		buf = append(buf, action{kind: actExchange, name: p.name})
	}
	return buf
}

// markAlive records a sign of life and clears any suspicion.
func (d *detector) markAlive(now time.Time, p *peer, ev event, buf []action) []action {
	if ev.incarnation != p.incarnation {
		p.slowUntil = time.Time{}
	} else if p.gone && now.Sub(p.lastSeen) >= suspectAfter {
		p.slowUntil = now.Add(slowPeerMemory)
	}
	p.incarnation = ev.incarnation
	p.seq = ev.seq
	if now.After(p.lastSeen) {
		p.lastSeen = now
	}
	p.lastProbe = time.Time{}
	p.gone = false
	p.unanswered = false
	if p.suspect {
		p.suspect = false
		buf = append(buf, action{kind: actAnnounce, name: p.name, incarnation: p.incarnation, claim: claimCleared})
	}
	return buf
}

func (d *detector) onProbeResult(now time.Time, ev event, buf []action) []action {
	p := d.peer(ev.name)
	if p == nil || p.lastSeen.IsZero() {
		return buf
	}
	switch ev.outcome {
	case Alive:
		// The pong echoes a fresh challenge, so its incarnation is trusted even if it is lower than
		// a previous one. That happens if a clock went backward or a heartbeat was forged.
		return d.markAlive(now, p, ev, buf)
	case AgentGone, Silent:
		gone := ev.outcome == AgentGone
		if p.suspect && (gone != p.gone || gone == p.unanswered) {
			p.lastAnnounced = time.Time{} // the claim has changed
		}
		p.gone = gone
		p.unanswered = !gone
	}
	return buf
}

func (d *detector) onRing(now time.Time, ring *Ring) {
	d.ring = ring
	targets := make([]target, 0, observersPerNode)
	for _, name := range ring.Observers(d.self) {
		targets = append(targets, target{name: name})
	}
	for _, old := range d.targets {
		if !ring.Has(old.name) || slices.ContainsFunc(targets, func(t target) bool { return t.name == old.name }) {
			continue
		}
		if old.until.IsZero() {
			old.until = now.Add(lingerFor)
		}
		targets = append(targets, old)
	}
	d.targets = targets
	watched := make([]*peer, 0, observersPerNode)
	for _, name := range ring.Observed(d.self) {
		p := d.peer(name)
		if p == nil {
			p = &peer{name: name}
		}
		watched = append(watched, p)
	}
	d.peers = watched
}

// sendHeartbeats emits the heartbeats that are due, or almost due if a peer's heartbeat woke the
// process.
func (d *detector) sendHeartbeats(now time.Time, woken bool, buf []action) []action {
	d.targets = slices.DeleteFunc(d.targets, func(t target) bool { return !t.until.IsZero() && !now.Before(t.until) })
	due := d.nextHeartbeat
	if woken {
		due = due.Add(-heartbeatEarly)
	}
	if len(d.targets) == 0 || now.Before(due) {
		return buf
	}
	for _, t := range d.targets {
		buf = append(buf, action{kind: actHeartbeat, name: t.name, farewell: !t.until.IsZero()})
	}
	d.nextHeartbeat = now.Add(heartbeatInterval) // never send a burst to catch up
	return buf
}

func (d *detector) checkPeers(now time.Time, buf []action) []action {
	slack := d.strain.slack()
	for _, p := range d.peers {
		if p.lastSeen.IsZero() {
			continue
		}
		silent := now.Sub(p.lastSeen)
		if !now.Before(p.probeAt(slack)) {
			p.lastProbe = now
			buf = append(buf, action{kind: actProbe, name: p.name})
		}
		if now.Before(p.announceAt(slack)) {
			continue
		}
		p.suspect = true
		p.lastAnnounced = now
		kind := claimSilent
		if p.gone {
			kind = claimGone
		}
		buf = append(buf, action{kind: actAnnounce, name: p.name, incarnation: p.incarnation, claim: kind, silent: silent, unanswered: p.unanswered})
	}
	return buf
}

// probeAt returns when the peer is to be probed, unless a heartbeat arrives.
func (p *peer) probeAt(slack time.Duration) time.Time {
	if p.lastProbe.IsZero() {
		return p.lastSeen.Add(probeAfter + slack)
	}
	return p.lastProbe.Add(repeatInterval + slack)
}

// announceAt returns when a suspicion is to be announced or repeated, unless a heartbeat arrives.
func (p *peer) announceAt(slack time.Duration) time.Time {
	if p.suspect {
		return p.lastAnnounced.Add(repeatInterval)
	}
	if p.lastSeen.Before(p.slowUntil) && !p.unanswered {
		slack = max(slack, slowPeerSlack)
	}
	return p.lastSeen.Add(suspectAfter + slack)
}

// updateDeadline computes the next deadline. In a healthy cluster it is the next heartbeat, so
// watching peers causes no extra wakeups.
func (d *detector) updateDeadline() {
	d.wake = time.Time{}
	sooner := func(t time.Time) {
		if d.wake.IsZero() || t.Before(d.wake) {
			d.wake = t
		}
	}
	if len(d.targets) > 0 {
		sooner(d.nextHeartbeat)
	}
	for _, p := range d.peers {
		if p.lastSeen.IsZero() {
			continue
		}
		sooner(p.probeAt(d.strain.slack()))
		sooner(p.announceAt(d.strain.slack()))
	}
}
