// Package loadbalancer programs this node's packet handling: it picks the endpoint for each
// connection to a Service, enforces network policies, and translates source addresses. Everything
// is in one nftables table, "ip skein", which is written over netlink. The chains are fixed and
// only the elements of sets and maps change, so the cost of a change does not depend on the size of
// the table. The caller decides which endpoints a Service has and what a policy allows.
package loadbalancer

import (
	"cmp"
	"net/netip"
)

// Protocol is an IP protocol number.
type Protocol uint8

// The protocols of a Frontend.
const (
	// Any forwards every protocol and port of the Frontend's address. The address must be set, and
	// the ports of the Frontend and its endpoints must be 0.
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

// Frontend is an address and port that accepts connections.
type Frontend struct {
	Addr     netip.Addr // Service or host address; zero means any non-loopback host address
	Protocol Protocol
	Port     uint16
}

func (f Frontend) compare(o Frontend) int {
	return cmp.Or(f.Addr.Compare(o.Addr), cmp.Compare(f.Protocol, o.Protocol), cmp.Compare(f.Port, o.Port))
}

// Service holds the endpoints and options of a Frontend.
type Service struct {
	// Endpoints receive new connections, chosen uniformly at random. There may be at most
	// MaxEndpoints. If there are none, connections are rejected immediately.
	Endpoints []netip.AddrPort
	// Affinity sends each client address to the same endpoint for as long as that endpoint exists.
	// Adding or removing other endpoints moves few clients.
	Affinity bool
	// PreserveSource lets the endpoints see the address of an external client. All endpoints must
	// be on this node. Connections to a Service's own address, or from local Pods, always keep
	// their source.
	PreserveSource bool
	// External marks a frontend for clients outside the cluster. The clients' addresses are
	// preserved even for an endpoint on another node, if that node is a Peer that sends its replies
	// back through this node.
	External bool
	// Sources, if not empty, lists the clients that may connect. Other connections are dropped.
	Sources []netip.Prefix
	// Silent drops connections instead of rejecting them when there are no Endpoints.
	Silent bool
	// Hold makes new TCP connections wait, regardless of Endpoints, until the Service changes. Other
	// packets are rejected. See Table.Hold.
	Hold bool
	// Uncounted leaves the frontend out of Traffic. It is meant for frontends that only receive
	// probes. Otherwise, the probes would make every call to Traffic scan the conntrack table.
	Uncounted bool
	// Relayed serves only the connections of Config.Relay. Other clients reach the host's own listeners,
	// among which is the relay's. A frontend on a loopback address must be Relayed.
	Relayed bool
}

// MaxEndpoints is the maximum number of endpoints of one Service.
const MaxEndpoints = 4096

// Pod is a local Pod that has its own address.
type Pod struct {
	Addr netip.Addr
	Link string // host end of its veth pair
}

// Peer is another node that forwards external connections to local Pods without changing the
// client's address. Replies must return through the Peer, because only the Peer has the conntrack
// entry.
type Peer struct {
	Via  netip.Addr // next hop for replies
	MACs [][6]byte  // source MAC addresses of its packets
	// Blocks holds the Peer's Pod ranges. It is set if the Peer, in turn, sends replies back
	// through this node for connections that this node forwards. Prefixes whose length is not
	// BlockBits are ignored.
	Blocks []netip.Prefix
}

// BlockBits is the required prefix length of Peer.Blocks.
const BlockBits = 24

// Config is the desired state of a Table. All addresses are IPv4.
type Config struct {
	Pods     netip.Prefix // the cluster's Pod range
	Services netip.Prefix
	Resolver netip.Addr   // local DNS address, for this node and its Pods only; exempt from policies
	Nodes    []netip.Addr // node addresses, which Pods reach without masquerading
	// ResolverPort is the port on which the DNS server listens at Resolver. Its clients and the host's
	// firewalls see port 53. A socket on that port would keep every other program on the host from
	// listening on 0.0.0.0:53, as Docker does for a Pi-hole.
	ResolverPort uint16
	// Tunnel is the UDP port that receives Pod traffic over VXLAN, or 0 for none. TunnelID is the
	// cluster's VXLAN network identifier. Packets with this identifier are dropped unless they come
	// from Nodes. Other programs may use the port with other identifiers.
	Tunnel   uint16
	TunnelID uint32
	// TunnelLink is the VXLAN interface, and Tunneled lists the Nodes whose Pods are reached
	// through it. The network between this node and those nodes may drop packets with Pod
	// addresses. Local Pods therefore connect to those nodes from this node's address, and this
	// node connects to their Pods from its tunnel address.
	TunnelLink string
	Tunneled   []netip.Addr
	// EncryptedLink, if set, is the only link on which packets from other nodes' Pods are accepted.
	// Packets sent over this link must have a Pod address or the link's own address as their
	// source. Packets from local Pods to other nodes' addresses are masqueraded. If EncryptedLink
	// is empty, any link may be used. Otherwise TunnelLink runs inside it, and carries only the
	// connections of external clients.
	EncryptedLink string
	Peers         []Peer
	// PublishedOnly drops new connections from other hosts to Pod and Service addresses, except those
	// that a node has sent or forwarded.
	PublishedOnly bool
	// Floating lists the addresses that move between nodes. They serve only Services; the host's
	// own listeners are not reachable on them, except for the agent on AgentFloating.
	Floating  []netip.Addr
	Frontends map[Frontend]Service
	LocalPods []Pod
	Policy    Policy
	Aliases   []Alias
	Subnets   Subnets
	Closures  Closures
	Relay     Relay
	// Router, if valid, is the local address from which the HTTP router connects to its backends.
	// Unlike the host's other connections, the router's connections are subject to the Policy of
	// local Pods. Pods see these connections as coming from RouterSource, and other backends see
	// them as coming from the node's address.
	Router       netip.Addr
	RouterSource netip.Addr
	// AgentPort, if not 0, is the agent's TCP port. Connections that a frontend sends there wait
	// while the agent is down. The port is also open on AgentFloating, which is one of Floating or
	// the zero value.
	AgentPort     uint16
	AgentFloating netip.Addr

	canReturnReplies bool // the kernel can send replies back through Peers
}

// Policy restricts the traffic of local Pods. Pods that it does not list are unrestricted.
type Policy struct {
	Ingress map[netip.Addr]Class // by Pod address
	Egress  map[netip.Addr]Class // by Pod address
	// Watched lists Pods in Ingress. TakeDenied returns the connections from other Pods that their classes
	// do not allow.
	Watched []netip.Addr
	// Lenient lists the Watched Pods that accept such connections anyway.
	Lenient []netip.Addr
}

// Class is a set of rules that allow traffic and the replies to that traffic. Everything else is
// dropped. Pods with the same rules share a Class name.
type Class struct {
	Name  string
	Rules []Rule
}

// Rule allows packets from or to the given peers on the given ports.
type Rule struct {
	Peers []netip.Addr
	Nets  []netip.Prefix
	Ports []PortRange // if empty, all ports and protocols
}

// PortRange is an inclusive range of ports of one protocol.
type PortRange struct {
	Protocol    Protocol
	First, Last uint16
}

// Change is an incremental update. Anything that it does not mention stays the same.
type Change struct {
	Put    map[Frontend]Service
	Delete []Frontend
	// Each of these fields, if not nil, replaces the corresponding field of the Config.
	Nodes         *[]netip.Addr
	Tunneled      *[]netip.Addr
	LocalPods     *[]Pod
	Policy        *Policy
	Peers         *[]Peer
	Floating      *[]netip.Addr
	RouterSource  *netip.Addr
	AgentFloating *netip.Addr
	// Aliases must be set whenever a frontend that an Alias names is added or deleted.
	Aliases *[]Alias
	// Subnets is used only together with Aliases. If it is nil then, there are none.
	Subnets *Subnets
	// Closures must be set whenever a frontend that it names changes.
	Closures *Closures
}
