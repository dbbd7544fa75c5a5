package composenet

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// AnnotationLoopbackPorts, on the Service that has the names of a moved Compose service, lists its ports on
// loopback addresses. The project's Origin serves them wherever the service runs. Its value is the result of
// FormatLoopbackPorts.
const AnnotationLoopbackPorts = "compose.skein.dev/loopback-ports"

// A LoopbackPort leads from an IPv4 loopback address of a host to a port of a service.
type LoopbackPort struct {
	Addr     netip.AddrPort
	Target   uint16
	Protocol string // TCP or UDP
}

// FormatLoopbackPorts returns a list such as "127.0.0.1:8080=80/TCP,127.0.0.1:53=53/UDP".
func FormatLoopbackPorts(list []LoopbackPort) string {
	var entries []string
	for _, p := range list {
		entries = append(entries, fmt.Sprintf("%s=%d/%s", p.Addr, p.Target, p.Protocol))
	}
	return strings.Join(entries, ",")
}

// ParseLoopbackPorts is the inverse of FormatLoopbackPorts. It omits invalid entries.
func ParseLoopbackPorts(text string) (list []LoopbackPort) {
	for entry := range strings.SplitSeq(text, ",") {
		address, rest, _ := strings.Cut(entry, "=")
		number, protocol, _ := strings.Cut(rest, "/")
		addr, _ := netip.ParseAddrPort(address) // zero after an error
		target, err := strconv.ParseUint(number, 10, 16)

		isLoopback := addr.Addr().Is4() && addr.Addr().IsLoopback()
		hasPorts := err == nil && target > 0 && addr.Port() > 0
		hasProtocol := protocol == "TCP" || protocol == "UDP"
		if isLoopback && hasPorts && hasProtocol {
			list = append(list, LoopbackPort{Addr: addr, Target: uint16(target), Protocol: protocol})
		}
	}
	return list
}
