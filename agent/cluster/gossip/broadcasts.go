package gossip

import (
	"net/netip"
	"time"
)

// maxDirectRecipients is the number of members that receive a claim in a direct datagram. The
// others receive it through gossip.
const maxDirectRecipients = 64

// sentClaim tracks when a claim of this node may be broadcast again.
type sentClaim struct {
	kind    claimKind
	next    time.Time
	backoff time.Duration
}

// announce reports this node's claim about a peer and broadcasts it, with backoff for repeats.
func (g *Gossip) announce(a action) {
	g.cfg.Report(Report{
		Node: a.name, Incarnation: a.incarnation, Cleared: a.claim == claimCleared, AgentGone: a.claim == claimGone,
		HostSilent: a.unanswered, View: g.Ring().Hash(), Silent: a.silent,
	})
	now := time.Now()
	g.mu.Lock()
	t, sent := g.sentClaims[a.name]
	if sent && t.kind == a.claim && now.Before(t.next) || !sent && a.claim == claimCleared {
		g.mu.Unlock()
		return
	}
	if t.kind != a.claim || t.backoff == 0 {
		t = sentClaim{kind: a.claim, backoff: repeatInterval}
	} else {
		t.backoff = min(2*t.backoff, maxRepeatInterval)
	}
	t.next = now.Add(t.backoff)
	g.sentClaims[a.name] = t
	if a.claim == claimCleared {
		delete(g.sentClaims, a.name)
	}
	g.seq++
	c := claim{observer: g.cfg.Name, incarnation: g.cfg.Incarnation, seq: g.seq, node: a.name, nodeIncarnation: a.incarnation, kind: a.claim}
	g.mu.Unlock()

	data := appendClaim(nil, c)
	if g.cfg.Sign != nil {
		data = append(data, g.cfg.Sign(append([]byte(signedPrefix), data...))...)
	}
	g.record(c)
	g.broadcastClaim(c, data)
}

// record stores a claim and updates the member's state. It reports whether the claim was new.
func (g *Gossip) record(c claim) bool {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.claims.isNew(c, g.ring) {
		return false
	}
	g.claims.put(now, c)
	if m := g.members[c.node]; m != nil && g.updateState(now, m) {
		g.notify()
	}
	g.wakeRing.Notify() // schedule its expiry
	return true
}

// broadcastClaim sends a claim of this node both directly and through gossip.
func (g *Gossip) broadcastClaim(c claim, data []byte) {
	g.broadcasts.QueueBroadcast(newBroadcast(c, data))
	plain := append([]byte{kindClaim}, data...)
	g.sendToMembers(plain)
}

// sendToMembers sends a datagram to up to maxDirectRecipients live members, in ring order.
func (g *Gossip) sendToMembers(plain []byte) {
	g.mu.Lock()
	names := g.ring.Names()
	self := g.ring.index[g.cfg.Name]
	var addrs []netip.AddrPort
	for i := 1; i < len(names) && len(addrs) < maxDirectRecipients; i++ {
		if m := g.members[names[(self+i)%len(names)]]; m != nil && m.dead.IsZero() {
			addrs = append(addrs, m.Addr)
		}
	}
	g.mu.Unlock()
	out := g.sealer.encrypt(nil, plain)
	for _, addr := range addrs {
		_, _ = g.transport.write(out, addr)
	}
}

// handleClaim processes another node's claim. It may retain data.
func (g *Gossip) handleClaim(data []byte) {
	c, signed, err := parseClaim(data)
	if err != nil || c.observer == g.cfg.Name {
		return
	}
	g.mu.Lock()
	isNew := g.claims.isNew(c, g.ring)
	g.mu.Unlock()
	if !isNew {
		return
	}
	if g.cfg.Verify != nil {
		if !g.verifyLimit.take(time.Now()) {
			return
		}
		if !g.cfg.Verify(c.observer, append([]byte(signedPrefix), signed...), c.sig) {
			g.log.Warn("claim has an invalid signature, or its observer's key has not arrived yet", "observer", c.observer, "node", c.node)
			return
		}
	}
	if g.record(c) {
		g.broadcasts.QueueBroadcast(newBroadcast(c, data))
	}
}
