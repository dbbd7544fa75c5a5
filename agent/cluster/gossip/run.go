package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	metaInterval        = 5 * time.Second        // minimum interval between metadata updates
	metaPerNode         = 100 * time.Millisecond // added per member, because each update reaches all of them
	minReconnectBackoff = time.Second            // initial backoff for reconnecting while isolated
	maxReconnectBackoff = 10 * time.Second
	announceDuration    = 15 * time.Second // keep announcing a new address this long after the last conflict
	reconnectInterval   = 15 * time.Second // interval between attempts to reach one absent member
	probeAbsentInterval = 5 * time.Second  // interval between calls of probeAbsent
	overloadedInterval  = 15 * time.Second // minimum interval between the slow tasks of an overloaded node
	probeInterval       = 500 * time.Millisecond
	// gossipInterval is long because memberlist's ticker fires even when there is nothing to send.
	// At 100 ms, the ticker would account for a third of the idle cost of gossip. Urgent claims do
	// not wait for the ticker, because they are also sent directly.
	gossipInterval = 500 * time.Millisecond
	leaveTimeout   = 400 * time.Millisecond
)

// memberlistConfig returns memberlist's LAN configuration with adjusted probe and gossip intervals.
// memberlist detects failures more slowly than the ring of observers and serves as its fallback. It
// also spreads updates when there is no leader.
func (g *Gossip) memberlistConfig(t *transport) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = g.cfg.Name
	c.Transport = t
	c.Keyring = g.keyring
	c.Logger = newMemberlistLogger(g.log)
	c.GossipInterval = gossipInterval
	c.ProbeInterval = probeInterval
	c.ProbeTimeout = 300 * time.Millisecond
	c.SuspicionMult = 4
	c.AwarenessMaxMultiplier = 8
	c.TCPTimeout = 3 * time.Second
	c.GossipToTheDeadTime = 30 * time.Second
	c.DeadNodeReclaimTime = time.Nanosecond // a dead node may return at another address
	c.GossipVerifyIncoming = true
	c.GossipVerifyOutgoing = true
	c.EnableCompression = false
	c.UDPBufferSize = 1400
	c.DNSConfigPath = "" // no name resolution
	// A ping over TCP needs a TLS handshake, which an overloaded node would not finish in time.
	c.DisableTcpPingsForNode = func(string) bool { return g.Overloaded() }
	if g.cfg.Simulated != nil {
		// Disable probes and periodic exchanges. A simulated node knows only the few real nodes, so
		// those would receive all the traffic that a real cluster spreads over every node.
		c.ProbeInterval = 0
		c.PushPullInterval = 0
	}
	e := events{g}
	c.Delegate = e
	c.Events = e
	c.Alive = e
	c.Conflict = e
	c.Ping = &g.roundTrips
	return c
}

// Run participates in gossip until ctx is done, then announces its departure and closes Packets and
// Streams. Shutdown takes about a second, or up to four if many probes have failed, because
// memberlist cannot cancel a probe in progress.
func (g *Gossip) Run(ctx context.Context) error {
	defer close(g.done)
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	t := newTransport(work, g)
	g.refreshMeta()
	g.mu.Lock()
	g.transport = t
	g.ctx = work
	g.mu.Unlock()

	list, err := memberlist.Create(g.memberlistConfig(t))
	if err != nil {
		return errors.Join(fmt.Errorf("start memberlist: %w", err), t.Shutdown())
	}
	g.list = list
	close(g.ready)
	var sockets, loops sync.WaitGroup
	sockets.Go(t.receive)
	sockets.Go(t.accept)
	loops.Go(func() { g.runRing(ctx) })
	loops.Go(func() { g.runMaintenance(ctx) })
	loops.Wait() // until ctx is done

	g.leave()
	stop()
	g.mu.Lock()   // barrier: no probe starts after this
	g.mu.Unlock() //nolint:staticcheck // see above
	g.probes.Wait()
	err = list.Shutdown()
	sockets.Wait()
	// Wait for any memberlist probe in progress. It gets no reply, so it ends only when the probe
	// interval does.
	time.Sleep(time.Duration(list.GetHealthScore()+1) * probeInterval)
	if err != nil {
		return fmt.Errorf("stop memberlist: %w", err)
	}
	return nil
}

// leave announces this node's departure. Direct datagrams make the other nodes remove this node
// from their rings immediately. memberlist's own leave message would wait for the gossip ticker, so
// leave also sends pings, to which memberlist attaches that message.
func (g *Gossip) leave() {
	g.sendToMembers([]byte{kindLeave})
	left := make(chan error, 1)
	go func() { left <- g.list.Leave(leaveTimeout) }()
	for {
		for _, m := range g.Members() {
			if m.Name != g.cfg.Name && m.State == StateAlive && len(left) == 0 {
				_, _ = g.list.Ping(m.Name, net.UDPAddrFromAddrPort(m.Addr))
			}
		}
		select {
		case err := <-left:
			if err != nil {
				g.log.Debug("cannot broadcast leave message", "err", err)
			}
			return
		case <-time.After(leaveTimeout / 8):
		}
	}
}

// refreshMeta encodes this node's current metadata if it changed significantly, and reports whether
// it did.
func (g *Gossip) refreshMeta() bool {
	m := g.cfg.Meta()
	m.Incarnation = g.cfg.Incarnation
	m.Overloaded = g.Overloaded()
	g.mu.Lock()
	defer g.mu.Unlock()
	before, err := parseMeta(g.meta)
	if err == nil && !significantChange(before, m) {
		return false
	}
	g.meta = appendMeta(nil, m)
	return true
}

// runMaintenance runs the slow tasks: publishing metadata and reconnecting to absent members.
func (g *Gossip) runMaintenance(ctx context.Context) {
	timer := time.NewTimer(metaInterval)
	defer timer.Stop()
	backoff := minReconnectBackoff
	metaAt := time.Now()
	reconnectAt := time.Now()
	probeAbsentAt := time.Now().Add(probeAbsentInterval)
	var lastPass time.Time
	for {
		woken := false
		select {
		case <-ctx.Done():
			return
		case <-g.wakeMaintenance:
			woken = true
		case <-timer.C:
		}
		now := time.Now()
		if g.Overloaded() && now.Sub(lastPass) < overloadedInterval {
			timer.Reset(minReconnectBackoff)
			continue
		}
		lastPass = now
		if woken || !now.Before(metaAt) {
			if g.refreshMeta() {
				_ = g.list.UpdateNode(time.Millisecond) // do not wait for the broadcast
			}
			metaAt = now.Add(metaInterval + time.Duration(g.size())*metaPerNode)
		}
		g.admitKnownPeers(ctx)
		g.syncMismatchedPeer()
		if !now.Before(probeAbsentAt) {
			probeAbsentAt = now.Add(probeAbsentInterval)
			g.probeAbsent(ctx)
		}
		more := g.sendHints()
		wait := metaInterval
		switch {
		case g.size() <= 1:
			g.reconnect(ctx, len(g.absent()))
			wait = backoff
			backoff = min(2*backoff, maxReconnectBackoff)
		case !now.Before(reconnectAt):
			g.reconnect(ctx, 1)
			reconnectAt = now.Add(reconnectInterval)
			backoff = minReconnectBackoff
		}
		if g.announceAddress(ctx) || more {
			wait = minReconnectBackoff
		}
		timer.Reset(wait)
	}
}

// syncMismatchedPeer exchanges membership with a member whose ring differs from this node's.
func (g *Gossip) syncMismatchedPeer() {
	g.mu.Lock()
	m := g.members[g.exchangeWith]
	g.exchangeWith = ""
	g.mu.Unlock()
	if m == nil {
		return
	}
	if addr, ok := g.Addr(m.Name); ok {
		if err := g.exchange(addr); err != nil {
			g.log.Debug("cannot exchange membership", "node", m.Name, "err", err)
		}
	}
}

// admitKnownPeers exchanges membership with nodes that were seen before they were known to belong
// to the cluster.
func (g *Gossip) admitKnownPeers(ctx context.Context) {
	g.mu.Lock()
	seen := make([]Peer, 0, len(g.unknownPeers))
	for name, addr := range g.unknownPeers {
		seen = append(seen, Peer{Name: name, Addr: addr})
	}
	full := len(seen) >= maxUnknownPeers
	g.mu.Unlock()
	for _, p := range seen {
		known := g.cfg.Known(p.Name)
		g.mu.Lock()
		_, missing := g.unknownPeers[p.Name] // one exchange usually brings all new members
		if known || full {
			delete(g.unknownPeers, p.Name)
		}
		g.mu.Unlock()
		if known && missing && ctx.Err() == nil {
			if err := g.exchange(p.Addr); err != nil {
				g.log.Debug("cannot reach new member", "node", p.Name, "err", err)
			}
		}
	}
}

// absent returns the addresses at which absent members might be found.
func (g *Gossip) absent() []netip.AddrPort {
	var peers []Peer
	if g.cfg.Peers != nil {
		peers = g.cfg.Peers()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	at := map[netip.AddrPort]bool{}
	for _, a := range g.seeds {
		at[a] = true
	}
	for _, p := range peers {
		if p.Addr.IsValid() {
			at[p.Addr] = true
		}
	}
	for _, m := range g.members {
		at[m.Addr] = true
		if m.dead.IsZero() {
			delete(at, m.Addr)
		}
	}
	delete(at, g.cfg.Advertise)
	list := make([]netip.AddrPort, 0, len(at))
	for a := range at {
		list = append(list, a)
	}
	return list
}

// reconnect tries up to limit absent addresses, until one responds.
func (g *Gossip) reconnect(ctx context.Context, limit int) {
	at := g.absent()
	rand.Shuffle(len(at), func(i, j int) { at[i], at[j] = at[j], at[i] })
	_, _ = g.exchangeMany(ctx, at[:min(limit, len(at))], 1) // retried at the next tick
}

// announceAddress exchanges membership with one member if another node recently reported an old
// address for this node. It reports whether it attempted an exchange.
//
// The members take turns. One that is late to declare the old address dead has already rejected the
// broadcast of the new one, and would otherwise wait for memberlist's periodic exchange.
func (g *Gossip) announceAddress(ctx context.Context) bool {
	g.mu.Lock()
	conflicted := time.Now().Before(g.announceUntil)
	g.mu.Unlock()
	if !conflicted || ctx.Err() != nil {
		return false
	}

	others := slices.DeleteFunc(g.Members(), func(m Member) bool {
		return m.Name == g.cfg.Name || m.State == StateDead || m.State == StateLeft
	})
	if len(others) == 0 {
		return false
	}

	to := others[g.announcements%len(others)]
	g.announcements++
	_ = g.exchange(to.Addr) // causes another conflict if the old address persists
	return true
}
