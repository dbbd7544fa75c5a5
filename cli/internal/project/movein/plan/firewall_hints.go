package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

const applyFirewall = `run "skein cluster up localhost --apply-firewall"`

// isBypassed reports whether rules of version 0.7.0 let all visitors of Pods pass.
func (t *tracer) isBypassed() bool {
	return slices.ContainsFunc(t.IPTables, func(d packetfilter.Dump) bool { return len(d.Bypasses(t.Pods)) > 0 })
}

func addressName(prefix netip.Prefix) string {
	if prefix == packetfilter.Anywhere {
		return "any address"
	}
	return strings.TrimSuffix(prefix.String(), "/32")
}

// refuseDifference reports the first of a port's visits that has different results.
func (t *tracer) refuseDifference(service string, b binding, visits []visit, v visit) {
	blocked := v.docker
	effect := "is closed to %s in Docker, but would be open in skein"
	if v.docker.Passes {
		blocked = v.skein
		effect = "is open to %s in Docker, but would be closed in skein"
	}
	cause := "the policy of the chain " + blocked.Filter.Chain
	if blocked.Rule != "" {
		cause = "the rule " + blocked.Rule
	}

	lacksChains := blocked.Filter.Program != "nft" && !blocked.Filter.Has(packetfilter.SkeinForward)
	hint := applyFirewall
	if !t.isBypassed() && !lacksChains {
		hint = commandHint(t.equalizingRules(blocked.Filter, b, visits), true)
	}
	clients := "the public"
	if v.from != packetfilter.Anywhere {
		clients = addressName(v.from)
	}
	t.project.refuse(hint, "port %s of %s "+effect+", because of %s", b, service, clients, cause)
}

// equalizingRules returns the commands that give the visitors of a Pod the results that they have in Docker.
// Each inserts a rule at the top, so those for the narrowest sources come last.
func (t *tracer) equalizingRules(filter packetfilter.Filter, b binding, visits []visit) []string {
	dependsOnLink := slices.ContainsFunc(visits, func(v visit) bool {
		return slices.ContainsFunc(visits, func(other visit) bool { return other.from == v.from && other.docker.Passes != v.docker.Passes })
	})

	var added []visit
	var commands []string
	for _, v := range visits {
		if !dependsOnLink {
			v.link = ""
		}
		passes := v.skein.Passes
		for _, earlier := range added {
			if earlier.link == v.link && earlier.from.Bits() <= v.from.Bits() && earlier.from.Contains(v.from.Addr()) {
				passes = earlier.docker.Passes
			}
		}
		if passes == v.docker.Passes {
			continue
		}

		added = append(added, v)
		if command := visitorRule(filter, t.Pods, b, v); !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	return commands
}

// visitorRule returns the command that gives a visit to a Pod the result that it has in Docker. The rule
// names the published port, because other Pods may have the same target port.
func visitorRule(filter packetfilter.Filter, pods netip.Prefix, b binding, v visit) string {
	verdict := "drop"
	if v.docker.Passes {
		verdict = "accept"
	}
	from := ""
	if v.from != packetfilter.Anywhere {
		from = addressName(v.from)
	}

	if filter.Program == "nft" {
		return fmt.Sprintf("nft insert rule %s %s%s%s ip daddr %s meta l4proto %s ct status dnat ct original proto-dst %d %s",
			filter.Table, filter.Chain, option("iifname", v.link), option("ip saddr", from), pods, b.protocol, b.published, verdict)
	}
	chain := filter.Chain
	if filter.Has(packetfilter.DockerUser) {
		chain = packetfilter.DockerUser
	}
	return fmt.Sprintf("%s -I %s%s%s -d %s -p %s -m conntrack --ctstate DNAT --ctorigdstport %d -j %s",
		filter.Program, chain, option("-i", v.link), option("-s", from), pods, b.protocol, b.published, strings.ToUpper(verdict))
}

// hostRule returns the command that admits a Pod's packet to ports of the host, or to all if ports is empty.
func hostRule(filter packetfilter.Filter, p packetfilter.Packet, ports string) string {
	withColon := strings.ReplaceAll(ports, "-", ":")
	switch {
	case filter.Has("ufw-user-input"):
		return fmt.Sprintf("ufw prepend allow from %s to %s%s proto %s", p.From, p.To.Addr(), option("port", withColon), p.Protocol)
	case filter.Program == "nft":
		return fmt.Sprintf("nft insert rule %s %s ip saddr %s ip daddr %s meta l4proto %s%s accept",
			filter.Table, filter.Chain, p.From, p.To.Addr(), p.Protocol, option("th dport", ports))
	}
	return fmt.Sprintf("%s -I %s -s %s -d %s -p %s%s -j ACCEPT", filter.Program, filter.Chain, p.From, p.To.Addr(), p.Protocol, option("--dport", withColon))
}

// option returns a part of a command with a leading space, or "" if the value is empty.
func option(name, value string) string {
	if value == "" {
		return ""
	}
	return " " + name + " " + value
}

func commandHint(commands []string, isVolatile bool) string {
	intro := "run as root"
	if isVolatile {
		intro += ", and add to the rules that the host loads at boot (with ufw-docker, in /etc/ufw/after.rules)"
	}
	return intro + ":\n    " + strings.Join(commands, "\n    ")
}
