package compose

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// Pods have only IPv4, so a node relays each IPv6 port to the published IPv4 port with the same number. For a
// port that has only IPv6 addresses, that port exists, but is closed.

// usesIPv6 reports whether the project's ports open over IPv6.
func (c *converter) usesIPv6() bool {
	return c.net != nil && c.net.Spec.IPv6 != nil && *c.net.Spec.IPv6
}

// publishIPv6 adds the IPv6 ports of a Pod to the annotations of its all-ports Service. It must precede
// converter.publish.
func (c *converter) publishIPv6(p *pod, annotations map[string]string) {
	var list []composenet.Binding
	for _, b := range p.ipv6 {
		entry := composenet.Binding{Addr: netip.AddrPortFrom(b.addr, uint16(b.port)), Protocol: b.protocol}
		if c.net != nil && c.net.Spec.IPv6 == nil {
			c.offerIPv6(p, b, entry)
		}
		if !c.usesIPv6() || slices.Contains(list, entry) || !p.relayTarget(b) {
			continue
		}

		list = append(list, entry)
		c.recordPublished(p, b, b.addr)
	}
	put(annotations, composenet.AnnotationIPv6Ports, composenet.FormatBindings(list))
}

func (c *converter) offerIPv6(p *pod, b binding, entry composenet.Binding) {
	text := fmt.Sprintf("%s/%s of %s", entry.Addr, strings.ToLower(b.protocol), b.service)
	if b.addr.IsUnspecified() && !p.overIPv4[portName(b.port, b.protocol)] {
		text += " (which then closes over IPv4)"
	}
	if !slices.Contains(c.net.IPv6Offer, text) {
		c.net.IPv6Offer = append(c.net.IPv6Offer, text)
	}
}

// relayTarget ensures that the Pod has the IPv4 port to which an IPv6 port leads. It returns false if that
// number is taken.
func (p *pod) relayTarget(b binding) bool {
	target := b
	target.addr = netip.Addr{}
	others := slices.DeleteFunc(slices.Clone(p.c.bindings), func(o binding) bool { return !target.overlaps(o) })
	if len(others) == 0 {
		p.c.reserve(target)
		p.published = append(p.published, servicePort(b.port, b))
		return true
	}

	for _, o := range others {
		isRelayed := !o.addr.IsValid() || o.addr == netip.AddrFrom4([4]byte{127, 0, 0, 1})
		if isRelayed && o.service == b.service && o.target == b.target {
			return true
		}
	}
	p.c.warnUntilFixed(b.at, "port %d is not published on %s, because %s publishes that number on another address or for another target",
		b.port, b.addr, others[0].at)
	return false
}

// ipv6Only returns the names of the Pod's published ports that are closed over IPv4.
func (p *pod) ipv6Only() (names []string) {
	for _, port := range p.published {
		if p.c.usesIPv6() && !p.overIPv4[port.Name] {
			names = append(names, port.Name)
		}
	}
	return names
}
