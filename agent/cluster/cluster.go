// Package cluster tracks the leader, the voters and the addresses of nodes. It calls the leader on
// behalf of the agent's components, and finds a node to follow when there is no leader. The
// leader's controllers and the components that act on the replicated state are in other packages.
package cluster

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Config configures a Cluster.
type Config struct {
	Identity *identity.Identity
	// Dial connects to a network address.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Refused is called when the node at addr rejects a connection from this node.
	Refused func(addr string)
	Logger  *slog.Logger
}

// Parts are the agent components that provide membership information. They cannot be passed to New,
// because their constructors need methods of the Cluster.
type Parts struct {
	Raft    *consensus.Node
	Replica *consensus.Replica
	Gossip  Gossip
	// Recheck verifies the peers of all open connections again.
	Recheck func()

	// LogDamaged is set if Raft runs without this node's log.
	LogDamaged bool
	// Alone is set if, in addition, the cluster has no other node. This node then grants its own leases.
	Alone bool
}

// Gossip provides the liveness and addresses of nodes.
type Gossip interface {
	Addr(name string) (netip.AddrPort, bool)
	// Alive reports whether a node is alive, and whether gossip has seen it at all.
	Alive(name string) (alive, known bool)
	Changed() <-chan struct{}
	// Refresh makes gossip re-read the cluster membership.
	Refresh()
	LeaderChanged()
	// Overloaded reports whether this agent is short of CPU.
	Overloaded() bool
}

// Duties are the services that this node provides to all nodes while it is the leader.
type Duties interface {
	ApplyReport(ctx context.Context, node string, req *skeinv1.ReportRequest) error
	ReleasePod(ctx context.Context, node string, req *skeinv1.ReleaseRequest) (late []string, err error)
	Sign(ctx context.Context, node string, publicKey []byte) (certificate []byte, err error)
	SourcesOf(ctx context.Context, node string, send func(*skeinv1.SourcesResponse) error) error
	SendRouterSecrets(ctx context.Context, send func(*skeinv1.RouterSecretsResponse) error) error
	Suspect(node string, req *skeinv1.SuspectRequest) error
	Lease(ctx context.Context, node string, pods []string) (granted []string, err error)
	LeaseAddresses(ctx context.Context, node string, claims []*skeinv1.AddressClaim) (granted []string, err error)
	EndpointsAcked(node string, index uint64)
	RecordLogRepair(ctx context.Context, node string, req *skeinv1.ReportLogRepairRequest) error
}

// Cluster is this node's view of the cluster.
type Cluster struct {
	name       string // this node's name
	id         *identity.Identity
	log        *slog.Logger
	view       *leaderView
	nodes      nodeCache
	dialer     *identity.Dialer
	suspicions chan *skeinv1.SuspectRequest
	// leaderRejected is set if the last attempt to follow the leader failed its verification.
	leaderRejected atomic.Bool
	search         leaderSearch

	raft    *consensus.Node
	replica *consensus.Replica
	gossip  Gossip
	duties  Duties
	recheck func()

	logDamaged, alone bool // see Parts

	*peers
}

// New returns a Cluster, initialized with the voters that were saved before the last shutdown.
func New(cfg Config) *Cluster {
	c := &Cluster{
		name: cfg.Identity.Name(), id: cfg.Identity, log: cfg.Logger, view: newLeaderView(), search: leaderSearch{turn: make(chan struct{}, 1)},
		suspicions: make(chan *skeinv1.SuspectRequest, 256),
	}
	known := map[string]netip.AddrPort{}
	for _, p := range c.id.Peers() {
		known[p.Name] = p.Addr
	}
	c.view.set("", known)
	c.dialer = identity.NewDialer(c.id, c.Verify, cfg.Dial)
	c.dialer.Refused = cfg.Refused
	c.peers = newPeers(func(ctx context.Context, node string) (net.Conn, error) { return c.Dial(ctx, identity.ProtoNode, node) })
	return c
}

// Connect sets the components. It must be called before Run.
func (c *Cluster) Connect(p Parts) {
	c.raft = p.Raft
	c.replica = p.Replica
	c.gossip = p.Gossip
	c.recheck = p.Recheck
	c.logDamaged = p.LogDamaged
	c.alone = p.Alone
}

// SetDuties sets the services that this node provides as leader. It must be called before Run.
func (c *Cluster) SetDuties(d Duties) { c.duties = d }

// Run keeps the view of the cluster up to date until ctx is done.
func (c *Cluster) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, part := range []func(context.Context) error{c.watchLeader, c.watchLostLeader, c.pollLeader, c.watchPeers, c.sendSuspicions} {
		group.Go(func() error { return part(ctx) })
	}
	return group.Wait()
}
