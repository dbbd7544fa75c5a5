package gossip

import (
	"context"
	"net/netip"
	"time"
)

const (
	// The ring is rebuilt at least this often, because dead members age out and labels change.
	ringRebuildInterval = 10 * time.Second
	// A rebuild visits all members, and every join requires one. The next rebuild therefore waits for
	// ringPace times as long as the last one took.
	ringPace     = 10
	maxRingPause = time.Second
)

// buffers is scratch space owned by one goroutine that drives the detector.
type buffers struct {
	actions    []action
	plain, out []byte
}

// handleDatagram processes one of this package's own datagrams. It does not retain b, and does not
// allocate for a heartbeat.
func (g *Gossip) handleDatagram(buf *buffers, b []byte, from netip.AddrPort) {
	head, body, err := g.sealer.decrypt(b, buf.plain[:0], g.cfg.Known)
	if err != nil {
		return
	}
	buf.plain = body[:0]
	kind, body := body[0], body[1:]
	switch kind {
	case kindHeartbeat:
		if m, err := parseHeartbeat(body); err == nil {
			g.handleHeartbeat(buf, head, m)
		}
	case kindPing:
		m, err := parsePing(body)
		if err != nil || m.target != hashString(g.cfg.Name) || !g.pingLimit.take(time.Now()) {
			return
		}
		buf.out = g.sealer.encrypt(buf.out[:0], appendPong(buf.plain[:0], pong{challenge: m.challenge}))
		_, _ = g.transport.write(buf.out, from)
	case kindClaim:
		g.handleClaim(append([]byte(nil), body...))
	case kindLeave:
		g.handleLeave(head)
	case kindHint:
		_, _ = g.handleHint(append([]byte(nil), body...))
	}
}

func (g *Gossip) handleHeartbeat(buf *buffers, head header, m heartbeat) {
	g.mu.Lock()
	p := g.detector.peer(string(head.name))
	if p == nil {
		g.mu.Unlock()
		return
	}
	g.stepLocked(buf, event{kind: evHeartbeat, name: p.name, incarnation: head.incarnation, seq: head.seq, farewell: m.farewell, view: m.view})
	g.mu.Unlock()
	g.perform(buf)
}

func (g *Gossip) handleLeave(head header) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if m := g.members[string(head.name)]; m != nil && head.incarnation >= m.Meta.Incarnation {
		m.leaving = true // until memberlist reports it alive again
		g.dirty = true
		if g.updateState(time.Now(), m) {
			g.notify()
		}
		g.wakeRing.Notify()
	}
}

// step passes ev to the detector and performs the resulting actions.
func (g *Gossip) step(buf *buffers, ev event) {
	g.mu.Lock()
	g.stepLocked(buf, ev)
	g.mu.Unlock()
	g.perform(buf)
}

func (g *Gossip) stepLocked(buf *buffers, ev event) {
	slept := g.detector.paused
	overloaded := g.detector.strain.slack() > 0
	buf.actions = g.detector.step(time.Now(), ev, buf.actions[:0])
	if late := g.detector.paused - slept; late > 0 {
		g.log.Debug("process was paused, extending heartbeat deadlines", "for", late)
	}
	if !overloaded && g.detector.strain.slack() > 0 {
		g.overloadLog.Do(func() { g.log.Warn("this agent is short of CPU; it detects failures of other nodes more slowly") })
	}
	if at := g.detector.deadline(); !at.IsZero() {
		g.timer.Reset(max(time.Until(earlier(at, g.ringSyncAt)), 0))
	}
}

func earlier(a, b time.Time) time.Time {
	if b.IsZero() || !a.IsZero() && a.Before(b) {
		return a
	}
	return b
}

// perform executes the detector's actions. It must be called without mu held.
func (g *Gossip) perform(buf *buffers) {
	for i := range buf.actions {
		switch a := buf.actions[i]; a.kind {
		case actHeartbeat:
			g.sendHeartbeat(buf, a, i)
		case actProbe:
			if g.cfg.Simulated == nil {
				g.probePeer(a.name)
			}
		case actAnnounce:
			if g.cfg.Simulated == nil {
				g.announce(a)
			}
		case actExchange:
			if g.cfg.Simulated != nil {
				continue // a simulated node knows few members and uses the shared ring
			}
			g.mu.Lock()
			g.exchangeWith = a.name
			g.mu.Unlock()
			g.wakeMaintenance.Notify()
		}
	}
}

// sendHeartbeat sends one heartbeat. Consecutive heartbeats with the same farewell flag reuse the
// datagram.
func (g *Gossip) sendHeartbeat(buf *buffers, a action, i int) {
	addr, view, ok := g.target(a.name)
	if !ok {
		return
	}
	if i == 0 || buf.actions[i-1].kind != actHeartbeat || buf.actions[i-1].farewell != a.farewell || len(buf.out) == 0 {
		buf.plain = appendHeartbeat(buf.plain[:0], heartbeat{view: view, farewell: a.farewell})
		buf.out = g.sealer.encrypt(buf.out[:0], buf.plain)
	}
	if _, err := g.transport.write(buf.out, addr); err != nil {
		g.log.Debug("cannot send heartbeat", "node", a.name, "err", err)
	}
}

func (g *Gossip) target(name string) (addr netip.AddrPort, view uint64, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.cfg.Simulated; s != nil {
		addr, ok = s.Addr(name)
		return addr, g.ring.Hash(), ok
	}
	m := g.members[name]
	if m == nil {
		return netip.AddrPort{}, 0, false
	}
	return m.Addr, g.ring.Hash(), true
}

// probePeer probes a peer that is about to become suspect, and passes the result to the detector.
func (g *Gossip) probePeer(name string) {
	addr, ok := g.Addr(name)
	if !ok {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return
	}
	g.probes.Go(func() {
		r := g.prober.probe(g.ctx, name, addr, peerProbeWindow)
		if g.ctx.Err() != nil {
			return
		}
		var buf buffers
		g.step(&buf, event{kind: evProbeResult, name: name, incarnation: r.Incarnation, seq: r.seq, outcome: r.Outcome})
	})
}

// runRing drives the detector from a single timer, which every step resets. In a healthy cluster
// the timer fires no more often than heartbeats are sent.
func (g *Gossip) runRing(ctx context.Context) {
	defer g.timer.Stop()
	var buf buffers
	var ringAt, pruneAt, pausedUntil time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.wakeRing:
		case <-g.timer.C:
		}
		now := time.Now()
		if !now.Before(pausedUntil) && g.rebuildRing(&buf, !now.Before(ringAt)) {
			ringAt = now.Add(ringRebuildInterval)
			pruneAt = now
			pausedUntil = time.Now().Add(min(ringPace*time.Since(now), maxRingPause))
		}
		g.mu.Lock()
		if g.dirty {
			ringAt = pausedUntil
		}
		if !now.Before(pruneAt) { // a new claim expires after all others
			var dropped bool
			if pruneAt, dropped = g.claims.prune(now, g.ring); dropped {
				g.updateAllStates(now)
			}
		}
		g.ringSyncAt = earlier(ringAt, pruneAt)
		g.timer.Reset(max(time.Until(g.ringSyncAt), 0))
		g.mu.Unlock()
		g.step(&buf, event{kind: evTick})
	}
}

// rebuildRing rebuilds the ring if it may have changed or force is set, and reports whether it did.
func (g *Gossip) rebuildRing(buf *buffers, force bool) bool {
	g.mu.Lock()
	if !g.dirty && !force {
		g.mu.Unlock()
		return false
	}
	g.dirty = false
	if s := g.cfg.Simulated; s != nil {
		g.mu.Unlock()
		g.setRing(buf, s.Ring())
		return true
	}
	names := make([]string, 0, len(g.members))
	for name := range g.members {
		names = append(names, name)
	}
	g.mu.Unlock()

	now := time.Now()
	var unknown []string
	for _, name := range names { // Known may read the store, so mu is not held
		if name != g.cfg.Name && !g.cfg.Known(name) {
			unknown = append(unknown, name)
		}
	}
	g.mu.Lock()
	for _, name := range unknown {
		delete(g.members, name)
		delete(g.sentClaims, name)
	}
	g.forgetHints(unknown)
	ringMembers := names[:0]
	for _, name := range names {
		m := g.members[name]
		if m == nil || !m.dead.IsZero() && (m.leaving || now.Sub(m.dead) >= deadRingRetention) {
			continue
		}
		ringMembers = append(ringMembers, name)
	}
	if len(unknown) > 0 {
		g.notify()
	}
	g.mu.Unlock()
	g.setRing(buf, NewRing(ringMembers, g.cfg.Domain))
	return true
}

// setRing installs ring and notifies the detector if it changed.
func (g *Gossip) setRing(buf *buffers, ring *Ring) {
	g.mu.Lock()
	same := ring.Hash() == g.ring.Hash() && ring.Len() == g.ring.Len()
	if !same {
		g.ring = ring
	}
	g.mu.Unlock()
	if !same {
		g.sealer.forget(ring.Has)
		g.step(buf, event{kind: evView, ring: ring})
	}
}
