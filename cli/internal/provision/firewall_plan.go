package provision

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

// findPeers returns the source addresses of the cluster's nodes and of the listed hosts.
func (p *plan) findPeers(nodes []node) []peer {
	peers := peersOf(nodes)
	for _, st := range p.steps {
		for _, addr := range append([]netip.Addr{st.address.Addr()}, st.sources...) {
			peers = addPeer(peers, peer{addr: addr, name: st.name, isNew: st.action != keep})
		}
	}
	return peers
}

func peersOf(nodes []node) []peer {
	var peers []peer
	for _, n := range nodes {
		for _, addr := range append([]netip.Addr{n.advertise.Addr()}, n.sources...) {
			peers = addPeer(peers, peer{addr: addr, name: n.name})
		}
	}
	return peers
}

func addPeer(peers []peer, added peer) []peer {
	if !added.addr.Is4() || slices.ContainsFunc(peers, func(p peer) bool { return p.addr == added.addr && p.name == added.name }) {
		return peers
	}
	return append(peers, added)
}

// planFirewall decides the commands that admit flows on a host and close it to former nodes.
func (p *plan) planFirewall(s *survey, st *step, flows []flow) []error {
	f := &st.firewall
	if s.SkipFirewall {
		if blocked := blockedFlows(f.filters, flows); len(blocked) > 0 {
			p.warn("%s: its firewall blocks %s", st.label, flowNames(blocked))
		}
		return nil
	}

	managed := f.managed()
	if f.manager != "" && len(managed) == 0 {
		return []error{st.problem("check that iptables-save and nft work on it, or pass --skip-firewall", "cannot read the rules of its firewall, %s", f.manager)}
	}
	st.opens = slices.DeleteFunc(slices.Clone(flows), func(fl flow) bool { return managed.passes(fl.packets...) })
	st.commands = f.openCommands(st.opens)
	if p.ca == nil || len(s.nodes) > 0 { // otherwise there may be more nodes than peers
		st.commands = append(st.commands, f.closeCommands(p.peers)...)
	}

	errs := p.checkPlainRules(st, flows)
	if f.unsaved && slices.Contains(st.commands, firewalldReload) {
		errs = append(errs, st.problem(`run "firewall-cmd --runtime-to-permanent" on it to save them, or pass --skip-firewall`,
			"firewalld has unsaved rules, and reloading it to add skein's rules could block SSH"))
	}
	return errs
}

// checkPlainRules reports the flows that only the user can admit. They are a problem only if they keep
// a new node from working, so that a cluster that works today can always be upgraded.
func (p *plan) checkPlainRules(st *step, flows []flow) []error {
	blocked := blockedFlows(st.firewall.plain(), flows)
	if len(blocked) == 0 {
		return nil
	}

	text := "its firewall has iptables or nftables rules that block " + flowNames(blocked)
	advice := st.firewall.plainAdvice(blocked)
	if slices.ContainsFunc(blocked, func(fl flow) bool { return fl.isNew }) {
		return []error{st.problem("pass --skip-firewall to ignore this, or "+advice, "%s", text)}
	}
	p.warn("%s: %s; %s", st.label, text, advice)
	return nil
}

func blockedFlows(filters filterSet, flows []flow) []flow {
	return slices.DeleteFunc(slices.Clone(flows), func(fl flow) bool { return filters.trace(fl.packets...) != packetfilter.Blocked })
}

func flowNames(flows []flow) string {
	var names []string
	for _, fl := range flows {
		names = appendNew(names, fl.name)
	}
	return strings.Join(names, ", ")
}

// warnOfClosedPorts names the public ports that stay closed on a new node.
func (p *plan) warnOfClosedPorts(st *step) {
	var ports []string
	for _, port := range st.publicPorts() {
		hasOwnWarning := slices.Contains(st.report.BusyPorts, port)
		if p.isRestricted(st, port) && !hasOwnWarning {
			ports = append(ports, fmt.Sprint(port))
		}
	}
	if len(ports) > 0 {
		p.warn("%s: these TCP ports stay restricted, as you chose there or on another node: %s; allow your clients in its firewall", st.label, strings.Join(ports, ", "))
	}
}

// limitsNodePorts reports whether a host's firewall must be checked when a node joins or leaves.
func (st *step) limitsNodePorts(tunnel uint16) bool {
	link, to := st.firewall.arrival(st.address.Addr())
	return len(st.firewall.nodeRules) > 0 || slices.ContainsFunc([]uint16{st.report.Listen.Port(), tunnel}, func(port uint16) bool {
		packets := withProtocols(packetfilter.Packet{In: link, From: packetfilter.Anywhere, To: to, Port: port}, "udp")
		return !filterSet(st.firewall.filters).passes(packets...)
	})
}

// changesNodeRules reports whether a step admits another node or deletes the rules for one.
func (p *plan) changesNodeRules(st *step) bool {
	return slices.ContainsFunc(st.opens, func(fl flow) bool { return fl.kind == nodePort }) ||
		len(st.commands) > 0 && len(st.firewall.closeCommands(p.peers)) > 0
}

// selectUnlisted returns the unlisted nodes whose firewalls may need the same changes as those of the
// listed hosts. It warns of those that it cannot check.
func (p *plan) selectUnlisted(s *survey) []node {
	membersChange := slices.ContainsFunc(p.with(keep), p.changesNodeRules)
	if s.SkipFirewall || !membersChange && len(p.with(join)) == 0 {
		return nil
	}

	var selected []node
	var unknown []string
	for _, n := range s.nodes {
		switch {
		case slices.ContainsFunc(p.steps, func(st *step) bool { return st.name == n.name }):
		case n.login != "":
			selected = append(selected, n)
		case membersChange:
			unknown = append(unknown, n.name)
		}
	}
	if len(unknown) > 0 {
		p.warn("the firewalls of these nodes are not checked: %s; if they admit only known nodes, list their hosts too", strings.Join(unknown, ", "))
	}
	return selected
}

// planUnlisted adds the firewall changes of unlisted nodes to the plan.
func (p *plan) planUnlisted(s *survey, visits []visit) []error {
	var errs []error
	for _, v := range visits {
		const again = `run "skein cluster up" with its host`
		switch {
		case v.err == nil:
			st := &step{host: v.host, name: v.node.name, address: v.node.advertise}
			errs = append(errs, p.planFirewall(s, st, p.nodeFlows(st))...)
			p.unlisted = append(p.unlisted, st)
		case !v.node.ready:
			p.warn("node %s is down, so its firewall is not updated; when it is back, %s", v.node.name, again)
		case len(p.with(join)) == 0:
			p.warn("the firewall of node %s is not updated (%s); %s", v.node.name, v.err, again)
		default:
			errs = append(errs, v.host.problem("also list the host of node "+v.node.name+", or pass --skip-firewall and change the rules yourself",
				"its firewall must admit the new nodes: %s", v.err))
		}
	}
	return errs
}
