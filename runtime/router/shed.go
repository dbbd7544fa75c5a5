package router

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// A clientKey identifies the client that holds a connection.
type clientKey struct {
	addr  netip.Addr // an IPv4 address, or an IPv6 /64, which one host can use entirely
	proxy bool       // a trusted proxy or load balancer, which stands for many clients
}

func newClientKey(addr netip.Addr, settings *Settings) clientKey {
	if contains(settings.TrustedProxies, addr) || contains(settings.ProxyProtocol, addr) {
		return clientKey{addr, true}
	}
	if addr.Is6() {
		addr = netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return clientKey{addr: addr}
}

// nearLimit reports whether only the last tenth of the connections is left. That part is reserved
// for proxies and for clients within their share. The caller holds mu.
func (cs *clientSet) nearLimit() bool { return len(cs.conns) >= cs.limit-cs.limit/10 }

// share returns the number of connections that a client may keep when the set is near its limit.
func (cs *clientSet) share() int { return min(maxClientShare, max(1, cs.limit/100)) }

// admits reports whether a client may open another connection. The caller holds mu.
func (cs *clientSet) admits(client clientKey) bool {
	return !cs.nearLimit() || len(cs.conns) < cs.limit && (client.proxy || cs.held[client] < cs.share())
}

// A shedCandidate is a connection without a request in progress.
type shedCandidate struct {
	conn   *clientConn
	client clientKey
	held   int // by its client
	idle   time.Duration
}

// shed makes room if the set is near its limit. It closes a batch of connections at a time, so that
// the cost of a scan is spread over many new connections.
func (cs *clientSet) shed() {
	cs.shedMu.Lock()
	defer cs.shedMu.Unlock()
	if time.Now().Before(cs.nextShed) {
		return
	}
	candidates, full, needed := cs.shedCandidates()
	if !needed {
		return
	}
	// Rank each connection by the number that its client would still hold when its turn comes.
	slices.SortFunc(candidates, func(a, b shedCandidate) int { return cmp.Compare(b.idle, a.idle) })
	earlier := map[clientKey]int{}
	for i := range candidates {
		c := &candidates[i]
		c.held -= earlier[c.client]
		earlier[c.client]++
	}
	slices.SortFunc(candidates, func(a, b shedCandidate) int { return cmp.Or(b.held-a.held, cmp.Compare(b.idle, a.idle)) })

	batch := max(1, cs.limit/100)
	for _, c := range candidates {
		excess := !c.client.proxy && c.held > cs.share()
		if (excess || full && c.idle >= shedGrace) && c.conn.state.Load() != connActive {
			_ = c.conn.Close() // nothing is left to deliver
			batch--
			if batch == 0 {
				return
			}
		}
	}
	cs.nextShed = time.Now().Add(shedBackoff)
}

func (cs *clientSet) shedCandidates() (candidates []shedCandidate, full, needed bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !cs.nearLimit() {
		return nil, false, false
	}
	now := time.Since(cs.created)
	for c, client := range cs.conns {
		if c.state.Load() != connActive {
			candidates = append(candidates, shedCandidate{c, client, cs.held[client], now - time.Duration(c.idleSince.Load())})
		}
	}
	return candidates, len(cs.conns) >= cs.limit, true
}
