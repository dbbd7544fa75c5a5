package agent

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/network/readiness"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object/podspec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/floating"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

// DataPlane holds the host's implementations of the cluster network.
type DataPlane struct {
	Table   dataplane.Table
	Overlay dataplane.Overlay
	Names   dataplane.Names
	// Listener identifies the process that is listening on a port needed by a Pod; see
	// dataplane.Config. If Listener is nil, the process is not looked up.
	Listener func(protocol uint8, at netip.AddrPort, without ...netip.Addr) (string, error)
	// Listeners lists the ports that host processes listen on. It may be nil.
	Listeners func(without ...netip.Addr) ([]network.Listening, error)
	// PortUsers lists the programs that listen on the given TCP ports. It may be nil.
	PortUsers func(ports ...uint16) ([]network.Listening, error)
	// Floating manages addresses that move between nodes; see dataplane.Config. If it is nil, this
	// node takes no such addresses.
	Floating dataplane.Floating
	// Listen opens a loopback port. If it is nil, Pods are not reachable over loopback.
	Listen func(ctx context.Context, at netip.AddrPort) (net.Listener, error)
	// Connect checks that a Pod accepts TCP connections. It may be nil.
	Connect func(ctx context.Context, at netip.AddrPort) error
	// Links watches Pod interfaces and reports broken ones. It may be nil.
	Links func(ctx context.Context, broken func(link string, addr netip.Addr)) error
	// Prober sends the packets of the network self-test. If it is nil, the self-test is disabled.
	Prober Prober
	// IPv6 and Firewall describe the host for the router; see ports.Config. They may be nil.
	IPv6     func() bool
	Firewall ports.Firewall
}

// openDataPlane opens the real host's data plane.
func openDataPlane(cfg Config, upstreams func() []string, log *slog.Logger) (DataPlane, error) {
	table, err := loadbalancer.Open()
	if err != nil {
		return DataPlane{}, err
	}
	fabric, err := overlay.Open(log)
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close())
	}
	names := dns.New(dns.Config{
		Domain: podspec.ClusterDomain, Addr: netip.AddrPortFrom(dataplane.Resolver, 53), Pods: cfg.PodCIDR, Services: cfg.ServiceCIDR,
		Host: cfg.Advertise.Addr(), Upstreams: upstreams, Logger: log,
	})
	floatingAddrs, err := floating.Open(cfg.Advertise.Addr())
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close(), fabric.Close())
	}
	probes := filepath.Join(cfg.RunDir, "probes")
	return DataPlane{
		Table: table, Floating: floatingAddrs, Overlay: fabric, Names: names, Listener: network.Listener, Listeners: new(network.Listeners).List, Links: network.WatchLinks, Listen: listenAt,
		PortUsers: new(network.Listeners).OnPorts, Prober: netprobe.New(probes), Connect: connectTo,
		IPv6: ports.HostHasIPv6, Firewall: ports.HostFirewall{ProbeDir: probes},
	}, nil
}

func listenAt(ctx context.Context, at netip.AddrPort) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "tcp4", at.String())
}

// upstreams returns the host's DNS servers.
func (a *Agent) upstreams() []string {
	var out []string
	for _, server := range containerspec.Nameservers(a.cfg.Host.Resolv(true)) {
		if addr, err := netip.ParseAddr(server); err == nil && addr != dataplane.Resolver {
			out = append(out, netip.AddrPortFrom(addr, 53).String())
		}
	}
	return out
}

// connect creates the node's data plane.
func (a *Agent) connect() error {
	if a.cfg.EncryptPods {
		var err error
		if a.tunnel, err = identity.TunnelKey(identityDir(a.cfg)); err != nil {
			return fmt.Errorf("load Pod traffic encryption key: %w", err)
		}
	}
	a.cfg.PodCIDR, a.cfg.ServiceCIDR = a.ranges.Pods(), a.ranges.Services()
	plane, err := a.cfg.Host.DataPlane(a.cfg, a.upstreams, a.log)
	if err != nil {
		return err
	}
	a.readiness = readiness.New(readiness.Config{
		Node: a.cfg.Name, MaxBytes: gossip.MaxHint, Now: a.cfg.Host.Now, Logger: a.log, Sign: a.id.Claim, Verify: a.cluster.VerifyClaim,
		Local: func() (readiness.Report, <-chan struct{}) {
			ready, unready, changed := a.node.Unacknowledged()
			return readiness.NewReport(ready, unready), changed
		},
		Broadcast: func(data []byte) error { return a.gossip.SetHint(gossip.Readiness, data) },
		Received:  func() (map[string][]byte, <-chan struct{}) { return a.gossip.Hints(gossip.Readiness) },
	})
	a.dataplane = dataplane.New(dataplane.Config{
		Node: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Port: a.cfg.Listen.Port(), Network: networkID(a.id.ClusterID()), Ranges: a.ranges, Mode: overlay.Mode(a.cfg.PodNetwork), Key: a.tunnel,
		Replica: a.replica, Table: plane.Table, Overlay: plane.Overlay, Names: plane.Names, Listener: plane.Listener, Listeners: plane.Listeners, Floating: plane.Floating, LeaseAddresses: a.leaseAddresses, Links: plane.Links, Listen: plane.Listen, RepairPod: func(uid string) { a.node.Wake(uid) }, Sandboxes: a.driver.Sandboxes,
		PortUsers: plane.PortUsers, Suspects: a.gossip.Suspects, SuspectsChanged: a.gossip.Changed, ReadinessReports: a.readinessReports,
		Wake: a.wake, Connect: plane.Connect,
		BeforeAck: func(ctx context.Context) { a.routing.Sync(ctx) },
		Ack:       a.cluster.AckEndpoints, LeaderChanged: a.cluster.LeaderChanged, DialFrom: a.driver.Dial, SelfTest: plane.Prober != nil, Logger: a.log,
	})
	a.routerPorts = a.newRouterPorts(plane)
	if plane.Prober != nil {
		a.selfTest, err = a.newSelfTest(plane.Prober)
	}
	return err
}

// leaseAddresses requests leases on pool addresses from the leader, and reports the leases that
// this node has released.
func (a *Agent) leaseAddresses(ctx context.Context, desired, released []lease.Claim) ([]netip.Addr, error) {
	var claims []*skeinv1.AddressClaim
	for i, list := range [][]lease.Claim{released, desired} {
		for _, c := range list {
			claims = append(claims, &skeinv1.AddressClaim{Address: c.Addr.String(), Generation: c.Generation, Held: c.Held, Released: i == 0, Conflict: c.Conflict})
		}
	}
	granted, err := a.cluster.LeaseAddresses(ctx, claims)
	var out []netip.Addr
	for _, text := range granted {
		if addr, err := netip.ParseAddr(text); err == nil {
			out = append(out, addr)
		}
	}
	return out, err
}

// readinessReports returns the Pod readiness that nodes gossip while they cannot report to a
// leader.
func (a *Agent) readinessReports() (map[string]dataplane.Readiness, <-chan struct{}) {
	reports, changed := a.readiness.Reports()
	out := map[string]dataplane.Readiness{}
	for name, w := range reports {
		out[name] = w
	}
	return out, changed
}

// tunnelKey returns the public key that other nodes use to encrypt traffic to this node's Pods, or
// nil if encryption is off.
func (a *Agent) tunnelKey() []byte {
	if a.tunnel == nil {
		return nil
	}
	return a.tunnel.PublicKey().Bytes()
}

// networkID returns the number that distinguishes a cluster's tunnels from those of other clusters.
func networkID(cluster string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(cluster)) // never fails
	return h.Sum32()>>8 | 1
}

// podNetwork implements the network interface of package node.
type podNetwork struct {
	*dataplane.DataPlane
	*cluster.Cluster
}

// reporter sends this node's status to the leader.
type reporter struct{ agent *Agent }

// Report adds the node's tunnel key and current address to req, and sends req to the leader. The
// leader identifies the node by its certificate's key, so the address may change.
func (r reporter) Report(ctx context.Context, req *skeinv1.ReportRequest) error {
	req.TunnelKey = r.agent.tunnelKey()
	req.Advertise = r.agent.cfg.Advertise.String()
	return r.agent.cluster.Report(ctx, req)
}

// dataPlaneReport exposes the state of the node's network to the API.
type dataPlaneReport struct {
	*dataplane.DataPlane
	selfTest *selfTest
}

func (w dataPlaneReport) Inspect(ctx context.Context, pods map[string]netip.Addr) (*skeinv1.InspectResponse, error) {
	var r dataplane.Report
	var problems []*skeinv1.NetworkProblem
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		r, err = w.DataPlane.Inspect(ctx, pods)
		return err
	})
	group.Go(func() (err error) {
		problems, err = w.selfTest.check(ctx)
		return err
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return &skeinv1.InspectResponse{
		Index: r.Index, Names: r.Names, Services: int64(r.Services), Mtu: int32(r.MTU), //nolint:gosec // an MTU is small
		Wrong: r.Wrong, Paths: r.Paths, Unreached: r.Unreached, Problems: problems,
	}, nil
}

func (w dataPlaneReport) Traffic(ctx context.Context, services ...string) ([]*skeinv1.ServiceTraffic, error) {
	all, err := w.DataPlane.Traffic(ctx)
	if err != nil {
		return nil, err
	}
	var out []*skeinv1.ServiceTraffic
	for key, counts := range all {
		if len(services) == 0 || slices.Contains(services, key.Namespace+"/"+key.Name) {
			out = append(out, &skeinv1.ServiceTraffic{Namespace: key.Namespace, Name: key.Name, Begun: int64(counts.Total), Open: int64(counts.Open)}) //nolint:gosec // connection counts fit
		}
	}
	return out, nil
}
