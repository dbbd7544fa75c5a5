package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// HostName resolves to the node that the Pod runs on, as it does in Docker.
const HostName = "host.docker.internal"

// Config is the configuration of a Server.
type Config struct {
	Domain string         // cluster domain, such as "cluster.local"
	Addr   netip.AddrPort // listen address for UDP and TCP
	// Pods and Services are the cluster's address ranges. Reverse lookups in them are never
	// forwarded.
	Pods, Services netip.Prefix
	// Host is the node's address, which containers resolve as [HostName]. If it is unset, that name
	// gets no special treatment.
	Host netip.Addr
	// Upstreams returns the resolvers for external names, as host:port. If there are none, external
	// queries fail. It may be called for every external query.
	Upstreams func() []string
	// Dial connects to an upstream. If it is nil, the host's network is used.
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	Logger *slog.Logger
}

const (
	// maxUDP is the maximum size of a UDP response in bytes, even if the client accepts more.
	// Larger responses are fragmented, and fragments are often lost.
	maxUDP = 1232
	// udpSockets is the number of sockets that share the port, to reduce contention between cores.
	udpSockets = 2
	// Limits on TCP connections, in total and per client.
	maxTCPConns          = 256
	maxTCPConnsPerClient = 32
	tcpIdleTimeout       = 8 * time.Second
)

// Server is the cluster DNS server. It has no records until the first call to Set.
type Server struct {
	cfg       Config
	log       *slog.Logger
	zone      *zone
	forwarder *forwarder
	limiter   *rateLimiter
	clients   clients
	closed    closedClients
}

// New returns a Server. It does not listen until Run is called.
func New(cfg Config) *Server {
	if cfg.Upstreams == nil {
		cfg.Upstreams = func() []string { return nil }
	}
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Server{cfg: cfg, log: cfg.Logger.With("component", "dns"), zone: newZone(cfg.Domain), forwarder: newForwarder(cfg), limiter: newRateLimiter()}
}

// Set replaces all entries, which are keyed by owner.
func (s *Server) Set(all map[string]Entry) { s.zone.set(all) }

// Apply deletes the entries in deleted, and adds or replaces those in put. Its cost does not depend
// on the number of other entries.
func (s *Server) Apply(put map[string]Entry, deleted []string) { s.zone.apply(put, deleted) }

// Run serves queries until ctx is done. If it cannot listen, it keeps retrying.
func (s *Server) Run(ctx context.Context) error {
	for {
		udpConns, tcpListener, err := s.listen(ctx)
		if err == nil {
			return s.serve(ctx, udpConns, tcpListener)
		}
		s.log.Warn("cannot listen for DNS queries; retrying", "addr", s.cfg.Addr, "err", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}

func (s *Server) listen(ctx context.Context) (udpConns []net.PacketConn, tcpListener net.Listener, err error) {
	control := func(_, _ string, c syscall.RawConn) error {
		var errs error
		err := c.Control(func(fd uintptr) {
			errs = errors.Join(
				unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1),
				unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1),
			)
		})
		return errors.Join(err, errs)
	}
	lc := net.ListenConfig{Control: control}
	defer func() {
		if err != nil {
			for _, p := range udpConns {
				_ = p.Close() // not in use yet
			}
		}
	}()
	for range udpSockets {
		p, err := lc.ListenPacket(ctx, "udp4", s.cfg.Addr.String())
		if err != nil {
			return udpConns, nil, err
		}
		udpConns = append(udpConns, p)
	}
	tcpListener, err = lc.Listen(ctx, "tcp4", s.cfg.Addr.String())
	return udpConns, tcpListener, err
}

func (s *Server) serve(ctx context.Context, udpConns []net.PacketConn, tcpListener net.Listener) error {
	group, ctx := errgroup.WithContext(ctx)
	var servers []*dns.Server
	for _, p := range udpConns {
		servers = append(servers, &dns.Server{PacketConn: p, Handler: s, UDPSize: 4096})
	}
	servers = append(servers, &dns.Server{
		Listener: &limitListener{Listener: tcpListener, limiter: s.limiter}, Handler: s, ReadTimeout: 2 * time.Second,
		IdleTimeout: func() time.Duration { return tcpIdleTimeout },
	})
	for _, srv := range servers {
		group.Go(func() error {
			if err := srv.ActivateAndServe(); err != nil && ctx.Err() == nil {
				return fmt.Errorf("serve DNS: %w", err)
			}
			return nil
		})
	}
	group.Go(func() error {
		<-ctx.Done()
		for _, srv := range servers {
			_ = srv.Shutdown() // fails if the server has not started
		}
		for _, p := range udpConns {
			_ = p.Close()
		}
		_ = tcpListener.Close()
		return nil
	})
	return group.Wait()
}

// ServeDNS handles one query.
func (s *Server) ServeDNS(w dns.ResponseWriter, req *dns.Msg) {
	defer func() { // a malformed packet must not crash the agent
		if p := recover(); p != nil {
			s.log.Error("panic while handling a DNS query", "panic", p)
		}
	}()
	var src netip.Addr
	isTCP := false
	switch from := w.RemoteAddr().(type) {
	case *net.TCPAddr:
		src = from.AddrPort().Addr().Unmap()
		isTCP = true
	case *net.UDPAddr:
		src = from.AddrPort().Addr().Unmap()
	}
	if !s.limiter.allow(src, time.Now()) {
		return // responding would add to the flood
	}
	out := s.answer(src, req)
	if out == nil {
		return
	}
	size := dns.MaxMsgSize
	if !isTCP {
		size = dns.MinMsgSize
		if opt := req.IsEdns0(); opt != nil {
			size = min(max(int(opt.UDPSize()), dns.MinMsgSize), maxUDP)
		}
	}
	if req.IsEdns0() != nil && out.IsEdns0() == nil {
		out.SetEdns0(maxUDP, false)
	}
	if out.Rcode > 15 && out.IsEdns0() == nil { // extended codes need EDNS
		out.Rcode = dns.RcodeServerFailure
	}
	out.Compress = true
	out.Truncate(size)
	out.Truncated = out.Truncated && !isTCP // a TCP client has no larger transport to retry on
	_ = w.WriteMsg(out)                     // the client may have disconnected
}

// answer returns the response to req, or nil if none should be sent.
func (s *Server) answer(src netip.Addr, req *dns.Msg) *dns.Msg {
	out := new(dns.Msg)
	out.SetReply(req)
	out.RecursionAvailable = true
	if req.Response {
		return nil
	}
	if req.Opcode != dns.OpcodeQuery {
		out.Rcode = dns.RcodeNotImplemented
		return out
	}
	if len(req.Question) != 1 {
		out.Rcode = dns.RcodeFormatError
		return out
	}
	if opt := req.IsEdns0(); opt != nil && opt.Version() != 0 {
		out.SetEdns0(maxUDP, false)
		out.Rcode = dns.RcodeBadVers
		return out
	}
	q := req.Question[0]
	switch {
	case q.Qclass != dns.ClassINET, q.Qtype == dns.TypeAXFR, q.Qtype == dns.TypeIXFR:
		out.Rcode = dns.RcodeRefused
		return out
	}
	name := dns.CanonicalName(q.Name)
	if s.zone.contains(name) {
		s.answerLocal(src, out, q)
		return out
	}
	client := s.clients.get(src)
	if client != nil && s.answerScoped(client, src, out, q) {
		return out
	}
	if name == HostName+"." && s.cfg.Host.Is4() {
		if q.Qtype == dns.TypeA {
			out.Answer = []dns.RR{&dns.A{Hdr: rrHeader(q.Name, dns.TypeA), A: s.cfg.Host.AsSlice()}}
		} else {
			out.Ns = []dns.RR{soa(name)}
		}
		return out
	}
	if addr, ok := parseReverseName(name); ok {
		if target, known := s.zone.pointer(addr); known {
			out.Authoritative = true
			if q.Qtype == dns.TypePTR {
				out.Answer = []dns.RR{&dns.PTR{Hdr: rrHeader(q.Name, dns.TypePTR), Ptr: target}}
			} else {
				out.Ns = []dns.RR{soa(reverseZone(addr))}
			}
			return out
		}
		if s.cfg.Pods.Contains(addr) || s.cfg.Services.Contains(addr) {
			out.Authoritative = true
			out.Rcode = dns.RcodeNameError
			out.Ns = []dns.RR{soa(reverseZone(addr))}
			return out
		}
	}
	if client != nil {
		s.answerUnscoped(client, src, out, req)
		return out
	}
	if fqdn := s.zone.expandLabel(src, name); fqdn != "" {
		s.answerLocalAs(fqdn, src, out, q)
		return out
	}
	short, clusterOnly := s.zone.isShortName(name, q.Qtype)
	if !clusterOnly {
		s.forward(s.forwarder, src, out, req)
	}
	if clusterOnly || short && out.Rcode == dns.RcodeServerFailure {
		out.Rcode = dns.RcodeNameError
		out.Ns = []dns.RR{s.zone.rootSOA()}
	}
	return out
}

// answerLocal answers a query for a cluster name.
func (s *Server) answerLocal(src netip.Addr, out *dns.Msg, q dns.Question) {
	a := s.zone.lookup(q, s.cfg.Pods)
	out.Authoritative = true
	out.Rcode = a.rcode
	out.Answer = a.rrs
	out.Extra = a.extra
	if a.follow != "" {
		next := new(dns.Msg)
		next.SetQuestion(a.follow, q.Qtype)
		if s.zone.contains(a.follow) { // follow one CNAME; the client follows longer chains
			b := s.zone.lookup(next.Question[0], s.cfg.Pods)
			out.Rcode = b.rcode
			out.Answer = append(out.Answer, b.rrs...)
		} else if found := s.resolveUpstream(s.forwarder, src, next); found != nil {
			out.Rcode = found.Rcode
			out.Answer = append(out.Answer, found.Answer...)
		} else {
			out.Rcode = dns.RcodeServerFailure // a bare CNAME would imply that the target has no records
		}
	}
	if len(out.Answer) == 0 {
		out.Ns = []dns.RR{soa(s.zone.domain)}
	}
}

// forward answers a query from the upstreams.
func (s *Server) forward(via *forwarder, src netip.Addr, out, req *dns.Msg) {
	if !req.RecursionDesired {
		out.Rcode = dns.RcodeRefused
		return
	}
	found := s.resolveUpstream(via, src, req)
	if found == nil {
		out.Rcode = dns.RcodeServerFailure
		return
	}
	out.Rcode = found.Rcode
	out.Truncated = found.Truncated
	out.Answer = found.Answer
	out.Ns = found.Ns
	for _, rr := range found.Extra {
		if rr.Header().Rrtype != dns.TypeOPT {
			out.Extra = append(out.Extra, rr)
		}
	}
}

// limitListener limits the number of TCP connections.
type limitListener struct {
	net.Listener
	limiter *rateLimiter
}

// Accept returns the next connection that is within the limits, and closes the others.
func (l *limitListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		addr, _ := netip.ParseAddrPort(c.RemoteAddr().String())
		if !l.limiter.acquireConn(addr.Addr()) {
			_ = c.Close()
			continue
		}
		return &limitConn{Conn: c, close: sync.OnceFunc(func() { l.limiter.releaseConn(addr.Addr()) })}, nil
	}
}

type limitConn struct {
	net.Conn
	close func()
}

// Close closes the connection and releases its slot.
func (c *limitConn) Close() error {
	c.close()
	return c.Conn.Close()
}
