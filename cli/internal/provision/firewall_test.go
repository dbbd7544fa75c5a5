package provision

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// setFirewall gives a host the facts, and the lines of its iptables filter table.
func setFirewall(h *host, facts string, table ...string) {
	text := fmt.Sprintf("address=%s eth0\naddress=%s eth1\nuplink=eth0\n%s\niptables=*filter\n", h.report.Addresses[0], h.report.Addresses[1], facts)
	for _, line := range table {
		text += "iptables=" + line + "\n"
	}
	h.firewall = parseFirewall(text)
}

var ufwChains = []string{":INPUT DROP", ":FORWARD DROP", ":ufw-user-input -", ":ufw-user-forward -"}

// enableUFW gives a host ufw, which accepts the packets that meet one of the conditions.
func enableUFW(h *host, accepted ...string) {
	table := append(slices.Clone(ufwChains), "-A INPUT -j ufw-user-input", "-A FORWARD -j ufw-user-forward")
	for _, conditions := range accepted {
		table = append(table, "-A ufw-user-input "+conditions+" -j ACCEPT")
	}
	if slices.Contains(accepted, allowPods) {
		table = append(table, "-A ufw-user-forward -j ACCEPT")
	}
	setFirewall(h, "manager=ufw", table...)
}

const allowPods = "-s 10.64.0.0/12"

var allowPublic = []string{"-p tcp --dport 7373", "-p tcp -m multiport --dports 80,443,7480,7443", allowPods}

// limitToNodes gives members the rules and the annotation that an earlier run left for the sources.
func (w *world) limitToNodes(members []*host, sources ...netip.Addr) {
	for _, h := range members {
		accepted := slices.Clone(allowPublic)
		var rules []string
		for _, addr := range sources {
			accepted = append(accepted, "-s "+addr.String())
			rules = append(rules, "allow from "+addr.String()+" to any port 7373")
		}

		enableUFW(h, accepted...)
		h.firewall.nodeRules = rules
		w.nodes[slices.IndexFunc(w.nodes, func(n node) bool { return n.name == h.hostname })].login = h.label
	}
}

// addToUnlisted makes c join a cluster of a and b, with only a on the command line.
func (w *world) addToUnlisted() {
	w.enroll(w.a, w.b)
	w.limitToNodes([]*host{w.a, w.b}, private(0), private(1))
	w.hosts = []*host{w.a, w.c}
}

const firewalldTable = `manager=firewalld
nft={"nftables": [{"table": {"family": "inet", "name": "firewalld"}}, ` +
	`{"chain": {"name": "in", "type": "filter", "hook": "input", "policy": "drop"}}, ` +
	`{"chain": {"name": "through", "type": "filter", "hook": "forward", "policy": "drop"}}]}`

var onlySSH = []string{":INPUT ACCEPT", ":FORWARD ACCEPT", "-A INPUT -p tcp --dport 22 -j ACCEPT", "-A INPUT -j REJECT", "-A FORWARD -j REJECT"}

func TestPlanOpensFirewalls(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"ufw", func(w *world) { enableUFW(w.a, "-p tcp --dport 80") }, []string{
			"run: ufw allow 7373/tcp; run: ufw allow 443/tcp; run: ufw allow to 169.254.53.80 port 7443,7480 proto tcp",
			"ufw prepend allow from 10.0.0.2 to any port 7373 comment 'skein node'", "allow from 10.0.0.3 to any port 4789 proto udp",
			"!ufw route", "to 169.254.53.81 port 7481 proto tcp; run: ufw allow from 10.64.0.0/12 to 169.254.53.53 port 53", "from 10.64.0.0/12 to any port 7373 proto tcp",
			"!/udp", "!from 10.0.0.1", "!enable",
		}},
		{"the private network is allowed", func(w *world) { enableUFW(w.a, "-s 10.0.0.0/24") }, []string{"ufw allow 7373/tcp", "!skein node"}},
		{"the private interface is allowed", func(w *world) { enableUFW(w.a, "-i eth1") }, []string{"ufw allow 7373/tcp", "!skein node"}},
		{"restricted before the installation", func(w *world) {
			enableUFW(w.a, "-s 192.0.2.9 -p tcp --dport 7373", "-s 192.0.2.0/24 -p tcp --dport 443")
		}, []string{"ufw allow 80/tcp", "!7373/tcp", "!443/tcp", "!169.254.53.80", "from 10.0.0.2 to any port 7373", "stay restricted"}},
		{"another program has a closed port", func(w *world) {
			enableUFW(w.a)
			w.a.report.BusyPorts = []uint16{80}
		}, []string{"ufw allow 443/tcp", "!80/tcp", "!stay restricted"}},
		{"closed after the installation", func(w *world) {
			w.enroll(w.hosts...)
			enableUFW(w.a, allowPods, "-s 10.0.0.0/24")
		}, []string{"!ufw"}},
		{"enabled after the installation", func(w *world) {
			w.enroll(w.hosts...)
			enableUFW(w.a)
		}, []string{"ufw allow 7373/tcp", "ufw allow 443/tcp", "from 10.0.0.2 to any port 7373"}},
		{"a new node follows a restricted one", func(w *world) {
			w.enroll(w.a)
			enableUFW(w.a, allowPods, "-s 10.0.0.0/24", "-p tcp --dport 80")
			enableUFW(w.b)
		}, []string{"ufw allow 80/tcp", "!7373/tcp", "root@b: these TCP ports stay restricted, as you chose there or on another node: 7373, 443"}},
		{"the open ports of an older cluster", func(w *world) {
			w.enroll(w.a)
			enableUFW(w.a, append(allowPublic, "-p udp -m multiport --dports 7373,4789")...)
		}, []string{"!ufw"}},
		{"packets from another address", func(w *world) {
			w.b.report.Advertise = netip.MustParseAddrPort("10.0.0.99:7373")
			enableUFW(w.a)
		}, []string{"from 10.0.0.99 to any port 7373", "from 10.0.0.2 to any port 7373"}},
		{"the user manages the firewall", func(w *world) {
			enableUFW(w.a)
			w.SkipFirewall = true
		}, []string{"!ufw", "!SKEIN_MANAGE_FIREWALL", "root@a: its firewall blocks TCP port 7373"}},
		{"firewalld", func(w *world) { setFirewall(w.a, firewalldTable+"\nsavedpolicy=skein\nzone=dmz") }, []string{
			"--zone='dmz' --add-port=7373/tcp", "--set-target=ACCEPT", "--new-policy=skein-nodes", "!--new-policy=skein;", "!/udp",
			"source address=10.0.0.3 port port=4789 protocol=udp accept'; run: firewall-cmd --reload",
		}},
		{"encryption", func(w *world) {
			w.Encrypt = new(true)
			enableUFW(w.a)
		}, []string{"ufw allow from 10.64.0.0/12 to any port 4789;", "from 10.0.0.2 to any port 51820 proto udp"}},
		{"plain rules do not prevent an upgrade", func(w *world) {
			w.enroll(w.hosts...)
			setFirewall(w.a, "", onlySSH...)
		}, []string{"root@a: its firewall has iptables or nftables rules that block"}},
	})
}

func TestPlanKeepsFirewallsCurrent(t *testing.T) {
	runPlanTests(t, true, []planTest{
		{"an unlisted node admits the new one", (*world).addToUnlisted, []string{
			"root@b: node b, which you did not list; run: ufw prepend allow from 10.0.0.3 to any port 7373", "!delete",
		}},
		{"an unlisted node is down", func(w *world) {
			w.addToUnlisted()
			w.unreachable = w.b
			w.nodes[1].ready = false
		}, []string{"node b is down, so its firewall is not updated"}},
		{"an unlisted node was installed by hand", func(w *world) {
			w.addToUnlisted()
			w.nodes[1].login = ""
		}, []string{"the firewalls of these nodes are not checked: b"}},
		{"a node was removed", func(w *world) {
			w.enroll(w.a, w.b)
			w.limitToNodes([]*host{w.a, w.b}, private(0), private(1), private(2))
			w.hosts = w.hosts[:1]
		}, []string{"10.0.0.1; run: ufw delete allow from 10.0.0.3 ", "did not list; run: ufw delete allow from 10.0.0.3 ", "!from 10.0.0.2"}},
		{"the nodes are unknown", func(w *world) {
			w.enroll(w.a, w.b)
			w.limitToNodes([]*host{w.a}, private(1))
			w.hosts = w.hosts[:1]
			w.nodes = nil
		}, []string{"!delete"}},
	})
}

func TestPlanRefusesFirewalls(t *testing.T) {
	runPlanTests(t, false, []planTest{
		{"only SSH", func(w *world) {
			setFirewall(w.a, "iptablesfile=/etc/iptables/rules.v4", onlySSH...)
			setFirewall(w.b, "", onlySSH...)
		}, []string{"-j ACCEPT; iptables-save >/etc/iptables/rules.v4)", "add the rules to those that it loads at boot:; iptables -I INPUT"}},
		{"a rule precedes those of ufw", func(w *world) {
			setFirewall(w.a, "manager=ufw", slices.Concat(ufwChains, onlySSH[2:], []string{"-A INPUT -j ufw-user-input"})...)
		}, []string{"iptables -I INPUT -s 10.0.0.2 -p udp --dport 7373 -j ACCEPT"}},
		{"nftables", func(w *world) {
			table := strings.ReplaceAll(strings.TrimPrefix(firewalldTable, "manager=firewalld"), "firewalld", "filter")
			setFirewall(w.a, table+"\nnftfile=/etc/nftables.conf\nnfttable=inet filter")
			setFirewall(w.b, table+"\nnftfile=/etc/other.conf\nnfttable=inet other")
		}, []string{"&& echo 'insert rule inet filter through ip saddr 10.64.0.0/12 accept' >>/etc/nftables.conf", "!other.conf"}},
		{"visitors pass the owner's nftables rules", func(w *world) {
			table := strings.ReplaceAll(strings.TrimPrefix(firewalldTable, "manager=firewalld"), "firewalld", "filter")
			setFirewall(w.a, table)
			setFirewall(w.b, strings.TrimSuffix(table, "]}")+`, {"rule": {"chain": "through", "expr": [{"limit": {}}, {"drop": null}]}}, {"rule": {"chain": "through", "expr": [{"reject": null}]}}]}`)
		}, []string{
			"nft add rule inet filter through ip daddr 10.64.0.0/12 accept",
			"nft insert rule inet filter through index 1 ip daddr 10.64.0.0/12 accept; nft insert rule inet filter through ip saddr 10.64.0.0/12 accept; " +
				"nft insert rule inet filter through ip daddr 10.64.0.0/12 ct status and dnat == 0 accept",
		}},
		{"an old package cannot pass Docker's rules", func(w *world) {
			setFirewall(w.a, "docker=true")
			w.a.report.Firewall = nil
		}, []string{"cannot maintain the rules for forwarded packets"}},
		{"unsaved firewalld rules", func(w *world) { setFirewall(w.a, firewalldTable+"\nunsaved=true") }, []string{"could block SSH"}},
		{"unreadable rules", func(w *world) { setFirewall(w.a, "manager=firewalld") }, []string{"cannot read the rules"}},
		{"an unlisted node would block the new one", func(w *world) {
			w.addToUnlisted()
			w.unreachable = w.b
		}, []string{"root@b: its firewall must admit the new nodes: cannot log in (also list the host of node b"}},
	})
}
