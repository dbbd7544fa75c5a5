package dns

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

func addrs(list ...string) []netip.Addr {
	var out []netip.Addr
	for _, text := range list {
		out = append(out, netip.MustParseAddr(text))
	}
	return out
}

func scopedEntry(namespace, service, vip, network string, names ...string) Entry {
	scope := &Scope{Namespace: namespace, Service: service}
	for i, name := range append([]string{service}, names...) {
		scope.Records = append(scope.Records, Record{Network: network, Name: name, Addrs: addrs(vip), Service: true, Pointer: i == 0})
	}
	return Entry{Name: service + "." + namespace + ".svc", Addrs: addrs(vip), Scope: scope}
}

// dialZone returns a Dial function to an upstream that has the given A records.
func dialZone(records map[string]string) func(context.Context, string, string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			conn := &dns.Conn{Conn: far}
			req, err := conn.ReadMsg()
			if err != nil {
				return
			}
			out := new(dns.Msg).SetRcode(req, dns.RcodeNameError)
			name := req.Question[0].Name
			if addr, ok := records[name]; ok {
				out.Rcode = dns.RcodeSuccess
				out.Answer = []dns.RR{&dns.A{Hdr: rrHeader(name, dns.TypeA), A: net.ParseIP(addr)}}
			}
			conn.WriteMsg(out)
		}()
		return near, nil
	}
}

func TestClientsResolveTheirNetworks(t *testing.T) {
	t.Parallel()
	s := New(Config{
		Domain: "cluster.local", Pods: podRange, Services: serviceRange, Host: netip.MustParseAddr("192.0.2.7"),
		Upstreams: func() []string { return []string{"192.0.2.53:53"} },
		Dial:      dialZone(map[string]string{"api.dev.": "198.51.100.1", "example.com.": "198.51.100.2", "nas.": "198.51.100.3"}),
	})
	fixed := scopedEntry("shop", "fixed", "10.96.0.8", "proxy")
	fixed.Scope.Records[0].Fixed = netip.MustParseAddr("172.20.0.5")
	s.Set(map[string]Entry{
		"web": scopedEntry("shop", "web", "10.96.0.1", "shop_front", "www", "Mail.Example.com"), "db": scopedEntry("shop", "db", "10.96.0.2", "shop_back"),
		"app": scopedEntry("shop", "app", "10.96.0.3", "proxy"), "other app": scopedEntry("blog", "app", "10.96.0.4", "proxy", "blog", "example.com"),
		"api": scopedEntry("dev", "api", "10.96.0.5", "dev_default"), "queue": scopedEntry("dev", "queue", "10.96.0.6", "dev_default"),
		"plain": {Name: "plain.shop.svc", Addrs: addrs("10.96.0.7")}, "fixed": fixed,
	})
	const web, worker, blog, sealed = "10.64.0.1", "10.64.0.2", "10.64.0.3", "10.64.0.4"
	s.SetClients(map[netip.Addr]Client{
		netip.MustParseAddr(web): {
			Namespace: "shop", Service: "web", Networks: []string{"shop_front", "proxy"},
			Links: map[string]string{"backend": "app", "my_host": "192.0.2.9", "gateway": HostName},
		},
		netip.MustParseAddr(worker): {
			Namespace: "shop", Service: "worker", Networks: []string{"shop_front", "shop_back"},
			Upstreams: []string{"192.0.2.54:53"}, Dial: dialZone(map[string]string{"example.com.": "203.0.113.1", "nas.": "203.0.113.2"}),
		},
		netip.MustParseAddr(blog):   {Namespace: "blog", Networks: []string{"proxy"}},
		netip.MustParseAddr(sealed): {Namespace: "shop", Networks: []string{"shop_back"}, Sealed: true},
	})
	check := func(why, src, name string, kind uint16, want string) {
		t.Helper()
		out := s.answer(netip.MustParseAddr(src), new(dns.Msg).SetQuestion(name, kind))
		got := dns.RcodeToString[out.Rcode]
		if len(out.Answer) > 0 {
			got = out.Answer[0].String()
			got = got[strings.LastIndexByte(got, '\t')+1:]
		}
		if got != want {
			t.Errorf("%s: %s from %s = %s, want %s", why, name, src, got, want)
		}
	}
	for _, tt := range []struct{ why, src, name, want string }{
		{"service", worker, "web.", "10.96.0.1"},
		{"dotted alias", worker, "mail.example.COM.", "10.96.0.1"},
		{"with its network", worker, "web.shop_front.", "10.96.0.1"},
		{"own alias", web, "www.", web},
		{"no common network", web, "db.", "NXDOMAIN"},
		{"own project first", web, "app.", "10.96.0.3"},
		{"shared network", web, "blog.", "10.96.0.4"},
		{"project on a shared network", web, "app.blog.", "10.96.0.4"},
		{"public name claimed by another project", web, "example.com.", "198.51.100.2"},
		{"another project", web, "api.", "NXDOMAIN"},
		{"public name before NAME.NAMESPACE", web, "api.dev.", "198.51.100.1"},
		{"NAME.NAMESPACE", web, "queue.dev.", "10.96.0.6"},
		{"ordinary Service", web, "plain.", "10.96.0.7"},
		{"link", web, "backend.", "10.96.0.3"},
		{"link of another service", worker, "backend.", "NXDOMAIN"},
		{"link to an address", web, "my_host.", "192.0.2.9"},
		{"link to the node", web, "gateway.", "192.0.2.7"},
		{"fixed address", web, "fixed.", "172.20.0.5"},
		{"fixed address of another project", blog, "fixed.", "10.96.0.8"},
		{"own upstream", worker, "example.com.", "203.0.113.1"},
		{"single label, own upstream", worker, "nas.", "203.0.113.2"},
		{"single label, node's upstream", web, "nas.", "NXDOMAIN"},
		{"sealed, own network", sealed, "db.", "10.96.0.2"},
		{"sealed, public name", sealed, "example.com.", "SERVFAIL"},
	} {
		check(tt.why, tt.src, tt.name, dns.TypeA, tt.want)
	}
	check("no IPv6", worker, "web.", dns.TypeAAAA, "NOERROR")
	check("reverse", worker, "1.0.96.10.in-addr.arpa.", dns.TypePTR, "web.shop_front.")
	s.Apply(nil, []string{"app"})
	check("after deleting the project's own service", web, "app.", dns.TypeA, "10.96.0.4")
}
