// Package relay passes connections and datagrams from sockets of the host to the frontends of the Service
// table. It serves what the kernel cannot translate:
//
//   - Ports on 127.0.0.1. To translate those, the kernel would have to route loopback addresses into and out
//     of the host, which exposes other programs' listeners whenever a rule is missing.
//   - Ports on IPv6 addresses, because Pods have none.
//   - Ports to which the host's firewall must apply its rules for incoming connections.
//   - Connections that wait for the end of a trial, because proxies give up on an unanswered SYN.
//
// The relay connects from its client's address or from a stand-in for it, so the table's policies apply to
// each client. It is a process of its own, which keeps working while the agent is down.
package relay

import (
	"fmt"
	"net/netip"
	"slices"
)

// A Config lists what a relay serves. It is sent to the relays of other builds too.
type Config struct {
	Ports []Port
	// Held, if valid, accepts the TCP connections that the table has redirected. Each goes on to its original
	// destination.
	Held netip.AddrPort
	// Host is the source address for IPv4 clients on loopback.
	Host netip.Addr
	// Local is the source address for IPv6 clients on the host or its LAN.
	Local netip.Addr
	// ExitWithAgent releases the ports when the agent exits, for a successor that has no relay.
	ExitWithAgent bool
}

func (c *Config) isEmpty() bool { return len(c.Ports) == 0 && !c.Held.IsValid() }

func (c *Config) equal(o *Config) bool {
	return slices.Equal(c.Ports, o.Ports) && c.Held == o.Held && c.Host == o.Host && c.Local == o.Local && c.ExitWithAgent == o.ExitWithAgent
}

// A Port is a socket of the host, with the frontend to which it leads.
type Port struct {
	Socket
	Target netip.AddrPort
	// HostIsLocal makes IPv4 clients on loopback come from Config.Local, which is never a public address.
	HostIsLocal bool
}

// A Socket is an address on which the relay listens.
type Socket struct {
	Addr netip.AddrPort
	UDP  bool
}

func (s Socket) String() string {
	if s.UDP {
		return fmt.Sprintf("%s/UDP", s.Addr)
	}
	return fmt.Sprintf("%s/TCP", s.Addr)
}

// network returns the name of the socket's network, which has one address family.
func (s Socket) network() string {
	name := "tcp"
	if s.UDP {
		name = "udp"
	}
	if s.Addr.Addr().Is4() {
		return name + "4"
	}
	return name + "6"
}

// A Status describes what a relay fails to do.
type Status struct {
	// Unbound lists the sockets that it could not open.
	Unbound []Unbound
	// Refused counts the recent connections that it has reset, because MaxWaiting others were waiting.
	Refused int
}

// Unbound is a socket that could not be opened.
type Unbound struct {
	Port
	Reason string
}

// ReasonNoIPv6 is the Reason on a host whose kernel has no IPv6.
const ReasonNoIPv6 = "the host has no IPv6"
