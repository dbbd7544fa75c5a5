package composenet

import (
	"fmt"
	"net/netip"
	"strings"
)

const (
	// AnnotationIPv6Ports, on the Service that has the names of a Compose service, lists the IPv6 addresses
	// of its published ports. Its value is the result of FormatBindings.
	AnnotationIPv6Ports = "compose.skein.dev/ipv6-ports"
	// AnnotationIPv6Only, on the Service that publishes ports, lists the names of its ports that do not open
	// over IPv4, separated by commas.
	AnnotationIPv6Only = "compose.skein.dev/ipv6-only"
)

// StandInRange has the source addresses for IPv6 visitors. It is reserved by RFC 1112, so no host has one of
// them, and it lies in the part that the fewest programs take for private.
var StandInRange = netip.MustParsePrefix("248.0.0.0/6")

// A Binding is an IPv6 address and port of a host. It leads to the port with the same number that the
// project publishes on all IPv4 addresses, or else on 127.0.0.1.
type Binding struct {
	Addr     netip.AddrPort
	Protocol string // TCP or UDP
}

// FormatBindings returns a list such as "[::]:80/TCP,[::1]:53/UDP".
func FormatBindings(list []Binding) string {
	var entries []string
	for _, b := range list {
		entries = append(entries, b.Addr.String()+"/"+b.Protocol)
	}
	return strings.Join(entries, ",")
}

// ParseBindings is the inverse of FormatBindings.
func ParseBindings(text string) ([]Binding, error) {
	if text == "" {
		return nil, nil
	}

	var list []Binding
	for entry := range strings.SplitSeq(text, ",") {
		address, protocol, _ := strings.Cut(entry, "/")
		addr, err := netip.ParseAddrPort(address)
		isIPv6 := err == nil && addr.Addr().Is6() && !addr.Addr().Is4In6() && addr.Addr().Zone() == ""
		hasProtocol := protocol == "TCP" || protocol == "UDP"
		if !isIPv6 || addr.Port() == 0 || !hasProtocol {
			return nil, fmt.Errorf("invalid entry %.60q: must be like [::]:80/TCP", entry)
		}
		list = append(list, Binding{Addr: addr, Protocol: protocol})
	}
	return list, nil
}
