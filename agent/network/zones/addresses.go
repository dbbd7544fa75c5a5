package zones

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
)

// AnnotationPublicAddresses on a Node lists the IPv4 and IPv6 addresses at which visitors reach it,
// separated by commas.
const AnnotationPublicAddresses = "dns.skein.dev/public-addresses"

// maxAddresses limits a record set, so that an answer fits in a UDP packet.
const maxAddresses = 12

// A Node is a node as visitors see it.
type Node struct {
	Name      string
	Addresses []netip.Addr
	// Leaving means that the node is cordoned or being drained.
	Leaving bool
	// Down means that the node or its router has failed, or that its firewall may block visitors.
	Down bool

	object *corev1.Node
}

func (n *Node) ready() bool { return core.NodeStatus(n.object) == "Ready" }

func routerStarting(n *corev1.Node) bool {
	c := core.NodeCondition(n, core.NodeRouterReady)
	return c.Status != corev1.ConditionTrue && (c.Reason == "" || c.Reason == core.ReasonRouterStarting)
}

// In reports whether addresses has one of the node's addresses.
func (n *Node) In(addresses []string) bool {
	return slices.ContainsFunc(n.Addresses, func(a netip.Addr) bool { return slices.Contains(addresses, a.String()) })
}

// IsPublic reports whether the internet can route to an address.
func IsPublic(a netip.Addr) bool {
	shared := netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10) // RFC 6598, also used by VPNs
	return a.IsGlobalUnicast() && !a.IsPrivate() && !shared.Contains(a)
}

// PublicAddresses returns the addresses at which visitors are known to reach a node.
func PublicAddresses(n *corev1.Node) (out []netip.Addr, _ error) {
	if text := n.Annotations[AnnotationPublicAddresses]; text != "" {
		for field := range strings.SplitSeq(text, ",") {
			a, err := netip.ParseAddr(strings.TrimSpace(field))
			a = a.Unmap()
			if err != nil || !a.IsGlobalUnicast() || a.Zone() != "" {
				return nil, fmt.Errorf("node %s is not published, because its annotation %s has %.60q, which is not a host's address", n.Name, AnnotationPublicAddresses, field)
			}
			out = append(out, a)
		}
		return out, nil
	}
	reached, _ := netip.ParseAddrPort(n.Annotations[apiservers.Annotation]) // may be absent, or a name
	for _, a := range []netip.Addr{networking.NodeIP(n), reached.Addr().Unmap()} {
		if IsPublic(a) {
			return []netip.Addr{a}, nil
		}
	}
	return nil, nil
}

// Nodes returns the nodes of a zone's Plan.
func Nodes(r Reader, z *dnszone.DNSZone) []*Node {
	var p Plan
	p.readNodes(r, z)
	return p.Nodes
}

// readNodes sets p.Nodes, and returns warnings about their addresses. A node without a public address
// is published only if no node has one.
func (p *Plan) readNodes(r Reader, z *dnszone.DNSZone) (warnings []string) {
	var private []*Node
	for _, row := range r.List(object.KindNode, "", "") {
		obj, err := object.Decode[corev1.Node](row)
		if err != nil {
			continue // the node controllers report it
		}
		n := &Node{Name: obj.Name, object: obj, Leaving: obj.Spec.Unschedulable || obj.Annotations[object.AnnotationDrain] != ""}
		n.Down = !n.ready() || core.RouterProblem(obj) != "" && !routerStarting(obj)
		p.Nodes = append(p.Nodes, n)
		if !z.Spec.Private {
			n.Addresses, err = PublicAddresses(obj)
		}
		switch {
		case err != nil:
			warnings = append(warnings, err.Error())
		case len(n.Addresses) > 0:
			p.hasPublic = true
		case networking.NodeIP(obj).IsValid():
			private = append(private, n)
		}
	}
	byName := func(a, b *Node) int { return strings.Compare(a.Name, b.Name) }
	slices.SortFunc(p.Nodes, byName)
	slices.SortFunc(private, byName)
	const annotate = `"skein annotate node %s ` + AnnotationPublicAddresses + `=ADDRESS"`
	if p.hasPublic {
		private = slices.DeleteFunc(private, func(n *Node) bool { return !networking.AcceptsIngress(n.object) })
		if len(private) > 0 {
			warnings = append(warnings, fmt.Sprintf("nodes without a public address are not published (%d); if visitors can reach one, run "+annotate, len(private), private[0].Name))
		}
		return warnings
	}
	for _, n := range private {
		n.Addresses = []netip.Addr{networking.NodeIP(n.object)}
	}
	if len(private) > 0 && !z.Spec.Private {
		warnings = append(warnings, fmt.Sprintf("the records have private addresses, which the internet cannot reach; run "+annotate+
			` for each node, or "skein dns set %s --private" if that is intended`, private[0].Name, z.Name))
	}
	return warnings
}

// onNodes returns the records of a name that the nodes serve themselves. eligible selects the nodes
// that are meant to serve it, and serves those that do.
func (p *Plan) onNodes(z *dnszone.DNSZone, now time.Time, eligible, serves func(*corev1.Node) bool) Records {
	quiet := map[string]bool{}
	for _, n := range z.Status.Nodes {
		quiet[n.Name] = n.Down || now.Before(n.QuietUntil.Time)
	}
	choose := func(family func(netip.Addr) bool) (set Set) {
		// A node that is impaired, recovering or leaving is better than none.
		var steady, recovering, leaving []string
		for _, n := range p.Nodes {
			for _, a := range n.Addresses {
				if !family(a) || !eligible(n.object) {
					continue
				}

				set.Keep = true
				switch {
				case !n.ready() || !serves(n.object):
				case n.Leaving:
					leaving = append(leaving, a.String())
				case quiet[n.Name] || n.Down:
					recovering = append(recovering, a.String())
				default:
					steady = append(steady, a.String())
				}
			}
		}
		for _, list := range [][]string{steady, recovering, leaving} {
			if len(list) > 0 {
				return Set{Addresses: sorted(list[:min(len(list), maxAddresses)])}
			}
		}
		return set
	}
	out := Records{A: choose(netip.Addr.Is4), AAAA: choose(netip.Addr.Is6)}
	if len(out.Addresses()) == 0 {
		return Records{A: Set{Keep: true}, AAAA: Set{Keep: true}}
	}
	return out
}

func sorted(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
