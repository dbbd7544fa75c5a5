package dns

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"
)

var (
	podRange     = netip.MustParsePrefix("10.64.0.0/12")
	serviceRange = netip.MustParsePrefix("10.96.0.0/16")
)

func entries() map[string]Entry {
	host := func(name, addr string) Host {
		return Host{Name: name, Addr: netip.MustParseAddr(addr), Ports: []Port{{Name: "peer", Protocol: "tcp", Number: 7000}}}
	}
	return map[string]Entry{
		"web": {Name: "web.default.svc", Addrs: []netip.Addr{netip.MustParseAddr("10.96.0.7")}, Ports: []Port{{Name: "http", Protocol: "tcp", Number: 80}}},
		"db": {
			Name: "db.shop.svc", Addrs: []netip.Addr{netip.MustParseAddr("10.64.0.1"), netip.MustParseAddr("10.64.0.2")},
			Hosts: []Host{host("db-0", "10.64.0.1"), host("", "10.64.0.2")},
		},
		"out":   {Name: "out.default.svc", Alias: "example.com"},
		"other": {Name: "other.default.svc", Alias: "web.default.svc.cluster.local"},
		"none":  {Name: "none.default.svc"},
	}
}

// start runs a server on a loopback address and returns it with that address.
func start(t testing.TB, cfg Config) (*Server, string) {
	t.Helper()
	// The port must be free for both UDP and TCP. Other tests and their lingering connections use
	// 127.0.0.1, so the server listens on a different loopback address.
	probe, err := net.Listen("tcp4", "127.0.53.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := probe.Addr().(*net.TCPAddr).AddrPort()
	_ = probe.Close()
	cfg.Domain = "cluster.local"
	cfg.Addr = addr
	cfg.Pods = podRange
	cfg.Services = serviceRange
	s := New(cfg)
	s.Set(entries())
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	packets, streams, err := s.listen(ctx)
	if err != nil {
		t.Fatal(err)
	}
	go func() { done <- s.serve(ctx, packets, streams) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s, addr.String()
}

func query(t testing.TB, network, addr, name string, kind uint16) *dns.Msg {
	t.Helper()
	req := new(dns.Msg)
	req.SetQuestion(name, kind)
	c := dns.Client{Net: network, Timeout: 30 * time.Second}
	out, _, err := c.Exchange(req, addr)
	if err != nil {
		t.Fatalf("%s %s: %v", name, dns.TypeToString[kind], err)
	}
	return out
}

// summarize returns the response code of m followed by its sorted answer records.
func summarize(m *dns.Msg) []string {
	var out []string
	for _, rr := range m.Answer {
		out = append(out, strings.Join(strings.Fields(strings.TrimPrefix(rr.String(), rr.Header().Name)), " "))
	}
	slices.Sort(out)
	return append([]string{dns.RcodeToString[m.Rcode]}, out...)
}

func TestClusterNames(t *testing.T) {
	_, addr := start(t, Config{Host: netip.MustParseAddr("192.0.2.7")})
	tests := map[string]struct {
		name string
		kind uint16
		want []string
	}{
		"Service":                         {"web.default.svc.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.96.0.7"}},
		"mixed case":                      {"WeB.default.SVC.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.96.0.7"}},
		"no record of that type":          {"web.default.svc.cluster.local.", dns.TypeAAAA, []string{"NOERROR"}},
		"Service port":                    {"_http._tcp.web.default.svc.cluster.local.", dns.TypeSRV, []string{"NOERROR", "5 IN SRV 0 100 80 web.default.svc.cluster.local."}},
		"unknown port":                    {"_ftp._tcp.web.default.svc.cluster.local.", dns.TypeSRV, []string{"NXDOMAIN"}},
		"Service without addresses":       {"none.default.svc.cluster.local.", dns.TypeA, []string{"NOERROR"}},
		"headless Service":                {"db.shop.svc.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.64.0.1", "5 IN A 10.64.0.2"}},
		"headless Pod by name":            {"db-0.db.shop.svc.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.64.0.1"}},
		"headless Pod by address":         {"10-64-0-2.db.shop.svc.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.64.0.2"}},
		"headless ports":                  {"_peer._tcp.db.shop.svc.cluster.local.", dns.TypeSRV, []string{"NOERROR", "5 IN SRV 0 100 7000 10-64-0-2.db.shop.svc.cluster.local.", "5 IN SRV 0 100 7000 db-0.db.shop.svc.cluster.local."}},
		"Pod by address":                  {"10-64-9-1.shop.pod.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.64.9.1"}},
		"address outside the Pod range":   {"192-0-2-1.shop.pod.cluster.local.", dns.TypeA, []string{"NXDOMAIN"}},
		"unknown name":                    {"nope.default.svc.cluster.local.", dns.TypeA, []string{"NXDOMAIN"}},
		"existing namespace":              {"default.svc.cluster.local.", dns.TypeA, []string{"NOERROR"}},
		"unknown namespace":               {"nowhere.svc.cluster.local.", dns.TypeA, []string{"NXDOMAIN"}},
		"alias of a Service":              {"other.default.svc.cluster.local.", dns.TypeA, []string{"NOERROR", "5 IN A 10.96.0.7", "5 IN CNAME web.default.svc.cluster.local."}},
		"reverse Service":                 {"7.0.96.10.in-addr.arpa.", dns.TypePTR, []string{"NOERROR", "5 IN PTR web.default.svc.cluster.local."}},
		"reverse Pod":                     {"1.0.64.10.in-addr.arpa.", dns.TypePTR, []string{"NOERROR", "5 IN PTR db-0.db.shop.svc.cluster.local."}},
		"reverse unassigned":              {"9.9.64.10.in-addr.arpa.", dns.TypePTR, []string{"NXDOMAIN"}},
		"schema version":                  {"dns-version.cluster.local.", dns.TypeTXT, []string{"NOERROR", `5 IN TXT "1.1.0"`}},
		"zone transfer":                   {"cluster.local.", dns.TypeAXFR, []string{"REFUSED"}},
		"host":                            {"host.docker.internal.", dns.TypeA, []string{"NOERROR", "5 IN A 192.0.2.7"}},
		"host without AAAA":               {"host.docker.internal.", dns.TypeAAAA, []string{"NOERROR"}},
		"external name without upstreams": {"example.com.", dns.TypeA, []string{"SERVFAIL"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			for _, network := range []string{"udp", "tcp"} {
				if diff := cmp.Diff(tt.want, summarize(query(t, network, addr, tt.name, tt.kind))); diff != "" {
					t.Errorf("%s (-want +got):\n%s", network, diff)
				}
			}
		})
	}
}

func TestApplyTakesEffectImmediately(t *testing.T) {
	s, addr := start(t, Config{})
	s.Apply(map[string]Entry{"web": {Name: "web.default.svc", Addrs: []netip.Addr{netip.MustParseAddr("10.96.0.9")}}}, []string{"db"})
	for name, want := range map[string][]string{
		"web.default.svc.cluster.local.":            {"NOERROR", "5 IN A 10.96.0.9"},
		"_http._tcp.web.default.svc.cluster.local.": {"NXDOMAIN"},
		"db-0.db.shop.svc.cluster.local.":           {"NXDOMAIN"},
		"shop.svc.cluster.local.":                   {"NXDOMAIN"},
	} {
		if diff := cmp.Diff(want, summarize(query(t, "udp", addr, name, dns.TypeA))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
	if got := summarize(query(t, "udp", addr, "7.0.96.10.in-addr.arpa.", dns.TypePTR)); got[0] != "NXDOMAIN" {
		t.Errorf("released address: got %v, want NXDOMAIN", got)
	}
}

func TestLargeResponseTruncation(t *testing.T) {
	s, addr := start(t, Config{})
	e := Entry{Name: "many.default.svc"}
	for i := range 200 {
		e.Addrs = append(e.Addrs, netip.AddrFrom4([4]byte{10, 64, 1, byte(i)}))
	}
	s.Apply(map[string]Entry{"many": e}, nil)
	truncated := query(t, "udp", addr, "many.default.svc.cluster.local.", dns.TypeA)
	truncated.Compress = true
	if !truncated.Truncated || truncated.Len() > dns.MinMsgSize {
		t.Errorf("UDP: got %d bytes with truncated = %v, want a truncated response of at most 512 bytes", truncated.Len(), truncated.Truncated)
	}
	req := new(dns.Msg)
	req.SetQuestion("many.default.svc.cluster.local.", dns.TypeA)
	req.SetEdns0(4096, false)
	more, _, err := (&dns.Client{UDPSize: 4096, Timeout: 30 * time.Second}).Exchange(req, addr)
	if err != nil || !more.Truncated || len(more.Answer) <= len(truncated.Answer) || more.IsEdns0() == nil {
		t.Errorf("EDNS: got %d answers (%d without EDNS) and error %v, want a truncated EDNS response with more answers", len(more.Answer), len(truncated.Answer), err)
	}
	if full := query(t, "tcp", addr, "many.default.svc.cluster.local.", dns.TypeA); len(full.Answer) != 200 {
		t.Errorf("TCP: %d answers, want 200", len(full.Answer))
	}
}

// upstream starts a UDP server that responds with answer, and returns its address.
func upstream(t *testing.T, answer func(req *dns.Msg) *dns.Msg) string {
	t.Helper()
	p, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := &dns.Server{PacketConn: p, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) { _ = w.WriteMsg(answer(req)) })}
	go func() { _ = srv.ActivateAndServe() }()
	t.Cleanup(func() { _ = p.Close() })
	return p.LocalAddr().String()
}

// replyWithA responds to any query with one A record that has a TTL of one minute.
func replyWithA(req *dns.Msg) *dns.Msg {
	out := new(dns.Msg)
	out.SetReply(req)
	out.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: req.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 60}, A: net.IPv4(192, 0, 2, 1)}}
	return out
}

func TestForwardedQueriesAreMergedAndCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var queries atomic.Int64
		s := resolver(func(req *dns.Msg) *dns.Msg {
			queries.Add(1)
			<-release
			return replyWithA(req)
		})
		now := time.Now()
		s.forwarder.now = func() time.Time { return now }
		req := new(dns.Msg)
		req.SetQuestion("Example.com.", dns.TypeA)
		got := make(chan *dns.Msg, 10)
		for range 10 {
			go func() { got <- s.answer(netip.MustParseAddr("10.64.0.1"), req) }()
		}
		synctest.Wait() // all ten are waiting for the upstream
		close(release)
		for range 10 {
			if m := <-got; len(m.Answer) != 1 || m.Answer[0].Header().Name != "Example.com." {
				t.Errorf("got response %v, want one A record", m)
			}
		}
		now = now.Add(20 * time.Second)
		if m := s.answer(netip.MustParseAddr("10.64.0.2"), req); m.Answer[0].Header().Ttl != 40 {
			t.Errorf("TTL after 20s = %d, want 40", m.Answer[0].Header().Ttl)
		}
		if n := queries.Load(); n != 1 {
			t.Errorf("upstream was queried %d times, want 1", n)
		}
		before := queries.Load()
		now = now.Add(maxCacheTTL)
		s.answer(netip.MustParseAddr("10.64.0.2"), req)
		if queries.Load() != before+1 {
			t.Error("an expired response was served from the cache")
		}
	})
}

func TestUnresponsiveUpstreamIsSkipped(t *testing.T) {
	up := upstream(t, replyWithA)
	dead, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = dead.Close() // the port now refuses queries
	s := New(Config{Domain: "cluster.local", Upstreams: func() []string { return []string{dead.LocalAddr().String(), up} }})
	req := new(dns.Msg)
	req.SetQuestion("example.com.", dns.TypeA)
	if m := s.answer(netip.Addr{}, req); len(m.Answer) != 1 {
		t.Errorf("got response %v, want one A record", m)
	}
}

func TestShortNameIsNotForwarded(t *testing.T) {
	up := upstream(t, replyWithA)
	s := New(Config{Domain: "cluster.local", Upstreams: func() []string { return []string{up} }})
	s.Set(entries())
	for question, want := range map[dns.Question]string{
		{Name: "none.", Qtype: dns.TypeA}:             "NXDOMAIN",
		{Name: "None.default.", Qtype: dns.TypeAAAA}:  "NXDOMAIN",
		{Name: "none.default.svc.", Qtype: dns.TypeA}: "NXDOMAIN",
		{Name: "example.com.", Qtype: dns.TypeA}:      "NOERROR",
		{Name: "com.", Qtype: dns.TypeNS}:             "NOERROR",
	} {
		req := new(dns.Msg)
		req.SetQuestion(question.Name, question.Qtype)
		if got := dns.RcodeToString[s.answer(netip.Addr{}, req).Rcode]; got != want {
			t.Errorf("%s %s = %s, want %s", question.Name, dns.TypeToString[question.Qtype], got, want)
		}
	}
}

func TestRateLimitIsPerClient(t *testing.T) {
	a := newRateLimiter()
	now := time.Now()
	flooder, quiet := netip.MustParseAddr("10.64.0.1"), netip.MustParseAddr("10.64.0.2")
	passed := 0
	for range 10 * queryBurst {
		if a.allow(flooder, now) {
			passed++
		}
	}
	if passed != queryBurst {
		t.Errorf("allowed %d queries of a flood, want %d", passed, queryBurst)
	}
	if !a.allow(quiet, now) {
		t.Error("another client was rate limited")
	}
	if !a.allow(flooder, now.Add(time.Second)) {
		t.Error("still rate limited after one second")
	}
}

func FuzzAnswer(f *testing.F) {
	s := New(Config{Domain: "cluster.local", Pods: podRange, Services: serviceRange})
	s.Set(entries())
	for _, name := range []string{"web.default.svc.cluster.local.", "1.0.64.10.in-addr.arpa.", ".", "10-64-0-1.x.pod.cluster.local."} {
		m := new(dns.Msg)
		m.SetQuestion(name, dns.TypeA)
		m.SetEdns0(1232, true)
		b, err := m.Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		req := new(dns.Msg)
		if req.Unpack(b) != nil {
			return
		}
		if out := s.answer(netip.MustParseAddr("10.64.0.1"), req); out != nil {
			out.Truncate(512)
			if _, err := out.Pack(); err != nil && len(req.Question) == 1 {
				if _, reqErr := req.Pack(); reqErr == nil {
					t.Errorf("cannot pack response: %v\n%v", err, req)
				}
			}
		}
	})
}

func BenchmarkQuestions(b *testing.B) {
	_, addr := start(b, Config{})
	req := new(dns.Msg)
	req.SetQuestion("web.default.svc.cluster.local.", dns.TypeA)
	wire, err := req.Pack()
	if err != nil {
		b.Fatal(err)
	}
	b.SetParallelism(8)
	var clients atomic.Int32
	b.RunParallel(func(pb *testing.PB) {
		d := net.Dialer{LocalAddr: &net.UDPAddr{IP: net.IPv4(127, 0, 1, byte(clients.Add(1)))}} // the rate limit is per address
		c, err := d.Dial("udp4", addr)
		if err != nil {
			b.Error(err)
			return
		}
		defer c.Close()
		buf := make([]byte, 512)
		for pb.Next() {
			if _, err := c.Write(wire); err != nil {
				b.Error(err)
				return
			}
			_ = c.SetReadDeadline(time.Now().Add(2 * time.Second))
			if _, err := c.Read(buf); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "questions/s")
}

func TestClosedClientIsNotForwarded(t *testing.T) {
	var queries atomic.Int64
	s := resolver(func(req *dns.Msg) *dns.Msg {
		queries.Add(1)
		return replyWithA(req)
	})
	s.Set(map[string]Entry{
		"db":   {Name: "db.shop.svc", Addrs: addrs("10.96.0.1")},
		"mail": {Name: "mail.shop.svc", Alias: "mail.example.com"},
	})
	clients := addrs("10.64.0.1", "10.64.0.2")
	s.SetClients(map[netip.Addr]Client{clients[0]: {Namespace: "shop", Networks: []string{"default"}}})
	expect := func(name string, want int) {
		t.Helper()
		for _, client := range clients {
			if got := s.answer(client, new(dns.Msg).SetQuestion(name, dns.TypeA)).Rcode; got != want {
				t.Errorf("%s from %s: got code %d, want %d", name, client, got, want)
			}
		}
	}

	s.SetClosed(map[netip.Addr]ClosedClient{clients[0]: {}, clients[1]: {}})
	expect("db.shop.svc.cluster.local.", dns.RcodeSuccess)
	expect("mail.shop.svc.cluster.local.", dns.RcodeServerFailure)
	expect("www.example.com.", dns.RcodeServerFailure)
	if n := queries.Load(); n > 0 {
		t.Errorf("the upstream got %d queries, want none", n)
	}

	s.SetClosed(nil)
	expect("www.example.com.", dns.RcodeSuccess)
}
