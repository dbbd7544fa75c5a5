package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestReverseLookupWithSeveralOwners(t *testing.T) {
	s, addr := start(t, Config{})
	addr1, vip := netip.MustParseAddr("10.64.0.9"), netip.MustParseAddr("10.96.0.9")
	host := []Host{{Name: "db-0", Addr: addr1}}
	name := func(when string, target netip.Addr, want ...string) {
		t.Helper()
		question, err := dns.ReverseAddr(target.String())
		if err != nil {
			t.Fatal(err)
		}
		if got := summarize(query(t, "udp", addr, question, dns.TypePTR)); !slices.Equal(got, want) {
			t.Errorf("%s: %s = %v, want %v", when, target, got, want)
		}
	}
	s.Apply(map[string]Entry{
		"a": {Name: "a.default.svc", Addrs: []netip.Addr{addr1}, Hosts: host},
		"b": {Name: "b.default.svc", Addrs: []netip.Addr{addr1}, Hosts: host},
		"c": {Name: "c.default.svc", Addrs: []netip.Addr{vip}, Hosts: host},
	}, nil)
	name("three owners", addr1, "NOERROR", "5 IN PTR db-0.a.default.svc.cluster.local.")
	name("entry with hosts", vip, "NOERROR", "5 IN PTR c.default.svc.cluster.local.")
	s.Apply(nil, []string{"a"})
	name("two owners", addr1, "NOERROR", "5 IN PTR db-0.b.default.svc.cluster.local.")
	s.Apply(nil, []string{"b", "c"})
	name("no owner", addr1, "NXDOMAIN")
	name("no owner", vip, "NXDOMAIN")
}

func TestAliasReturnsTargetRcode(t *testing.T) {
	s, addr := start(t, Config{Upstreams: func() []string { return nil }})
	s.Apply(map[string]Entry{
		"lost": {Name: "lost.default.svc", Alias: "nope.default.svc.cluster.local"},
		"mute": {Name: "mute.default.svc", Alias: "example.com"},
	}, nil)
	for name, want := range map[string][]string{
		"lost.default.svc.cluster.local.": {"NXDOMAIN", "5 IN CNAME nope.default.svc.cluster.local."},
		"mute.default.svc.cluster.local.": {"SERVFAIL", "5 IN CNAME example.com."},
	} {
		if got := summarize(query(t, "udp", addr, name, dns.TypeA)); !slices.Equal(got, want) {
			t.Errorf("%s = %v, want %v", name, got, want)
		}
	}
}

func TestExtraNames(t *testing.T) {
	s, addr := start(t, Config{})
	addr1, addr2 := netip.MustParseAddr("10.64.0.9"), netip.MustParseAddr("10.64.0.10")
	name := func(when, target string, want ...string) {
		t.Helper()
		if got := summarize(query(t, "udp", addr, target+".shop.svc.cluster.local.", dns.TypeA)); !slices.Equal(got, want) {
			t.Errorf("%s: %s = %v, want %v", when, target, got, want)
		}
	}
	s.Apply(map[string]Entry{
		"db":    {Name: "db.shop.svc", Addrs: []netip.Addr{addr1}, Also: []string{"my_DB.shop.svc", "cache.shop.svc", "shared.shop.svc"}},
		"cache": {Name: "cache.shop.svc", Addrs: []netip.Addr{addr2}, Also: []string{"shared.shop.svc"}},
	}, nil)
	name("initial", "my_db", "NOERROR", "5 IN A 10.64.0.9")
	name("owned by another entry", "cache", "NOERROR", "5 IN A 10.64.0.10")
	name("two owners", "shared", "NOERROR", "5 IN A 10.64.0.10")
	s.Apply(map[string]Entry{"db": {Name: "db.shop.svc", Addrs: []netip.Addr{addr2}, Also: []string{"cache.shop.svc"}}}, []string{"cache"})
	name("removed", "my_db", "NXDOMAIN")
	name("other entry deleted", "cache", "NOERROR", "5 IN A 10.64.0.10")
	s.Apply(nil, []string{"db"})
	name("no owner", "cache", "NXDOMAIN")
}

func TestNegativeResponseHasSOA(t *testing.T) {
	_, addr := start(t, Config{})
	for _, tt := range []struct {
		name string
		kind uint16
		zone string
	}{
		{"nope.default.svc.cluster.local.", dns.TypeA, "cluster.local."},
		{"web.default.svc.cluster.local.", dns.TypeAAAA, "cluster.local."},
		{"99.99.64.10.in-addr.arpa.", dns.TypePTR, "64.10.in-addr.arpa."},
		{"7.0.96.10.in-addr.arpa.", dns.TypeA, "96.10.in-addr.arpa."},
	} {
		m := query(t, "udp", addr, tt.name, tt.kind)
		if len(m.Ns) != 1 || m.Ns[0].Header().Rrtype != dns.TypeSOA || m.Ns[0].Header().Name != tt.zone {
			t.Errorf("%s %s: authority %v, want the SOA of %s", tt.name, dns.TypeToString[tt.kind], m.Ns, tt.zone)
		}
	}
	for kind, want := range map[uint16]string{dns.TypeSOA: "SOA", dns.TypeNS: "NS"} {
		if m := query(t, "udp", addr, "cluster.local.", kind); len(m.Answer) != 1 || dns.TypeToString[m.Answer[0].Header().Rrtype] != want {
			t.Errorf("%s query for cluster.local. returned %v, want one record of that type", want, m.Answer)
		}
	}
}

func TestExtendedRcodeWithoutEDNS(t *testing.T) {
	up := upstream(t, func(m *dns.Msg) *dns.Msg {
		out := new(dns.Msg)
		out.SetRcode(m, dns.RcodeBadCookie)
		out.SetEdns0(1232, false)
		return out
	})
	_, addr := start(t, Config{Upstreams: func() []string { return []string{up} }})
	if got := fmt.Sprint(summarize(query(t, "udp", addr, "example.com.", dns.TypeA))); got != "[SERVFAIL]" {
		t.Errorf("got %s, want SERVFAIL", got)
	}
}

func TestDeadUpstreamIsTriedOnce(t *testing.T) {
	up := upstream(t, replyWithA)
	var queried []string
	s := New(Config{
		Domain: "cluster.local", Upstreams: func() []string { return []string{"192.0.2.53:53", up} },
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			queried = append(queried, addr)
			if addr != up {
				return nil, errors.New("connection refused")
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	})
	for i := range 5 {
		req := new(dns.Msg)
		req.SetQuestion(fmt.Sprintf("n%d.example.com.", i), dns.TypeA)
		if m := s.answer(netip.Addr{}, req); len(m.Answer) != 1 {
			t.Fatalf("got response %v, want one A record", m)
		}
	}
	if want := []string{"192.0.2.53:53", up, up, up, up, up}; !slices.Equal(queried, want) {
		t.Errorf("queried %v, want %v", queried, want)
	}
}

func TestCacheIsBounded(t *testing.T) {
	f := newForwarder(Config{})
	big := new(dns.Msg)
	for range 500 {
		big.Answer = append(big.Answer, &dns.TXT{Hdr: rrHeader("example.com.", dns.TypeTXT), Txt: []string{strings.Repeat("x", 100)}})
	}
	for i := range 300 {
		q := dns.Question{Name: fmt.Sprintf("n%d.example.com.", i), Qtype: dns.TypeTXT, Qclass: dns.ClassINET}
		f.store(q, big)
		f.store(q, big) // must not be counted twice
		if _, ok := f.cache[q]; !ok {
			t.Fatalf("%s is not cached", q.Name)
		}
	}
	sum := 0
	for _, k := range f.cache {
		sum += k.bytes
	}
	if sum != f.bytes || sum > maxBytes || len(f.cache) < 10 {
		t.Errorf("cache has %d responses totaling %d bytes, counted as %d; limit is %d", len(f.cache), sum, f.bytes, maxBytes)
	}
}

func TestRateLimitWithFullClientTable(t *testing.T) {
	a := newRateLimiter()
	now := time.Now()
	addr := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 64, byte(i >> 8), byte(i)}) }
	for i := range 2 * maxClients {
		a.allow(addr(i), now)
	}
	if len(a.buckets) > maxClients {
		t.Errorf("tracking %d clients, want at most %d", len(a.buckets), maxClients)
	}
	flooder := addr(3 * maxClients)
	passed := 0
	for range 3 * queryBurst {
		if a.allow(flooder, now) {
			passed++
		}
	}
	if passed != queryBurst {
		t.Errorf("allowed %d queries of a flood, want %d", passed, queryBurst)
	}
}

func TestSingleLabelUsesClientNamespace(t *testing.T) {
	s, _ := start(t, Config{})
	for src, want := range map[string][]string{
		"10.64.0.1": {"NOERROR", "5 IN A 10.64.0.1", "5 IN A 10.64.0.2"}, // an endpoint of db
		"10.64.0.7": {"NXDOMAIN"},                                        // in no Service, so its namespace is unknown
	} {
		req := new(dns.Msg)
		req.SetQuestion("DB.", dns.TypeA)
		out := s.answer(netip.MustParseAddr(src), req)
		if got := summarize(out); !slices.Equal(got, want) {
			t.Errorf("response to %s = %v, want %v", src, got, want)
		}
		for _, rr := range out.Answer {
			if rr.Header().Name != "DB." {
				t.Errorf("record name = %s, want DB.", rr.Header().Name)
			}
		}
	}
}
