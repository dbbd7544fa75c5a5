// Package loadbalancer owns what becomes of packets on this machine: which endpoint a
// connection to a Service goes to, which Pods may speak to which, and whose address
// a packet leaves with. All of it is one nftables table, "ip skein", written by
// netlink: a fixed set of chains, and sets and maps whose elements change. So a
// change costs the same whatever else there is. Who is behind a Service, and what a
// policy means, is for others to say.
package loadbalancer

import (
	"cmp"
	"net/netip"
)

// A Protocol is one of IP's, by its number there.
type Protocol uint8

// The protocols of a Frontend.
const (
	// Any forwards every protocol and port of the Frontend's address, which must be set. Its port
	// and those of its endpoints are 0.
	Any Protocol = 0
	TCP Protocol = 6
	UDP Protocol = 17
)

func (p Protocol) String() string {
	switch p {
	case Any:
		return "any"
	case UDP:
		return "udp"
	default:
		return "tcp"
	}
}

// A Frontend is a port that connections come to.
type Frontend struct {
	Addr     netip.Addr // of a Service, or one of this machine's; zero: any of this machine's but its loopback
	Protocol Protocol
	Port     uint16
}

func (f Frontend) compare(o Frontend) int {
	return cmp.Or(f.Addr.Compare(o.Addr), cmp.Compare(f.Protocol, o.Protocol), cmp.Compare(f.Port, o.Port))
}

// A Service is what is behind a Frontend.
type Service struct {
	// Endpoints take new connections, by chance each alike. There are at most
	// MaxEndpoints. None: connections are refused at once.
	Endpoints []netip.AddrPort
	// Affinity says that a client goes to the same endpoint, by its address, as long
	// as that is there; when others come or go, few clients are moved.
	Affinity bool
	// Keep says that the endpoints see the address of a client from outside: they are
	// all on this machine. Connections that come to a Service's own address, or from
	// this machine's Pods, keep it anyway.
	Keep bool
	// Outside says that clients are outside of the cluster. Their addresses are kept also
	// where an endpoint is on another machine, if that is a Peer that returns answers.
	Outside bool
	// Sources are who may connect; connections of others are dropped. None: everybody may.
	Sources []netip.Prefix
	// Silent says that without Endpoints connections are dropped, not refused.
	Silent bool
	// Uncounted leaves the frontend out of Traffic. It is for probes, which would otherwise make
	// every call walk the connection table.
	Uncounted bool
}

// MaxEndpoints is how many one Service may have here.
const MaxEndpoints = 4096

// A Pod is one of this machine's with an address of its own.
type Pod struct {
	Addr netip.Addr
	Link string // this machine's end of its link
}

// A Peer is another machine that sends connections of clients outside on to Pods here, with
// the client's address: answers have to go back through it, which alone knows the connection.
type Peer struct {
	Via  netip.Addr // by the route to it, answers reach it
	MACs [][6]byte  // the addresses of links that its packets come from
	// Blocks are those of its Pods, if it does the same for what this machine sends there.
	// They are of BlockBits; others are left out.
	Blocks []netip.Prefix
}

// BlockBits is the length of the prefixes that Peer.Blocks may have.
const BlockBits = 24

// A Config is all that a Table is to be. Addresses are IPv4.
type Config struct {
	Pods     netip.Prefix // those of the cluster
	Services netip.Prefix
	Resolver netip.Addr   // on this machine, for it and its Pods alone: no policy is in the way
	Nodes    []netip.Addr // machines of the cluster: Pods reach them with their own address
	// Tunnel is the UDP port at which packets of Pods come from other machines; from
	// strangers they are dropped. 0: there is none.
	Tunnel uint16
	// TunnelLink is the VXLAN interface, and Tunneled are the Nodes whose Pods are reached through
	// it. The network between such nodes may drop Pod addresses, so Pods connect to them with this
	// node's address, and this node connects to their Pods with its address in the tunnel.
	TunnelLink string
	Tunneled   []netip.Addr
	// Sealed is the link by which alone packets come that other machines' Pods send,
	// and by which they get only what bears the address of a Pod, or one that the link
	// has. What this machine's Pods send to other machines bears its address. Empty:
	// by any link.
	Sealed string
	Peers  []Peer
	// Floating are addresses that move between machines. They are Services' alone: nothing else
	// that this machine has answers there.
	Floating  []netip.Addr
	Frontends map[Frontend]Service
	Here      []Pod
	Policy    Policy
	Aliases   []Alias

	returns bool // the kernel can hand answers back to Peers
}

// A Policy says which packets of this machine's Pods are let through. Pods that are
// not in it speak to whom they will.
type Policy struct {
	Ingress map[netip.Addr]Class // by Pod: what comes in
	Egress  map[netip.Addr]Class // what goes out
}

// A Class is what is let through; all else is dropped. Answers to what was let
// through are, too. Pods with the same Class share a name for it.
type Class struct {
	Name  string
	Rules []Rule
}

// A Rule lets packets through that come from, or go to, some peers at some ports.
type Rule struct {
	Peers []netip.Addr
	Nets  []netip.Prefix
	Ports []PortRange // none: all ports, of all protocols
}

// A PortRange is the ports of a protocol from First to Last.
type PortRange struct {
	Protocol    Protocol
	First, Last uint16
}

// A Change is what becomes different. What it does not name stays.
type Change struct {
	Put    map[Frontend]Service
	Delete []Frontend
	// The others take the place of those of the Config.
	Nodes    *[]netip.Addr
	Tunneled *[]netip.Addr
	Here     *[]Pod
	Policy   *Policy
	Peers    *[]Peer
	Floating *[]netip.Addr
	// Aliases must be set whenever a frontend that an Alias names is added or deleted.
	Aliases *[]Alias
}
