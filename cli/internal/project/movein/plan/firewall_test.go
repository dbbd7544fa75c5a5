package plan

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	"github.com/skein-dev/skein/internal/project/composenet"
)

const (
	dockerRules = `:DOCKER -
-A FORWARD -j DOCKER-USER
-A FORWARD -o br-0123456789ab -j DOCKER
-A FORWARD -i br-0123456789ab -j ACCEPT
`
	skeinRules = `-A SKEIN-FORWARD -i sk-+ -j ACCEPT
-A SKEIN-VISITORS -j ACCEPT
-A FORWARD -d 10.64.0.0/12 -j SKEIN-VISITORS
`
	ufwDocker = `-A DOCKER-USER -j ufw-user-forward
-A DOCKER-USER -s 192.168.0.0/16 -j RETURN
-A DOCKER-USER -s 172.16.0.0/12 -j RETURN
-A DOCKER-USER -d 10.0.0.0/8 -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j DROP
-A DOCKER-USER -d 172.16.0.0/12 -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j DROP
`
	dockerNAT = "COMMIT\n*nat\n-A DOCKER -p tcp -m tcp --dport 8081 -j DNAT --to-destination 172.18.0.2:8080\n"
)

// newFirewalledServer selects the project blog, which publishes port 8080 of 172.18.0.2 as 8081. The rules
// follow those of Docker and skein in the table "filter".
func newFirewalledServer(t *testing.T, rules string) *server {
	s := newServer(t)
	s.selected = []string{"blog"}
	s.container("blog-web-1").NetworkSettings.Networks["blog_default"].IPAddress = netip.MustParseAddr("172.18.0.2")

	var n dockerengine.Network
	n.Name = "blog_default"
	n.ID = "0123456789abcdef"
	n.Driver = "bridge"
	n.IPAM.Config = []network.IPAMConfig{{Subnet: netip.MustParsePrefix("172.18.0.0/16"), Gateway: netip.MustParseAddr("172.18.0.1")}}
	s.Networks = map[string]dockerengine.Network{n.Name: n}

	const chains = "*filter\n:INPUT DROP\n:FORWARD DROP\n:DOCKER-USER -\n:SKEIN-FORWARD -\n:SKEIN-VISITORS -\n:ufw-user-input -\n:ufw-user-forward -\n" +
		"-A INPUT -j ufw-user-input\n-A FORWARD -j SKEIN-FORWARD\n"
	s.Firewall = Firewall{
		Pods:      netip.MustParsePrefix("10.64.0.0/12"),
		Entrances: []packetfilter.Entrance{{Link: "eth0", Address: netip.MustParseAddr("203.0.113.1")}, {Link: "eth1", Address: netip.MustParseAddr("192.168.1.1")}},
		IPTables:  []packetfilter.Dump{{Program: "iptables", Lines: strings.Split(chains+dockerRules+skeinRules+rules, "\n")}},
	}
	return s
}

var restricted8081 = []composenet.Port{{Number: 8081, Protocol: "TCP"}}

// expectMove checks that the only candidate can move.
func expectMove(t *testing.T, p *Plan, restricted []composenet.Port, relayed bool) {
	t.Helper()
	if len(p.Blocked) > 0 {
		t.Fatalf("the project is refused:\n%s", p)
	}
	project := p.Groups[0].Projects[0]
	if diff := cmp.Diff(restricted, project.Restricted); diff != "" || project.Relayed != relayed {
		t.Errorf("Relayed is %t, want %t; Restricted (-want +got):\n%s", project.Relayed, relayed, diff)
	}
}

func TestProjectMovesIfTheFirewallTreatsItAlike(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		rules      string
		restricted []composenet.Port
	}{
		"no rules":             {"", nil},
		"only the LAN":         {"-A DOCKER-USER ! -s 192.168.1.0/24 -p tcp -m conntrack --ctorigdstport 8081 --ctdir ORIGINAL -j DROP\n", restricted8081},
		"another port":         {"-A DOCKER-USER -p tcp -m conntrack --ctorigdstport 9000 -j DROP\n", nil},
		"the public interface": {"-A DOCKER-USER -i eth0 -p tcp -m tcp --dport 8080 -j DROP\n", restricted8081},
		"banned clients":       {"-A DOCKER-USER -m set --match-set banned src -j DROP\n-A DOCKER-USER -s 198.51.100.7/32 -j REJECT\n", nil},
		"allowed clients":      {"-A DOCKER-USER -i eth0 -m set ! --match-set allowed src -j DROP\n", restricted8081},
		"a rate limit":         {"-A DOCKER-USER -m limit --limit 9/sec --limit-burst 20 -j RETURN\n-A DOCKER-USER -j DROP\n", nil},
		"ufw-docker":           {ufwDocker, restricted8081},
		"allowed in ufw":       {ufwDocker + "-A ufw-user-forward -p tcp -m tcp --dport 8080 -j ACCEPT\n", nil},
	} {
		t.Run(name, func(t *testing.T) {
			expectMove(t, newFirewalledServer(t, tt.rules+dockerNAT).plan(t), tt.restricted, false)
		})
	}
}

func TestHintMakesTheFirewallTreatAProjectAlike(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		rules, problem string
		restricted     []composenet.Port
	}{
		"the container's address": {
			"-A DOCKER-USER -s 192.168.1.0/24 -j RETURN\n-A DOCKER-USER -d 172.18.0.2/32 -j DROP\n",
			"closed to the public in Docker, but would be open in skein, because of the rule -A DOCKER-USER -d 172.18.0.2/32 -j DROP", restricted8081,
		},
		"the bridge":       {"-A DOCKER-USER -i eth0 -o br-+ -j DROP\n", "would be open in skein", restricted8081},
		"one client":       {"-A DOCKER-USER -s 198.51.100.7/32 -d 172.16.0.0/12 -j DROP\n", "closed to 198.51.100.7 in Docker", nil},
		"ufw-docker allow": {ufwDocker + "-A ufw-user-forward -d 172.18.0.2/32 -p tcp -m tcp --dport 8080 -j ACCEPT\n", "would be closed in skein", nil},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFirewalledServer(t, tt.rules+dockerNAT).plan(t)
			expectText(t, p, "stays in Docker", tt.problem)

			rules := tt.rules
			for line := range strings.Lines(p.String()) {
				if rule, ok := strings.CutPrefix(line, "    iptables -I "); ok {
					rules = "-A " + rule + rules
				}
			}
			expectMove(t, newFirewalledServer(t, rules+dockerNAT).plan(t), tt.restricted, false)
		})
	}
}

func TestProjectStaysIfTheFirewallsEffectIsInDoubt(t *testing.T) {
	t.Parallel()
	const bypass = "-A DOCKER-USER -d 10.64.0.0/12 -j ACCEPT\n"
	for rules, want := range map[string]string{
		"-A DOCKER-USER -m set --match-set private dst -j DROP\n":                 "cannot determine whether this firewall rule",
		"-A DOCKER-USER -d 172.18.0.2/32 -m set --match-set banned src -j DROP\n": "cannot determine whether this firewall rule",
		"-A DOCKER-USER -j NFQUEUE\n":                                             "cannot determine whether this firewall rule",
		bypass + "-A DOCKER-USER -m set --match-set banned src -j DROP\n":         "--apply-firewall",
		bypass + ufwDocker: "--apply-firewall",
	} {
		expectText(t, newFirewalledServer(t, rules+dockerNAT).plan(t), "stays in Docker", want)
	}
}

func TestUnreadableFirewallKeepsOnlyProjectsWithPublicPorts(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.Firewall.Unreadable = "iptables is not installed"

	p := s.plan(t)
	expectText(t, p, "blog cannot move", "iptables is not installed")
	if slices.ContainsFunc(p.Blocked, func(project *Project) bool { return project.Name == "shop" }) {
		t.Errorf("a project without published ports is refused:\n%s", p)
	}
}

func TestPortsAreRelayedIfDockerWritesNoRules(t *testing.T) {
	t.Parallel()
	expectMove(t, newFirewalledServer(t, "-A ufw-user-input -s 192.168.1.0/24 -p tcp -m tcp --dport 8081 -j ACCEPT").plan(t), restricted8081, true)
	expectMove(t, newFirewalledServer(t, "-A ufw-user-input -p tcp -m tcp --dport 8081 -j ACCEPT").plan(t), nil, true)
}

func TestRestrictedPortsIncludeThoseOnTheHostNetwork(t *testing.T) {
	t.Parallel()
	s := newFirewalledServer(t, "-A ufw-user-input -p tcp -m tcp --dport 443 -j ACCEPT\n"+dockerNAT)
	s.HostSockets = map[string][]HostSocket{s.container("blog-web-1").ID: {
		{Protocol: "tcp", Addr: netip.MustParseAddrPort("0.0.0.0:443")},
		{Protocol: "tcp", Addr: netip.MustParseAddrPort("127.0.0.1:6060")},
		{Protocol: "tcp", Addr: netip.MustParseAddrPort("[::]:8123")},
		{Protocol: "udp", Addr: netip.MustParseAddrPort("0.0.0.0:1900")},
	}}

	expectMove(t, s.plan(t), []composenet.Port{{Number: 8123, Protocol: "TCP"}, {Number: 1900, Protocol: "UDP"}}, false)
}

func TestStoppedContainerIsTracedWithinItsSubnet(t *testing.T) {
	t.Parallel()
	s := newFirewalledServer(t, ufwDocker)
	s.container("blog-web-1").NetworkSettings.Networks["blog_default"].IPAddress = netip.Addr{}

	expectMove(t, s.plan(t), restricted8081, false)
}

func TestOwnersChainsApplyWithDockersNFTablesBackend(t *testing.T) {
	t.Parallel()
	plan := func(condition string) *Plan {
		s := newFirewalledServer(t, "")
		s.Firewall.IPTables = nil
		for _, table := range []string{
			`{"table": {"family": "ip", "name": "docker-bridges"}}, {"chain": {"name": "f", "type": "filter", "hook": "forward", "policy": "accept"}}`,
			`{"table": {"family": "inet", "name": "mine"}}, {"chain": {"name": "f", "type": "filter", "hook": "forward", "policy": "accept"}},
			{"rule": {"chain": "f", "handle": 4, "expr": [{"match": ` + condition + `}, {"drop": null}]}}`,
		} {
			filters, err := packetfilter.ParseNFTables(`{"nftables": [` + table + `]}`)
			if err != nil {
				t.Fatal(err)
			}
			s.Firewall.NFTables = append(s.Firewall.NFTables, filters...)
		}
		return s.plan(t)
	}

	expectMove(t, plan(`{"op": "==", "left": {"ct": {"key": "proto-dst", "dir": "original"}}, "right": 8081}`), restricted8081, false)
	expectText(t, plan(`{"op": "==", "left": {"meta": {"key": "oifname"}}, "right": "br-*"}`), "because of the rule inet mine f handle 4",
		"nft insert rule inet mine f ip daddr 10.64.0.0/12 meta l4proto tcp ct status dnat ct original proto-dst 8081 drop")
}

func TestIPv6RulesOfDockerKeepAProject(t *testing.T) {
	t.Parallel()
	s := newFirewalledServer(t, dockerNAT)
	s.Firewall.IP6Tables = []packetfilter.Dump{{Lines: []string{"*filter", ":FORWARD DROP", ":DOCKER-USER -", "-A DOCKER-USER -i eth0 -j DROP"}}}
	n := s.Networks["blog_default"]
	n.EnableIPv6 = true
	s.Networks[n.Name] = n

	expectText(t, s.plan(t), "ip6tables has rules in DOCKER-USER", `"0.0.0.0:8081:8080/tcp"`)
}

func TestHostGatewayNeedsARuleForPods(t *testing.T) {
	t.Parallel()
	plan := func(rules string) *Plan {
		s := newFirewalledServer(t, "-A ufw-user-input -p tcp -m tcp --dport 22 -j ACCEPT\n"+rules+dockerNAT)
		s.container("blog-web-1").HostConfig.ExtraHosts = []string{"host.docker.internal:host-gateway"}
		return s.plan(t)
	}
	const fromDocker = "-A ufw-user-input -s 172.16.0.0/12 -d 172.17.0.1/32 -p tcp -m tcp --dport 5432 -j ACCEPT\n"

	expectText(t, plan(fromDocker), "but not Pods to: 5432/tcp", "ufw prepend allow from 10.64.0.0/12 to 172.17.0.1 port 5432 proto tcp")
	expectMove(t, plan(fromDocker+"-A ufw-user-input -s 10.64.0.0/12 -d 172.17.0.1/32 -p tcp -m tcp --dport 5432 -j ACCEPT\n"), nil, false)
}

func TestRuleForDockersSubnetNeedsOneForPods(t *testing.T) {
	t.Parallel()
	plan := func(rules string) *Plan { return newFirewalledServer(t, rules+dockerNAT).plan(t) }
	const fromDocker = "-A ufw-user-input -s 172.16.0.0/12 -p tcp -m tcp --dport 5432 -j ACCEPT\n"

	expectText(t, plan(fromDocker), "stays in Docker", "but not Pods to these ports of the host: 5432/tcp",
		"ufw prepend allow from 10.64.0.0/12 to 203.0.113.1 port 5432 proto tcp", "ufw prepend allow from 10.64.0.0/12 to 172.18.0.1 port 5432 proto tcp")
	expectMove(t, plan(fromDocker+"-A ufw-user-input -s 10.64.0.0/12 -p tcp -m tcp --dport 5432 -j ACCEPT\n"), nil, false)

	allPorts := plan("-A ufw-user-input -i br-+ -j ACCEPT\n")
	expectMove(t, allPorts, nil, false)
	expectText(t, allPorts, "if it uses one, admit 10.64.0.0/12 to that port")
}

func TestRestrictedPortMustNotGainIPv6(t *testing.T) {
	t.Parallel()
	s := newFirewalledServer(t, ufwDocker+dockerNAT)
	n := s.Networks["blog_default"]
	n.EnableIPv6 = true
	s.Networks[n.Name] = n

	expectText(t, s.plan(t), "stays in Docker", "restricts port 8081 of web only over IPv4", `"0.0.0.0:8081:8080/tcp"`)
}

func TestPlanNamesBlockedDestinations(t *testing.T) {
	t.Parallel()
	s := newFirewalledServer(t, "-A DOCKER-USER -d 192.168.7.0/24 -j DROP\n"+dockerNAT)

	expectText(t, s.plan(t), "the firewall blocks its connections to 192.168.7.0/24, but not those of Pods")
}
