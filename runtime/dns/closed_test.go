package dns

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

var closedAddr = netip.MustParseAddr("10.64.0.1")

// newClosedServer has the service db, and a closed Pod job-x with the search domain lan.
func newClosedServer(ndots int) *Server {
	s := New(Config{Domain: "cluster.local", Pods: podRange, Services: serviceRange})
	s.Set(map[string]Entry{
		"db":   scopedEntry("shop", "db", "10.96.0.1", "default", "db.example.com"),
		"smtp": {Name: "smtp.shop.svc", Alias: "smtp.example.com"},
	})
	s.SetClients(map[netip.Addr]Client{closedAddr: {Namespace: "shop", Networks: []string{"default"}}})
	s.SetClosed(map[netip.Addr]ClosedClient{
		closedAddr: {ID: "a", Namespace: "shop", Hostnames: []string{"job-x"}, Resolv: fmt.Sprint("search lan\noptions ndots:", ndots)},
	})
	return s
}

func askClosed(s *Server, name string, qtype uint16) {
	s.answer(closedAddr, new(dns.Msg).SetQuestion(name+".", qtype))
}

func TestOnlyExternalNamesAreCounted(t *testing.T) {
	for _, tt := range []struct {
		name  string
		qtype uint16
		ndots int
		want  string
	}{
		{name: "API.example.com", qtype: dns.TypeA, want: "api.example.com"},
		{name: "db.example.org", qtype: dns.TypeA, want: "db.example.org"},
		{name: "db.example.com", qtype: dns.TypeTXT, want: "db.example.com"},
		{name: "smtp", qtype: dns.TypeA, want: "smtp.example.com"},
		{name: "nas.lan", qtype: dns.TypeA, want: "nas.lan"},
		{name: "db.lan", qtype: dns.TypeA, want: "db.lan"},
		{name: "db.lan", qtype: dns.TypeMX, want: "db.lan"},
		{name: "1.2.0.192.in-addr.arpa", qtype: dns.TypePTR, want: "1.2.0.192.in-addr.arpa"},
		{name: "<b>.example.com", qtype: dns.TypeA, want: "?b?.example.com"},

		{name: "db", qtype: dns.TypeA},
		{name: "missing", qtype: dns.TypeA},
		{name: "db.shop", qtype: dns.TypeA},
		{name: "db.lan", qtype: dns.TypeAAAA},
		{name: "db.lan", qtype: dns.TypeA, ndots: 1},
		{name: "db.example.com.lan", qtype: dns.TypeAAAA},
		{name: "job-x.lan", qtype: dns.TypeA},
		{name: "_grpc_config.db", qtype: dns.TypeTXT},
		{name: "_grpclb._tcp.db.lan", qtype: dns.TypeSRV},
		{name: "9.0.64.10.in-addr.arpa", qtype: dns.TypePTR},
		{name: "1.0.2.240.in-addr.arpa", qtype: dns.TypePTR},
		{name: "1.1.254.169.in-addr.arpa", qtype: dns.TypePTR},
		{name: "1" + strings.Repeat(".0", 31) + ".ip6.arpa", qtype: dns.TypePTR},
	} {
		s := newClosedServer(tt.ndots)
		askClosed(s, tt.name, tt.qtype)

		var want []Refused
		if tt.want != "" {
			want = []Refused{{Client: closedAddr, Name: tt.want, Count: 1}}
		}
		if got := s.TakeRefused(); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s %s with ndots:%d: got %v, want %v", dns.TypeToString[tt.qtype], tt.name, tt.ndots, got, want)
		}
	}
}

func TestRefusedCounts(t *testing.T) {
	s := newClosedServer(0)
	expect := func(want string) {
		t.Helper()
		if got := fmt.Sprint(s.TakeRefused()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	askClosed(s, "example.com", dns.TypeA)
	askClosed(s, "example.com.lan", dns.TypeA)
	s.SetClosed(map[netip.Addr]ClosedClient{closedAddr: {ID: "a"}})
	expect("[{10.64.0.1 example.com 2}]")
	expect("[]")

	askClosed(s, "example.com", dns.TypeA)
	s.SetClosed(map[netip.Addr]ClosedClient{closedAddr: {ID: "another Pod"}})
	expect("[]")

	for i := range maxRefusedNames {
		askClosed(s, fmt.Sprint(i, ".example.com"), dns.TypeA)
	}
	s.TakeRefused()
	askClosed(s, "a.example.org", dns.TypeA)
	askClosed(s, "b.example.org", dns.TypeA)
	expect("[{10.64.0.1  2}]")
}

func FuzzRefusedName(f *testing.F) {
	f.Add("\x1b[2J $(x).example.com")
	f.Add("_._")
	f.Add(strings.Repeat("long.", 50) + "lan")
	printable := regexp.MustCompile(`^[a-z0-9_.?-]{0,100}$`)
	f.Fuzz(func(t *testing.T, name string) {
		s := newClosedServer(0)
		askClosed(s, name, dns.TypeA)
		for _, r := range s.TakeRefused() {
			if !printable.MatchString(r.Name) {
				t.Errorf("got the name %q", r.Name)
			}
		}
	})
}
