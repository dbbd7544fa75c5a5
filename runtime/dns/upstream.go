package dns

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Clients time out after about five seconds, and UDP packets get lost. A silent upstream is
// therefore queried again, in parallel with the others.
const (
	forwardTimeout  = 4500 * time.Millisecond // across all upstreams
	tcpQueryTimeout = 1500 * time.Millisecond // for the TCP retry of a truncated response
	ednsRounds      = 2                       // later rounds omit EDNS, which some upstreams drop
)

// roundDelays is, for each round, how long to wait for one upstream before querying the next. The
// first response for a name can be slow, because the upstream has to query other servers.
var roundDelays = []time.Duration{500 * time.Millisecond, 800 * time.Millisecond, 1200 * time.Millisecond, forwardTimeout}

// queryAll queries the upstreams in turn, for several rounds, until one answers. It starts with the
// one that answered most recently, so that a dead upstream delays only one query. If there is no
// answer, responded reports whether every upstream returned a failure, as opposed to timing out.
func (f *forwarder) queryAll(q dns.Question) (msg *dns.Msg, responded bool) {
	upstreams := slices.DeleteFunc(slices.Clone(f.cfg.Upstreams()), func(addr string) bool {
		at, err := netip.ParseAddrPort(addr)
		return err == nil && at == f.cfg.Addr // do not forward to this server
	})
	f.mu.Lock()
	last := f.last
	f.mu.Unlock()
	if at := slices.Index(upstreams, last); at > 0 {
		upstreams[0], upstreams[at] = upstreams[at], upstreams[0]
	}
	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout) // shared by all waiting clients, so it must outlive the first client's query
	defer cancel()
	type outcome struct {
		msg  *dns.Msg
		addr string
	}
	results := make(chan outcome)
	refused := map[string]bool{}
	pending := 0
	for round, wait := range roundDelays {
		for _, addr := range upstreams {
			if refused[addr] {
				continue
			}
			pending++
			go func() {
				res := outcome{f.queryOne(ctx, q, addr, round < ednsRounds), addr}
				select {
				case results <- res:
				case <-ctx.Done():
				}
			}()
			next := time.NewTimer(wait)
			for waiting := true; waiting && pending > 0; {
				select {
				case <-ctx.Done():
					next.Stop()
					return nil, false
				case <-next.C:
					waiting = false
				case res := <-results:
					pending--
					if isAnswer(res.msg) {
						next.Stop()
						f.mu.Lock()
						f.last = res.addr
						f.mu.Unlock()
						return res.msg, true
					}
					refused[res.addr] = refused[res.addr] || res.msg != nil
					waiting = res.addr != addr
				}
			}
			next.Stop()
		}
	}
	return nil, len(refused) == len(upstreams)
}

// isAnswer reports whether msg is a result, as opposed to SERVFAIL or REFUSED.
func isAnswer(msg *dns.Msg) bool {
	return msg != nil && msg.Rcode != dns.RcodeServerFailure && msg.Rcode != dns.RcodeRefused
}

// queryOne queries one upstream and returns nil if the upstream does not respond. If the response
// is truncated, the query is retried over TCP. If that retry fails, the truncated response is
// returned.
func (f *forwarder) queryOne(ctx context.Context, q dns.Question, addr string, edns bool) *dns.Msg {
	msg := f.exchange(ctx, q, "udp", addr, edns)
	if msg != nil && edns && (msg.Rcode == dns.RcodeFormatError || msg.Rcode == dns.RcodeNotImplemented) {
		edns = false // the upstream predates EDNS
		msg = f.exchange(ctx, q, "udp", addr, edns)
	}
	if msg == nil || !msg.Truncated {
		return msg
	}
	ctx, cancel := context.WithTimeout(ctx, tcpQueryTimeout)
	defer cancel()
	if full := f.exchange(ctx, q, "tcp", addr, edns); isAnswer(full) {
		return full
	}
	return msg
}

func (f *forwarder) exchange(ctx context.Context, q dns.Question, network, addr string, edns bool) *dns.Msg {
	req := new(dns.Msg)
	req.SetQuestion(q.Name, q.Qtype)
	if edns {
		req.SetEdns0(maxUDP, false)
	}
	raw, err := f.cfg.Dial(ctx, network, addr)
	if err != nil {
		return nil
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })()
	conn := &dns.Conn{Conn: raw, UDPSize: 4096}
	if err := conn.WriteMsg(req); err != nil {
		return nil
	}
	for {
		msg, err := conn.ReadMsg()
		if err != nil {
			return nil
		}
		if msg.Id == req.Id && msg.Response && matchesQuestion(msg, q) {
			return msg
		}
		if network == "tcp" {
			return nil
		} // a UDP packet may be stray or spoofed, so wait for the real response
	}
}

// matchesQuestion reports whether msg is a response to q. A server that could not parse the query
// may omit the question.
func matchesQuestion(msg *dns.Msg, q dns.Question) bool {
	if len(msg.Question) == 0 {
		return msg.Rcode == dns.RcodeFormatError || msg.Rcode == dns.RcodeNotImplemented
	}
	return len(msg.Question) == 1 && strings.EqualFold(msg.Question[0].Name, q.Name) && msg.Question[0].Qtype == q.Qtype
}
