//go:build kernel

package loadbalancer

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netns"
)

func TestPoliciesLetThroughWhatTheySay(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	friend, stranger := m.pod("10.64.0.1"), m.pod("10.64.0.3")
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
		"none":                       {from: stranger, to: "10.64.0.2:8080", passes: true},
		"nothing comes in":           {in: &Class{}, from: friend, to: "10.64.0.2:8080"},
		"a peer does":                {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}}}}, from: friend, to: "10.64.0.2:8080", passes: true},
		"by its Service, too":        {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}}}}, from: friend, to: "10.96.0.7:80", passes: true},
		"no peer does not":           {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}}}}, from: stranger, to: "10.64.0.2:8080"},
		"a peer at its port":         {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8080, 8080)}}}, from: friend, to: "10.64.0.2:8080", passes: true},
		"not at another":             {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8080, 8080)}}}, from: friend, to: "10.64.0.2:9000"},
		"nor by another protocol":    {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8080, 8080)}}}, from: friend, to: "10.64.0.2:8080", network: "udp"},
		"a peer in a range of ports": {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8000, 8999)}}}, from: friend, to: "10.64.0.2:8080", passes: true},
		"beside the range":           {in: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.1")}, Ports: tcp(8000, 8999)}}}, from: friend, to: "10.64.0.2:9000"},
		"a block":                    {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("10.64.0.0/31")}}}}, from: friend, to: "10.64.0.2:8080", passes: true},
		"out of the block":           {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("10.64.0.0/31")}}}}, from: stranger, to: "10.64.0.2:8080"},
		"a block at its ports":       {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}, Ports: tcp(9000, 9000)}}}, from: stranger, to: "10.64.0.2:9000", passes: true},
		"a block not at others":      {in: &Class{Rules: []Rule{{Nets: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}, Ports: tcp(9000, 9000)}}}, from: stranger, to: "10.64.0.2:8080"},
		"blocks within blocks": {in: &Class{Rules: []Rule{
			{Nets: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("10.64.0.0/24")}, Ports: append(tcp(8000, 8100), tcp(8050, 8200)...)},
			{Nets: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("192.0.0.0/16")}},
			{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.3")}, Ports: tcp(8090, 9100)},
		}}, from: stranger, to: "10.64.0.2:9000", passes: true},
		"nothing goes out":             {out: &Class{}, from: m.pods["10.64.0.2"], to: "10.64.0.3:8080"},
		"something does":               {out: &Class{Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.3")}}}}, from: m.pods["10.64.0.2"], to: "10.64.0.3:8080", passes: true},
		"what comes in is answered":    {out: &Class{}, from: friend, to: "10.64.0.2:8080", passes: true},
		"the machine asks its own Pod": {in: &Class{}, from: m.ns, to: "10.64.0.2:8080", passes: true},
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
			try := askDropped
			if tt.passes {
				try = ask
			}
			got, err := try(t, tt.from, network, tt.to)
			if (err == nil) != tt.passes {
				t.Errorf("got %q, %v; want it to pass: %v", got, err, tt.passes)
			}
			if out := run(t, m.ns, "nft list table ip skein"); !strings.Contains(out, "chain enter") {
				t.Errorf("nft prints no such table:\n%s", out)
			}
		})
	}
}
