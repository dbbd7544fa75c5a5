package hostfirewall

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	"github.com/skein-dev/skein/runtime/firewall"
)

// A host is a snapshot of a node's firewall.
type host struct {
	pods      netip.Prefix
	dumps     []packetfilter.Dump
	nftables  []packetfilter.Filter
	entrances []packetfilter.Entrance
}

func hasBypass(dumps []packetfilter.Dump, pods netip.Prefix) bool {
	return slices.ContainsFunc(dumps, func(d packetfilter.Dump) bool { return len(d.Bypasses(pods)) > 0 })
}

// withChains returns the host's dumps with skein's chains. The first one closes the translated ports.
func (h host) withChains(closed []publishedPort) []packetfilter.Dump {
	chains := firewall.Chains{Pods: h.pods}
	chains.Closed, _ = split(closed)

	var dumps []packetfilter.Dump
	for _, d := range h.dumps {
		dumps = append(dumps, chains.AddTo(d))
		chains.Closed = nil
	}
	return dumps
}

func split(ports []publishedPort) (translated, direct []firewall.Port) {
	for _, port := range ports {
		if port.Direct {
			direct = append(direct, port.Port)
		} else {
			translated = append(translated, port.Port)
		}
	}
	return translated, direct
}

func (h host) filters(dumps []packetfilter.Dump) []packetfilter.Filter {
	filters := slices.Clone(h.nftables)
	for _, d := range dumps {
		filters = append(filters, d.Filters()...)
	}
	return filters
}

func (h host) admits(filters []packetfilter.Filter, e packetfilter.Entrance, from netip.Prefix, port publishedPort) bool {
	packet := e.Visit(from, port.Protocol, port.Number, packetfilter.PodLink, h.pods, port.Target)
	return packetfilter.Path{Filters: filters, Packet: packet}.Decide().Passes
}

// unprotected returns the restricted ports that any client could reach, although no rule of the owner
// accepts it. That is the case during a boot, until the owner's rules are loaded.
func (h host) unprotected(restricted []publishedPort) []publishedPort {
	if len(restricted) == 0 {
		return nil
	}

	open := h.filters(h.withChains(nil))
	closed := h.filters(h.withChains(restricted))
	return slices.DeleteFunc(slices.Clone(restricted), func(port publishedPort) bool {
		e := packetfilter.Entrance{Link: "none"} // the network is not up yet
		if len(h.entrances) > 0 {
			e = h.entrances[0]
		}
		if port.Direct {
			decision := packetfilter.Path{Filters: open, Packet: e.Connect(port.Protocol, port.Number)}.Decide()
			return decision.Accepted || !decision.Passes
		}

		isAllowed := len(h.dumps) > 0 && h.admits(closed, e, packetfilter.Anywhere, port)
		return isAllowed || !h.admits(open, e, packetfilter.Anywhere, port)
	})
}

// bypassing returns the ports that some client reaches only because of a rule that accepts all visitors.
func (h host) bypassing(published []publishedPort) []publishedPort {
	if len(published) == 0 {
		return nil
	}
	before := h.filters(h.dumps)

	h.dumps = slices.Clone(h.dumps)
	for i, d := range h.dumps {
		bypasses := d.Bypasses(h.pods)
		h.dumps[i].Lines = slices.DeleteFunc(slices.Clone(d.Lines), func(line string) bool { return slices.Contains(bypasses, line) })
	}
	after := h.filters(h.withChains(nil))

	sources := packetfilter.Sources(after)
	var ports []publishedPort
	for _, port := range published {
		losesClients := slices.ContainsFunc(h.entrances, func(e packetfilter.Entrance) bool {
			return slices.ContainsFunc(sources, func(from netip.Prefix) bool {
				return h.admits(before, e, from, port) && !h.admits(after, e, from, port)
			})
		})
		if losesClients {
			ports = append(ports, port)
		}
	}
	return ports
}

// A problem is the reason and the message of the Node's condition. Its zero value means that there is none.
type problem struct{ reason, text string }

func describe(ports []publishedPort) string {
	var names []string
	for _, port := range ports {
		names = append(names, fmt.Sprintf("%s (%s)", port.Port, port.Namespace))
	}
	return strings.Join(slices.Compact(names), ", ")
}

// unprotectedProblem describes ports whose rules are missing. Without its chains, skein closes only the direct ones.
func unprotectedProblem(ports []publishedPort, hasChains bool) problem {
	effect := "skein keeps them closed"
	translated := slices.DeleteFunc(slices.Clone(ports), func(p publishedPort) bool { return p.Direct })
	if !hasChains && len(translated) > 0 {
		effect = "any client can reach them"
		ports = translated
	}

	return problem{core.ReasonRestrictionMissing, fmt.Sprintf(
		`the rules that restricted these ports in Docker are missing, so %s: %s; load the rules, or remove a port from restrictedPorts with "skein edit projectnetwork project -n %s"`,
		effect, describe(ports), ports[0].Namespace)}
}

func bypassProblem(ports []publishedPort) problem {
	if len(ports) == 0 {
		return problem{}
	}
	return problem{core.ReasonRulesBypassed, fmt.Sprintf(
		`your rules do not apply to these published ports, and would close them to some or all clients: %s; to apply the rules, run "skein cluster up --apply-firewall" with the node's host`,
		describe(ports))}
}
