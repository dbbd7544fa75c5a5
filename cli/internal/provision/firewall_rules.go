package provision

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

// These mark the rules for other nodes, which are the only rules that this package deletes.
const (
	nodeComment = "skein node"  // for ufw
	nodePolicy  = "skein-nodes" // for firewalld
)

// openCommands returns the commands with which the host's manager admits flows. They only allow
// traffic, and an inactive firewall stays inactive, so they cannot block SSH.
func (f *firewall) openCommands(flows []flow) []string {
	if f.manager == firewalld {
		return f.firewalldCommands(flows)
	}

	var commands []string
	for _, fl := range flows {
		commands = append(commands, "ufw "+ufwRule(fl))
	}
	return commands
}

func ufwRule(fl flow) string {
	p := fl.packets[0]
	switch fl.kind {
	case publicPort:
		return fmt.Sprintf("allow %d/tcp", p.Port)
	case floatingPort:
		return fmt.Sprintf("allow to %s port %d,%d proto tcp", p.To.Addr(), p.Port, fl.packets[1].Port)
	case podAPI:
		return fmt.Sprintf("allow from %s to any port %d proto tcp", p.From, p.Port)
	case podRelay:
		return fmt.Sprintf("allow from %s to %s port %d proto tcp", p.From, p.To.Addr(), p.Port)
	case podTunnel:
		return fmt.Sprintf("allow from %s to any port %d", p.From, p.Port)
	case podDNS:
		return fmt.Sprintf("allow from %s to %s port %d", p.From, p.To.Addr(), p.Port)
	}

	// The rule must precede any with which the user denies the port to all other addresses.
	rule := fmt.Sprintf("prepend allow from %s to any port %d", p.From.Addr(), p.Port)
	if len(fl.packets) == 1 {
		rule += " proto " + p.Protocol
	}
	return rule + " comment '" + nodeComment + "'"
}

const (
	firewalldSave   = "firewall-cmd --permanent "
	firewalldReload = "firewall-cmd --reload"
)

func (f *firewall) firewalldCommands(flows []flow) []string {
	var saved, nodeOptions []string
	for _, fl := range flows {
		p := fl.packets[0]
		switch fl.kind {
		case publicPort:
			saved = append(saved, f.zoneOption()+fmt.Sprintf("--add-port=%d/tcp", p.Port))
		case fromPods, podAPI, podRelay, podTunnel, podDNS:
			saved = appendNew(saved, "--zone=trusted --add-source="+p.From.String())
		case toPods:
			saved = appendNew(saved, "--zone=trusted --add-source="+p.To.String())
			saved = append(saved, f.policyOptions("skein", "trusted")...)
			saved = append(saved, "--policy=skein --set-target=ACCEPT")
		case nodePort:
			for _, p := range fl.packets {
				nodeOptions = append(nodeOptions, fmt.Sprintf("--policy=%s --add-rich-rule='rule family=ipv4 source address=%s port port=%d protocol=%s accept'",
					nodePolicy, p.From.Addr(), p.Port, p.Protocol))
			}
		case floatingPort: // firewalld accepts translated connections
		}
	}

	// A policy applies to the interfaces of all zones.
	if len(nodeOptions) > 0 && len(f.nodeRules) == 0 {
		saved = append(saved, f.policyOptions(nodePolicy, "HOST")...)
	}
	if len(saved) == 0 {
		return firewalldBoth(nodeOptions)
	}

	var commands []string
	for _, options := range slices.Concat(saved, nodeOptions) {
		commands = append(commands, firewalldSave+options)
	}
	return append(commands, firewalldReload)
}

// zoneOption selects the zone of the uplink, which need not be the default zone.
func (f *firewall) zoneOption() string {
	if !safeName.MatchString(f.zone) {
		return ""
	}
	return "--zone='" + f.zone + "' "
}

// policyOptions create a policy for the traffic from any zone to another.
func (f *firewall) policyOptions(name, egress string) []string {
	options := []string{"--policy=" + name + " --add-ingress-zone=ANY", "--policy=" + name + " --add-egress-zone=" + egress}
	if slices.Contains(f.savedPolicies, name) {
		return options
	}
	return slices.Insert(options, 0, "--new-policy="+name)
}

// firewalldBoth changes the saved and the running rules, which needs no reload.
func firewalldBoth(changes []string) []string {
	var commands []string
	for _, options := range changes {
		commands = append(commands, firewalldSave+options, "firewall-cmd "+options)
	}
	return commands
}

func appendNew(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

// nodeRule matches the rules for other nodes as their managers print them. It excludes a rule that the
// user has written differently, and any text that is special to a shell.
var nodeRule = regexp.MustCompile(`^(?:allow from ([\d.]+) to any port \d+(?: proto udp)?|` +
	`rule family="ipv4" source address="([\d.]+)" port port="\d+" protocol="\w+" accept)$`)

// closeCommands returns the commands that delete the rules for former nodes.
func (f *firewall) closeCommands(peers []peer) []string {
	var commands []string
	for _, rule := range f.nodeRules {
		m := nodeRule.FindStringSubmatch(rule)
		switch {
		case m == nil || slices.ContainsFunc(peers, func(p peer) bool { return p.addr.String() == m[1]+m[2] }):
		case f.manager == ufw:
			commands = append(commands, "ufw delete "+rule)
		default:
			commands = append(commands, firewalldBoth([]string{"--policy=" + nodePolicy + " --remove-rich-rule='" + rule + "'"})...)
		}
	}
	return commands
}

// safeName matches names that have no character that is special to a shell.
var safeName = regexp.MustCompile(`^[\w. -]+$`)

// plainAdvice returns the hint that admits flows in the plain rules, now and after a reboot.
func (f *firewall) plainAdvice(flows []flow) string {
	var commands, saves []string
	volatile := false
	for _, filter := range f.plain() {
		var packets []packetfilter.Packet
		for _, fl := range flows {
			if (filterSet{filter}).trace(fl.packets...) == packetfilter.Blocked {
				packets = append(packets, fl.packets...)
			}
		}
		if len(packets) == 0 {
			continue
		}
		if !safeName.MatchString(filter.Table + filter.Chain) {
			return "allow this traffic in the rules that the host loads at boot, and load them"
		}

		// A rule for a table that the file lacks would make the whole file invalid.
		inNFTFile := slices.Contains(f.nftTables, filter.Table)
		inIPTablesFile := filter.Program == "iptables" && f.iptablesFile != ""
		volatile = volatile || !inNFTFile && !inIPTablesFile
		if inIPTablesFile {
			saves = appendNew(saves, "iptables-save >"+f.iptablesFile)
		}
		if inNFTFile { // its last line may be incomplete
			commands = appendNew(commands, "echo >>"+f.nftFile)
		}

		if filter.Program != "nft" {
			for _, p := range packets {
				commands = appendNew(commands, filter.Program+" "+iptablesRule(filter, p))
			}
			continue
		}
		for _, rule := range nftRules(filter, packets) {
			command := "nft " + rule
			if inNFTFile {
				command += fmt.Sprintf(" && echo '%s' >>%s", rule, f.nftFile)
			}
			commands = appendNew(commands, command)
		}
	}

	intro := "run these commands on it as root"
	if volatile {
		intro += ", and add the rules to those that it loads at boot"
	}
	return intro + ":\n  " + strings.Join(slices.Concat(commands, saves), "\n  ")
}

// ruleParts returns the conditions that admit a packet, in the order source, destination and port.
// The arguments are their formats.
func ruleParts(p packetfilter.Packet, from, to, port string) string {
	var parts []string
	if p.From != packetfilter.Anywhere {
		parts = append(parts, fmt.Sprintf(from, strings.TrimSuffix(p.From.String(), "/32")))
	}
	if p.Forwarded && p.To != packetfilter.Anywhere || slices.Contains([]netip.Prefix{resolverAddress, routerAddress, relayAddress}, p.To) {
		parts = append(parts, fmt.Sprintf(to, strings.TrimSuffix(p.To.String(), "/32")))
	}
	if p.Port != 0 {
		parts = append(parts, fmt.Sprintf(port, p.Protocol, p.Port))
	}
	return strings.Join(parts, " ")
}

func iptablesRule(filter packetfilter.Filter, p packetfilter.Packet) string {
	return "-I " + filter.Chain + " " + ruleParts(p, "-s %s", "-d %s", "-p %s --dport %d") + " -j ACCEPT"
}

// nftRules returns the rules that admit packets. Visitors, whose destination the node has translated, are
// accepted only after the chain's own rules.
func nftRules(filter packetfilter.Filter, packets []packetfilter.Packet) []string {
	chain := filter.Table + " " + filter.Chain
	var first, rules []string
	for _, p := range packets {
		conditions := ruleParts(p, "ip saddr %s", "ip daddr %s", "%s dport %d")
		if !p.Forwarded || p.From != packetfilter.Anywhere {
			rules = append(rules, fmt.Sprintf("insert rule %s %s accept", chain, conditions))
			continue
		}

		rules = append(rules, fmt.Sprintf("insert rule %s %s ct status and dnat == 0 accept", chain, conditions))
		if position, ok := filter.DefaultPosition(); ok { // the other rules would shift it
			first = append(first, fmt.Sprintf("insert rule %s index %d %s accept", chain, position, conditions))
		} else {
			first = append(first, fmt.Sprintf("add rule %s %s accept", chain, conditions))
		}
	}
	return append(first, rules...)
}
