package dataplane

import (
	"context"
	"crypto/ecdh"
	"log/slog"
	"net"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

// Replica is this node's local cache of the store.
type Replica interface {
	Store() *state.Store
	Synced() bool
	SyncedC() <-chan struct{}
}

// Table load-balances connections. It is implemented by loadbalancer.Table.
type Table interface {
	Set(ctx context.Context, cfg loadbalancer.Config) error
	Apply(ctx context.Context, change loadbalancer.Change) error
	Repair(ctx context.Context) (bool, error)
	Watch(ctx context.Context, changed func()) error
	Check(ctx context.Context) ([]string, error)
	ClosedPods() (closed, outgoing []netip.Addr, _ error)
	TakeBlocked() (_ []loadbalancer.Blocked, complete bool, _ error)
	TakeDenied() ([]loadbalancer.Denied, error)
	Flows(addrs []netip.Addr) ([]loadbalancer.Flow, error)
	Forget(stale loadbalancer.Stale) (uint, error)
	Connections(peers []netip.Addr) ([]loadbalancer.Connection, error)
	Traffic(ctx context.Context) (map[loadbalancer.Frontend]loadbalancer.Traffic, error)
	OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error)
	Hold(ctx context.Context, held func(f loadbalancer.Frontend, port uint16)) error
	// ReturnsReplies reports whether this node sends replies back through the node that accepted the
	// client's connection.
	ReturnsReplies() bool
	Remove() error
}

// Overlay routes Pod traffic between nodes. It is implemented by overlay.Fabric.
type Overlay interface {
	Set(ctx context.Context, cfg overlay.Config) error
	Watch(ctx context.Context, changed func()) error
	Check(ctx context.Context) ([]string, error)
	Path(peer string) (kind, via string)
	MTU() int
	Link() string
	Origins() []overlay.Origin
	Remove() error
}

// Floating configures the addresses that move between nodes. The runtime's floating package
// implements it.
type Floating interface {
	Hold(addr netip.Addr) error // expires unless renewed
	Drop(addr netip.Addr) error
	Addresses() ([]netip.Addr, error)
	Announce(addr netip.Addr) error
	Probe(addr netip.Addr) (conflict net.HardwareAddr, err error) // blocks for a fraction of a second
	Subnets() ([]netip.Prefix, error)
	Gateways(ignore netip.Prefix) ([]netip.Addr, error)
	Remove() error
}

// Names serves DNS records. It is implemented by dns.Server.
type Names interface {
	Set(all map[string]dns.Entry)
	Apply(put map[string]dns.Entry, deleted []string)
	SetClients(all map[netip.Addr]dns.Client)
	SetClosed(all map[netip.Addr]dns.ClosedClient)
	TakeRefused() []dns.Refused
	Run(ctx context.Context) error
}

// A Readiness is a node's report on the readiness of its own Pods.
type Readiness interface {
	// Ready reports whether a Pod is ready, given its committed readiness.
	Ready(uid types.UID, committed bool) bool
}

// Config configures a DataPlane.
type Config struct {
	Node    string
	Address netip.Addr // this node's address
	Port    uint16     // the agent's TCP and UDP port
	Network uint32     // the cluster's network ID; see overlay.Config
	Ranges  networking.Ranges
	Mode    overlay.Mode
	// IsProtected reports whether the host's firewall has its rules for a restricted port. After a change,
	// call UpdateRelay. If it is nil, all ports are protected.
	IsProtected func(composenet.Port) bool
	Key         *ecdh.PrivateKey // encrypts traffic to other nodes; nil disables encryption
	Replica     Replica
	Table       Table
	Overlay     Overlay
	Names       Names
	// SelfTest adds the probe namespaces of the network self-test.
	SelfTest bool
	// Sandboxes lists the sandboxes left by a previous run of the agent.
	Sandboxes func(ctx context.Context) ([]container.Sandbox, error)
	// DialFrom connects from inside the network of a local Pod, given by its UID.
	DialFrom func(ctx context.Context, pod, network, address string) (net.Conn, error)
	// AbortConnections closes TCP connections of a local Pod, given by its UID.
	AbortConnections func(pod string, connections []network.Connection) error
	// Sockets lists the TCP connections of a local Pod, given by its UID. It may be nil.
	Sockets func(pod string) (incoming, outgoing []network.Connection, _ error)
	// Resolv returns the resolv.conf of a Pod. It may be nil.
	Resolv func(*corev1.Pod) string
	// Listener returns the name of the host program that listens on an address and port, like
	// network.Listener. If it is nil, the check is skipped.
	Listener func(protocol uint8, at netip.AddrPort, without ...netip.Addr) (string, error)
	// HostAddresses is like net.InterfaceAddrs. If it is nil, ports on other addresses are not reported.
	HostAddresses func() ([]net.Addr, error)
	// Listeners lists the ports that host programs listen on, like network.Listeners. If it is nil,
	// no ports are reported.
	Listeners func(skip network.SocketFilter) ([]network.Listening, error)
	// PortUsers lists the programs that listen on the given TCP ports, like
	// network.Listeners.OnPorts. If it is nil, the router's ports get no special treatment.
	PortUsers func(ports ...uint16) ([]network.Listening, error)
	// Relay is nil if no ports are relayed.
	Relay Relay
	// Format returns the stored format that all nodes support. It is required with Relay.
	Format func() uint32
	// Reaches reports whether the host's firewall lets Pods connect to a listener of the host. It may be nil.
	Reaches func(ctx context.Context, at netip.AddrPort) (bool, error)
	// ReportForeign sends connections to the leader. It may be nil.
	ReportForeign func(ctx context.Context, list []ForeignConnection) error
	// Links reports broken links and routes to local Pods, like network.WatchLinks. If it is nil,
	// links are not watched. RepairPod requests a repair of the network of the Pod with the given
	// UID.
	Links     func(ctx context.Context, broken func(link string, addr netip.Addr)) error
	RepairPod func(uid string)
	// Floating is nil if this node does not hold pool addresses.
	Floating Floating
	// LeaseAddresses requests leases on pool addresses from the leader, and reports the addresses
	// that this node has released. It returns the addresses that were granted.
	LeaseAddresses func(ctx context.Context, claims, released []lease.Claim) ([]netip.Addr, error)
	// Suspects returns the nodes that are missing heartbeats. SuspectsChanged returns a channel
	// that is closed when that set changes.
	Suspects        func() []string
	SuspectsChanged func() <-chan struct{}
	// ReadinessReports returns each node's current report on its own Pods. Nodes gossip these
	// reports while they cannot reach the leader. A changed report compares unequal to the previous
	// one.
	ReadinessReports func() (reports map[string]Readiness, changed <-chan struct{})
	// Ack sends the leader the log index up to which this node has applied endpoints. LeaderChanged
	// returns a channel that is closed when the leader changes.
	Ack           func(ctx context.Context, index uint64) error
	LeaderChanged func() <-chan struct{}
	// BeforeAck returns nil once the HTTP router has applied the current result of Backends. No
	// acknowledgement is sent until then. It may be nil.
	BeforeAck func(ctx context.Context) error
	// Wake asks the leader to start the sleeping workloads of a Service.
	Wake func(ctx context.Context, service state.Key) error
	// AwaitOpen calls DataPlane.AwaitOpen on another node.
	AwaitOpen func(ctx context.Context, node, namespace string) error
	// Connect opens and closes a TCP connection. If it is nil, held connections are released as soon
	// as a Pod is ready.
	Connect func(ctx context.Context, at netip.AddrPort) error
	Logger  *slog.Logger
}
