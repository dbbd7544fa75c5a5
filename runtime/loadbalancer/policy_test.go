//go:build kernel

package loadbalancer

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netns"
)

func TestNetworkPolicy(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	allowedPod, otherPod := m.pod("10.64.0.1"), m.pod("10.64.0.3")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	serve(t, m.pods["10.64.0.2"], ":9000", "admin")
	serve(t, m.pods["10.64.0.3"], ":8080", "other")
	web := netip.MustParseAddr("10.64.0.2")
	fronts := map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")}}
	tcp := func(first, last uint16) []PortRange { return []PortRange{{TCP, first, last}} }
	tests := map[string]struct {
		in, out *Class
		from    netns.NsHandle
		to      string
		network string
		passes  bool
	}{
		"none":                         {from: otherPod, to: "10.64.0.2:8080", passes: true},
		"deny all ingress":             {in: &Class{}, from: allowedPod, to: "10.64.0.2:8080"},
		"allowed peer":                 {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}}}}, from: allowedPod, to: "10.64.0.2:8080", passes: true},
		"allowed peer through Service": {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}}}}, from: allowedPod, to: "10.96.0.7:80", passes: true},
		"other peer":                   {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}}}}, from: otherPod, to: "10.64.0.2:8080"},
		"peer on allowed port":         {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8080, 8080)}}}, from: allowedPod, to: "10.64.0.2:8080", passes: true},
		"peer on other port":           {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8080, 8080)}}}, from: allowedPod, to: "10.64.0.2:9000"},
		"peer with other protocol":     {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8080, 8080)}}}, from: allowedPod, to: "10.64.0.2:8080", network: "udp"},
		"peer inside port range":       {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8000, 8999)}}}, from: allowedPod, to: "10.64.0.2:8080", passes: true},
		"peer outside port range":      {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8000, 8999)}}}, from: allowedPod, to: "10.64.0.2:9000"},
		"policy range":                 {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("10.64.0.0/31")}}}}, from: allowedPod, to: "10.64.0.2:8080", passes: true},
		"outside policy range":         {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("10.64.0.0/31")}}}}, from: otherPod, to: "10.64.0.2:8080"},
		"range on allowed port":        {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}, Ports: tcp(9000, 9000)}}}, from: otherPod, to: "10.64.0.2:9000", passes: true},
		"range on other port":          {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}, Ports: tcp(9000, 9000)}}}, from: otherPod, to: "10.64.0.2:8080"},
		"nested ranges": {in: &Class{Rules: []Rule{
			{Nets: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("10.64.0.0/24")}, Ports: append(tcp(8000, 8100), tcp(8050, 8200)...)},
			{Nets: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("192.0.0.0/16")}},
			{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.3")}, Ports: tcp(8090, 9100)},
		}}, from: otherPod, to: "10.64.0.2:9000", passes: true},
		"deny all egress":              {out: &Class{}, from: m.pods["10.64.0.2"], to: "10.64.0.3:8080"},
		"allowed egress":               {out: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.3")}}}}, from: m.pods["10.64.0.2"], to: "10.64.0.3:8080", passes: true},
		"replies bypass egress policy": {out: &Class{}, from: allowedPod, to: "10.64.0.2:8080", passes: true},
		"node reaches its own Pod":     {in: &Class{}, from: m.ns, to: "10.64.0.2:8080", passes: true},
	}
	table := m.table()
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			cfg := m.config(fronts)
			if tt.in != nil {
				tt.in.Name = name
				cfg.Policy.Ingress = map[netip.Addr]Class{web: *tt.in}
			}
			if tt.out != nil {
				tt.out.Name = name
				cfg.Policy.Egress = map[netip.Addr]Class{web: *tt.out}
			}
			m.set(table, cfg)
			network := tt.network
			if network == "" {
				network = "tcp"
			}
			try := requestDropped
			if tt.passes {
				try = request
			}
			got, err := try(t, tt.from, network, tt.to)
			if (err == nil) != tt.passes {
				t.Errorf("got %q, %v; want allowed = %v", got, err, tt.passes)
			}
			if out := run(t, m.ns, "nft list table ip skein"); !strings.Contains(out, "chain enter") {
				t.Errorf("nft cannot list the table:\n%s", out)
			}
		})
	}
}
