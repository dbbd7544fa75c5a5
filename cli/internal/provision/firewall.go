package provision

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

// A firewall is the output of firewall.sh.
type firewall struct {
	filters []packetfilter.Filter
	dumps   []packetfilter.Dump
	links   map[netip.Addr]string // the interface of each address
	uplink  string                // the interface of the default route

	manager   string   // ufw, firewalld or ""
	nodeRules []string // the manager's rules that this package added for other nodes

	zone          string   // firewalld's zone of the uplink
	savedPolicies []string // of firewalld
	unsaved       bool     // a reload of firewalld would lose rules

	hasDocker     bool
	hasDockerUnit bool // see dockerUnit

	// The files from which the host loads plain rules at boot, and the tables in nftFile.
	iptablesFile, nftFile string
	nftTables             []string
}

const (
	ufw       = "ufw"
	firewalld = "firewalld"
)

//go:embed firewall.sh
var firewallScript string

func (h *host) readFirewall(ctx context.Context) error {
	out, err := h.query(ctx, firewallScript, map[string]string{"comment": nodeComment, "policy": nodePolicy, "unit": dockerUnit})
	if err != nil {
		return fmt.Errorf("read the firewall's rules: %w", err)
	}

	h.firewall = parseFirewall(out)
	return nil
}

func parseFirewall(text string) firewall {
	all := parseLines(text)
	one := func(key string) string { return cmp.Or(all[key]...) }
	f := firewall{
		links: map[netip.Addr]string{}, uplink: one("uplink"), manager: one("manager"), nodeRules: all["noderule"],
		zone: one("zone"), savedPolicies: all["savedpolicy"], unsaved: one("unsaved") != "", hasDocker: one("docker") != "",
		iptablesFile: one("iptablesfile"), nftFile: one("nftfile"), nftTables: all["nfttable"],
		hasDockerUnit: one("dockerunit") != "",
	}
	for _, line := range all["address"] {
		text, link, _ := strings.Cut(line, " ")
		if addr, err := netip.ParseAddr(text); err == nil {
			f.links[addr] = link
		}
	}

	f.dumps = []packetfilter.Dump{{Program: "iptables", Lines: all["iptables"]}, {Program: "iptables-legacy", Lines: all["legacy"]}}
	f.filters = f.dumps[0].Filters()
	listedTwice := len(f.filters) > 0 && one("backend") == "nft"
	f.filters = append(f.filters, f.dumps[1].Filters()...)
	for _, table := range all["nft"] {
		filters, _ := packetfilter.ParseNFTables(table) // old versions print invalid JSON for the rules of iptables
		f.filters = append(f.filters, slices.DeleteFunc(filters, func(filter packetfilter.Filter) bool {
			return listedTwice && filter.Table == "ip filter" && (filter.Chain == "INPUT" || filter.Chain == "FORWARD")
		})...)
	}
	return f
}

// manages reports whether a filter holds the rules of the host's firewall manager.
func (f *firewall) manages(filter packetfilter.Filter) bool {
	switch f.manager {
	case ufw:
		return filter.Has("ufw-user-input")
	case firewalld:
		return filter.Table == "inet firewalld" || filter.Has("INPUT_ZONES")
	}
	return false
}

// isAgents reports whether the agent admits the cluster's traffic in a filter, if it manages the firewall.
func isAgents(filter packetfilter.Filter) bool { return filter.Forward && filter.Program != "nft" }

// managed returns the filters that the host's manager must open.
func (f *firewall) managed() filterSet {
	return slices.DeleteFunc(slices.Clone(f.filters), func(filter packetfilter.Filter) bool { return !f.manages(filter) || isAgents(filter) })
}

// plain returns the rules that only the user can change. They include those that precede the chains of ufw.
func (f *firewall) plain() filterSet {
	var out filterSet
	for _, filter := range f.filters {
		switch {
		case isAgents(filter):
		case !f.manages(filter):
			out = append(out, filter)
		case f.manager == ufw:
			out = append(out, filter.Accepting("ufw-user-input"))
		}
	}
	return out
}

// arrival returns the interface and the destination of packets for an address of the host, which are
// those of the uplink if the provider translates the address.
func (f *firewall) arrival(addr netip.Addr) (link string, to netip.Prefix) {
	if link, ok := f.links[addr]; ok {
		return link, single(addr)
	}
	return f.uplink, f.addressOf(f.uplink)
}

// addressOf returns the lowest address of an interface. It is zero if there is none.
func (f *firewall) addressOf(link string) netip.Prefix {
	var lowest netip.Addr
	for addr, other := range f.links {
		if other == link && (!lowest.IsValid() || addr.Less(lowest)) {
			lowest = addr
		}
	}
	return single(lowest)
}

func single(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }

type filterSet []packetfilter.Filter

// trace returns the worst verdict for any of the packets.
func (s filterSet) trace(packets ...packetfilter.Packet) packetfilter.Verdict {
	verdict := packetfilter.Passes
	for _, filter := range s {
		for _, p := range packets {
			verdict = max(verdict, filter.Trace(p))
		}
	}
	return verdict
}

func (s filterSet) passes(packets ...packetfilter.Packet) bool {
	return s.trace(packets...) == packetfilter.Passes
}

// restricts reports whether the port of a packet has rules of its own that do not admit the packet.
func (s filterSet) restricts(p packetfilter.Packet) bool {
	return slices.ContainsFunc(s, func(filter packetfilter.Filter) bool {
		return filter.Trace(p) != packetfilter.Passes && filter.HasRuleFor(p)
	})
}
