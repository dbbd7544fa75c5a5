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

	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/dataplane"
	"github.com/skein-dev/skein/agent/gossip"
	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/readiness"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/floating"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

// DataPlane is this machine's part of the cluster's network, as its kernel has it.
type DataPlane struct {
	Table  dataplane.Table
	Fabric dataplane.Overlay
	Names  dataplane.Names
	// Listener names the program that listens where a Pod wants to, as dataplane.Config
	// has it; nil: it is not looked for.
	Listener func(protocol uint8, at netip.AddrPort, without ...netip.Addr) (string, error)
	// Listeners lists all ports that programs of this machine listen at; nil: none is known.
	Listeners func(without ...netip.Addr) ([]network.Listening, error)
	// Floating has addresses that move between machines, as dataplane.Config has it; nil: none
	// come here.
	Floating dataplane.Floating
	// Listen opens a port of the loopback; nil: Pods are not reached there.
	Listen func(ctx context.Context, at netip.AddrPort) (net.Listener, error)
	// Links tells of those to Pods that are torn; nil: they are not watched.
	Links func(ctx context.Context, torn func(link string, addr netip.Addr)) error
	// Prober sends the packets of the network self-test; nil: there is no self-test.
	Prober Prober
}

// openDataPlane opens that of the machine that this program runs on.
func openDataPlane(cfg Config, upstreams func() []string, log *slog.Logger) (DataPlane, error) {
	table, err := loadbalancer.Open()
	if err != nil {
		return DataPlane{}, err
	}
	ways, err := overlay.Open(log)
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close())
	}
	names := dns.New(dns.Config{
		Domain: podspec.ClusterDomain, Addr: netip.AddrPortFrom(dataplane.Resolver, 53), Pods: object.PodRange, Services: object.ServiceRange,
		Host: cfg.Advertise.Addr(), Upstreams: upstreams, Logger: log,
	})
	moving, err := floating.Open(cfg.Advertise.Addr())
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close(), ways.Close())
	}
	return DataPlane{
		Table: table, Floating: moving, Fabric: ways, Names: names, Listener: network.Listener, Listeners: new(network.Listeners).List, Links: network.WatchLinks, Listen: listenAt,
		Prober: netprobe.New(filepath.Join(cfg.RunDir, "probes")),
	}, nil
}

func listenAt(ctx context.Context, at netip.AddrPort) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "tcp4", at.String())
}

// upstreams are whom this machine asks for names.
func (a *Agent) upstreams() []string {
	var out []string
	for _, server := range containerspec.Nameservers(a.cfg.Host.Resolv(true)) {
		if addr, err := netip.ParseAddr(server); err == nil && addr != dataplane.Resolver {
			out = append(out, netip.AddrPortFrom(addr, 53).String())
		}
	}
	return out
}

// connect makes this machine's part of the cluster's network.
func (a *Agent) connect() error {
	for what, taken := range map[string]netip.Prefix{"Pods": object.PodRange, "Services": object.ServiceRange} {
		if addr := a.cfg.Advertise.Addr(); taken.Contains(addr) {
			return &UsageError{
				Text: fmt.Sprintf("the address of this machine, %s, is among those of the cluster's %s, %s", addr, what, taken),
				Hint: "give it another, or name another of its addresses with --advertise",
			}
		}
	}
	if a.cfg.EncryptPods {
		var err error
		if a.tunnel, err = identity.TunnelKey(identityDir(a.cfg)); err != nil {
			return fmt.Errorf("the key that encrypts what Pods send: %w", err)
		}
	}
	wires, err := a.cfg.Host.DataPlane(a.cfg, a.upstreams, a.log)
	if err != nil {
		return err
	}
	a.readiness = readiness.New(readiness.Config{
		Node: a.cfg.Name, Most: gossip.MaxHint, Now: a.cfg.Host.Now, Logger: a.log, Sign: a.id.Claim, Signed: a.cluster.VerifyClaim,
		Own: func() (readiness.Report, <-chan struct{}) {
			ready, unready, changed := a.node.Unheard()
			return readiness.NewReport(ready, unready), changed
		},
		Tell:  func(data []byte) error { return a.gossip.Tell(gossip.Readiness, data) },
		Heard: func() (map[string][]byte, <-chan struct{}) { return a.gossip.Hints(gossip.Readiness) },
	})
	a.dataplane = dataplane.New(dataplane.Config{
		Node: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Port: a.cfg.Listen.Port(), Network: networkOf(a.id.ClusterID()), Mode: overlay.Mode(a.cfg.PodNetwork), Key: a.tunnel,
		Replica: a.replica, Table: wires.Table, Overlay: wires.Fabric, Names: wires.Names, Listener: wires.Listener, Listeners: wires.Listeners, Floating: wires.Floating, LeaseAddresses: a.leaseAddresses, Links: wires.Links, Listen: wires.Listen, Torn: func(uid string) { a.node.Wake(uid) }, Sandboxes: a.driver.Sandboxes,
		Suspects: a.gossip.Suspects, SuspectsChanged: a.gossip.Changed, Words: a.readinessReports,
		Ack: a.cluster.AckEndpoints, LeaderChanged: a.cluster.LeaderChanged, DialFrom: a.driver.Dial, SelfTest: wires.Prober != nil, Logger: a.log,
	})
	if wires.Prober != nil {
		a.selfTest, err = a.newSelfTest(wires.Prober)
	}
	return err
}

// leaseAddresses asks the leader for addresses of pools, and tells it which are let go.
func (a *Agent) leaseAddresses(ctx context.Context, wanted, released []lease.Claim) ([]netip.Addr, error) {
	var claims []*skeinv1.AddressClaim
	for i, list := range [][]lease.Claim{released, wanted} {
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

// readinessReports is what nodes say of their own Pods while no leader hears it.
func (a *Agent) readinessReports() (map[string]dataplane.Readiness, <-chan struct{}) {
	words, changed := a.readiness.Reports()
	out := map[string]dataplane.Readiness{}
	for name, w := range words {
		out[name] = w
	}
	return out, changed
}

// tunnelKey is the key by which others encrypt what they send to this machine's Pods;
// empty: they do not.
func (a *Agent) tunnelKey() []byte {
	if a.tunnel == nil {
		return nil
	}
	return a.tunnel.PublicKey().Bytes()
}

// networkOf is the number by which a cluster's tunnels are told from another's.
func networkOf(cluster string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(cluster)) // never fails
	return h.Sum32()>>8 | 1
}

// podNetwork is the network as the node sees it.
type podNetwork struct {
	*dataplane.DataPlane
	*cluster.Cluster
}

// reporter tells the leader of this node.
type reporter struct{ agent *Agent }

// Report adds how this node is reached: its key is who it is, its address is news.
func (r reporter) Report(ctx context.Context, req *skeinv1.ReportRequest) error {
	req.TunnelKey = r.agent.tunnelKey()
	req.Advertise = r.agent.cfg.Advertise.String()
	return r.agent.cluster.Report(ctx, req)
}

// dataPlaneReport is what this node says of the network, for the API.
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
	for key, one := range all {
		if len(services) == 0 || slices.Contains(services, key.Namespace+"/"+key.Name) {
			out = append(out, &skeinv1.ServiceTraffic{Namespace: key.Namespace, Name: key.Name, Begun: int64(one.Begun), Open: int64(one.Open)}) //nolint:gosec // counts
		}
	}
	return out, nil
}
