package agent

import (
	"cmp"
	"context"
	"crypto/ecdh"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/network/activity"
	"github.com/skein-dev/skein/agent/network/addressprovider"
	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/agent/network/hostfirewall"
	"github.com/skein-dev/skein/agent/network/readiness"
	"github.com/skein-dev/skein/agent/network/routing"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/observe/metrics"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/overlay"
	"github.com/skein-dev/skein/runtime/router/process"
)

// A networkGroup holds the node's data plane, HTTP router and firewall rules.
type networkGroup struct {
	cfg     *Config
	disks   disks
	auth    *authGroup
	cluster *clusterGroup
	runtime *runtimeGroup
	node    later[node.Node]
	leader  later[leader.Leader]
	api     later[api.Server]

	tunnel      *ecdh.PrivateKey // nil if Pod traffic between nodes is not encrypted
	readiness   *readiness.Store
	dataplane   *dataplane.DataPlane
	selfTest    *selfTest
	routerPorts *ports.Planner
	router      RouterProcess
	routing     *routing.Routing
	firewall    *hostfirewall.Keeper // nil on a simulated host
	activity    *activity.Meter
}

func newNetwork(ctx context.Context, cfg *Config, disks disks, auth *authGroup, cluster *clusterGroup, runtime *runtimeGroup,
	node later[node.Node], leader later[leader.Leader], api later[api.Server],
) (*networkGroup, error) {
	g := &networkGroup{cfg: cfg, disks: disks, auth: auth, cluster: cluster, runtime: runtime, node: node, leader: leader, api: api}
	if err := g.openDataPlane(); err != nil {
		return nil, err
	}
	if err := g.openRouting(); err != nil {
		return nil, err
	}
	g.openFirewall(ctx)

	g.activity = activity.New(activity.Config{
		Node: cfg.Name, Epoch: randomNumber(), DataPlane: g.dataplane, RouterStats: g.routerStats, SyncRouter: g.routing.Sync,
		SaveState: cluster.replica.Save, Peer: cluster.Router,
	})
	return g, nil
}

// run runs all components but the firewall, which starts earlier.
func (g *networkGroup) run(ctx context.Context) error {
	return together(g.dataplane.Run, g.selfTest.run, g.readiness.Run, g.router.Run, g.routing.Run, g.routerPorts.Run)(ctx)
}

// remove undoes the changes to the host's network, after the node was removed from its cluster.
func (g *networkGroup) remove(ctx context.Context) error {
	return errors.Join(g.selfTest.remove(), g.removeFirewall(ctx), g.dataplane.Remove(), removeRouter(ctx, *g.cfg, g.router))
}

// openDataPlane creates the node's data plane.
func (g *networkGroup) openDataPlane() error {
	if g.cfg.EncryptPods {
		var err error
		if g.tunnel, err = identity.TunnelKey(identityDir(*g.cfg)); err != nil {
			return fmt.Errorf("load Pod traffic encryption key: %w", err)
		}
	}
	plane, err := g.cfg.Host.DataPlane(*g.cfg, g.upstreams, g.cfg.Logger)
	if err != nil {
		return err
	}
	g.readiness = readiness.New(readiness.Config{
		Node: g.cfg.Name, MaxBytes: gossip.MaxHint, Now: g.cfg.Host.Now, Logger: g.cfg.Logger, Sign: g.auth.id.Claim, Verify: g.cluster.VerifyClaim,
		Local: func() (readiness.Report, <-chan struct{}) {
			ready, unready, changed := g.node().Unacknowledged()
			return readiness.NewReport(ready, unready), changed
		},
		Broadcast: func(data []byte) error { return g.cluster.gossip.SetHint(gossip.Readiness, data) },
		Received:  func() (map[string][]byte, <-chan struct{}) { return g.cluster.gossip.Hints(gossip.Readiness) },
	})
	cfg := dataplane.Config{
		Node:             g.cfg.Name,
		Address:          g.cfg.Advertise.Addr(),
		Port:             g.cfg.Listen.Port(),
		Network:          networkID(g.auth.id.ClusterID()),
		Ranges:           g.auth.ranges,
		Mode:             overlay.Mode(g.cfg.PodNetwork),
		Key:              g.tunnel,
		Replica:          g.cluster.replica,
		Table:            plane.Table,
		Overlay:          plane.Overlay,
		Names:            plane.Names,
		Listener:         plane.Listener,
		HostAddresses:    plane.HostAddresses,
		Listeners:        plane.Listeners,
		Floating:         plane.Floating,
		LeaseAddresses:   g.leaseAddresses,
		Links:            plane.Links,
		RepairPod:        func(uid string) { g.node().Wake(uid) },
		Sandboxes:        g.runtime.driver.Sandboxes,
		PortUsers:        plane.PortUsers,
		Suspects:         g.cluster.gossip.Suspects,
		SuspectsChanged:  g.cluster.gossip.Changed,
		ReadinessReports: g.readinessReports,
		Wake:             g.wake,
		AwaitOpen: func(ctx context.Context, node, namespace string) error {
			return g.activity.AwaitOpenOn(ctx, node, namespace)
		},
		Connect:          plane.Connect,
		AbortConnections: g.runtime.abortConnections,
		Sockets:          g.runtime.podSockets,
		Resolv:           g.podResolv,
		BeforeAck:        func(ctx context.Context) error { return g.routing.Sync(ctx) },
		Ack:              g.cluster.AckEndpoints,
		LeaderChanged:    g.cluster.LeaderChanged,
		DialFrom:         g.runtime.driver.Dial,
		SelfTest:         plane.Prober != nil,
		Logger:           g.cfg.Logger,
		Relay:            plane.Relay,
		IsProtected:      func(port composenet.Port) bool { return g.firewall == nil || g.firewall.Protects(port) },
		Format:           g.cluster.format.Replicated,
		ReportForeign: func(ctx context.Context, list []dataplane.ForeignConnection) error {
			return g.api().ProjectNetworks.Report(ctx, foreignConnections(list))
		},
	}
	if plane.Firewall != nil {
		cfg.Reaches = plane.Firewall.Reaches
	}
	g.dataplane = dataplane.New(cfg)
	g.routerPorts = g.newRouterPorts(plane)
	if plane.Prober != nil {
		g.selfTest, err = g.newSelfTest(plane.Prober)
	}
	return err
}

// upstreams returns the host's DNS servers.
func (g *networkGroup) upstreams() []string {
	var out []string
	for _, server := range containerspec.Nameservers(g.cfg.Host.Resolv(true)) {
		if addr, err := netip.ParseAddr(server); err == nil && addr != dataplane.Resolver {
			out = append(out, netip.AddrPortFrom(addr, 53).String())
		}
	}
	return out
}

func (g *networkGroup) podResolv(pod *corev1.Pod) string {
	return containerspec.Resolv(pod, containerspec.NodeContext{ClusterDNS: true, Resolv: g.cfg.Host.Resolv})
}

// leaseAddresses requests leases on pool addresses from the leader, and reports the leases that
// this node has released.
func (g *networkGroup) leaseAddresses(ctx context.Context, desired, released []lease.Claim) ([]netip.Addr, error) {
	var claims []*skeinv1.AddressClaim
	for i, list := range [][]lease.Claim{released, desired} {
		for _, c := range list {
			claims = append(claims, &skeinv1.AddressClaim{Address: c.Addr.String(), Generation: c.Generation, Held: c.Held, Released: i == 0, Conflict: c.Conflict})
		}
	}
	granted, err := g.cluster.LeaseAddresses(ctx, claims)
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
func (g *networkGroup) readinessReports() (map[string]dataplane.Readiness, <-chan struct{}) {
	reports, changed := g.readiness.Reports()
	out := map[string]dataplane.Readiness{}
	for name, w := range reports {
		out[name] = w
	}
	return out, changed
}

// tunnelKey returns the public key that other nodes use to encrypt traffic to this node's Pods, or
// nil if encryption is off.
func (g *networkGroup) tunnelKey() []byte {
	if g.tunnel == nil {
		return nil
	}
	return g.tunnel.PublicKey().Bytes()
}

// networkID returns the number that distinguishes a cluster's tunnels from those of other clusters.
func networkID(cluster string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(cluster)) // never fails
	return h.Sum32()>>8 | 1
}

// nodeAddresses returns the extra entries for this node's status.addresses.
func (g *networkGroup) nodeAddresses() []corev1.NodeAddress {
	out := g.dataplane.NodeAddresses()
	if path := g.cfg.AddressProgram; path != "" && addressprovider.Executable(path) {
		out = append(out, corev1.NodeAddress{Type: networking.AddressProgram, Address: filepath.Base(path)})
	}
	return out
}

// wake asks the leader to start the sleeping workloads of a Service.
func (g *networkGroup) wake(ctx context.Context, service state.Key) error {
	switch leader := g.cluster.Leader(); leader {
	case "":
		return cluster.ErrNoLeader
	case g.cfg.Name:
		return g.leader().Wake(ctx, service)
	default:
		_, err := g.cluster.Router(leader).WakeService(ctx, &skeinv1.WakeServiceRequest{Namespace: service.Namespace, Name: service.Name})
		return err
	}
}

// routerSecretsFile is the file in the data directory that holds the router's Secrets, encrypted.
const routerSecretsFile = "router-secrets"

// routerPortsFile is the file in the data directory that lists the programs that listen on the
// router's ports.
const routerPortsFile = "router-ports"

// routerConfig returns the configuration of the router's supervisor.
func routerConfig(cfg Config) process.Config {
	return process.Config{
		Dir: process.Dir(cfg.DataDir), CgroupParent: cfg.CgroupParent, Logger: cfg.Logger.With("component", "router"),
	}
}

// openRouting creates the router's supervisor and the component that configures it. Neither starts
// a process or a stream until there is a Site.
func (g *networkGroup) openRouting() error {
	key, err := g.auth.id.LocalKey()
	if err != nil {
		return fmt.Errorf("derive the encryption key for router Secrets: %w", err)
	}
	supervisor := routerConfig(*g.cfg)
	supervisor.OnWait = g.dataplane.WakeBackend
	g.router = g.cfg.Host.Router(supervisor)
	g.routing = routing.New(routing.Config{
		Node: g.cfg.Name, Store: g.cluster.replica.Store(), Process: g.router, Endpoints: g.dataplane, Network: routing.PlannedNetwork{Planner: g.routerPorts},
		FollowSecrets: g.cluster.FollowRouterSecrets, SecretsFile: filepath.Join(g.cfg.DataDir, routerSecretsFile), Key: key,
		Write: g.disks.data.Do, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
	})
	return nil
}

// newRouterPorts returns the component that decides where the router listens.
func (g *networkGroup) newRouterPorts(plane DataPlane) *ports.Planner {
	return ports.New(ports.Config{
		Node: g.cfg.Name, Address: g.cfg.Advertise.Addr(), Store: g.cluster.replica.Store(), Ready: g.dataplane.Initialized(),
		File: filepath.Join(g.cfg.DataDir, routerPortsFile), PortUsers: plane.PortUsers, IPv6: plane.IPv6, Firewall: plane.Firewall,
		NodeIPs: g.dataplane.NodeIPs, Pods: g.auth.ranges.Pods(), Logger: g.cfg.Logger.With("component", "routing"),
	})
}

// routerStats returns the router's counters, which are empty if no router is running.
func (g *networkGroup) routerStats(ctx context.Context) (routestats.Stats, error) {
	stats, err := g.router.Stats(ctx)
	if errors.Is(err, process.ErrNotRunning) {
		return routestats.Stats{}, nil
	}
	return stats, err
}

// routerMetrics returns the state of this node's router, or nil if it should not run.
func (g *networkGroup) routerMetrics(ctx context.Context) *metrics.Router {
	status, err := g.routing.Status(ctx, &skeinv1.RouterStatusRequest{})
	if err != nil || status.GetReason() == "" || status.GetReason() == core.ReasonRouterExcluded {
		return nil
	}
	out := &metrics.Router{Ready: status.GetReady(), Restarts: g.router.Status().Restarts}
	out.Stats, out.Err = g.routerStats(ctx)
	return out
}

// routerLogs reads a log of this node's router.
func (g *networkGroup) routerLogs(ctx context.Context, req *skeinv1.RouterLogsRequest, send func(lines []byte) error) error {
	log := process.RouterLog
	if req.GetAccess() {
		log = process.AccessLog
	}
	opt := process.LogOptions{Tail: int(req.GetTailLines()), Follow: req.GetFollow()}
	return process.ReadLog(ctx, process.Dir(g.cfg.DataDir), log, opt, send)
}

// removeRouter stops the router of a removed node and deletes its Secrets.
func removeRouter(ctx context.Context, cfg Config, router RouterProcess) error {
	return errors.Join(router.Stop(ctx), routing.RemoveSecrets(filepath.Join(cfg.DataDir, routerSecretsFile)))
}

// restrictedPortsFile is the file in the data directory that lists the ports that must stay closed at boot
// until the owner's firewall rules are loaded.
const restrictedPortsFile = "restricted-ports"

// openFirewall puts skein's rules in place. It must precede the data plane's first sync.
func (g *networkGroup) openFirewall(ctx context.Context) {
	if !g.cfg.Host.Firewall {
		return
	}

	cfg := hostfirewall.Config{
		Node: g.cfg.Name, Pods: g.auth.ranges.Pods(), Manage: g.cfg.ManageFirewall, Store: g.cluster.replica.Store(), Synced: g.cluster.replica.SyncedC(),
		File: filepath.Join(g.cfg.DataDir, restrictedPortsFile), Now: g.cfg.Host.Now, Logger: g.cfg.Logger.With("component", "firewall"),
		ProtectionChanged: g.dataplane.UpdateRelay,
	}
	if g.cfg.LocalAPI {
		cfg.LocalAPI = g.cfg.Listen.Port()
	}
	g.firewall = hostfirewall.New(ctx, cfg)
}

func (g *networkGroup) runFirewall(ctx context.Context) error {
	if g.firewall == nil {
		<-ctx.Done()
		return nil
	}
	return g.firewall.Run(ctx)
}

func (g *networkGroup) firewallStatus() node.StatusSource {
	if g.firewall == nil {
		return nil
	}
	return g.firewall
}

// removeFirewall deletes the rules of a removed node.
func (g *networkGroup) removeFirewall(ctx context.Context) error {
	if g.firewall == nil {
		return nil
	}
	return firewall.Remove(ctx)
}

// A selfTest is the node's network self-test. On a host without a Prober, the pointer is nil and
// the methods do nothing.
type selfTest struct {
	node   string
	prober Prober
	tester *selftest.Tester
	status *selftest.Status
}

func (s *selfTest) run(ctx context.Context) error {
	if s == nil {
		<-ctx.Done()
		return nil
	}
	return s.tester.Run(ctx)
}

func (s *selfTest) remove() error {
	if s == nil {
		return nil
	}
	return s.prober.Remove()
}

func (s *selfTest) nodeStatus() node.StatusSource {
	if s == nil {
		return nil
	}
	return s.status
}

func (s *selfTest) metrics() metrics.SelfTest {
	if s == nil {
		return metrics.SelfTest{}
	}
	return metrics.SelfTest{Probes: s.tester.Results(), Mode: string(s.status.Mode())}
}

// check runs the self-test now, for "doctor net".
func (s *selfTest) check(ctx context.Context) ([]*skeinv1.NetworkProblem, error) {
	if s == nil {
		return nil, nil
	}
	problems, err := s.tester.Check(ctx)
	if err != nil {
		return nil, fmt.Errorf("run the network self-test: %w", err)
	}
	var out []*skeinv1.NetworkProblem
	for _, p := range problems {
		out = append(out, &skeinv1.NetworkProblem{Reason: p.Reason, Text: p.Text, Hint: selftest.Hint(s.node, p.Commands), Peers: p.Peers})
	}
	return out, nil
}

func (g *networkGroup) newSelfTest(prober Prober) (*selfTest, error) {
	mode := cmp.Or(core.PodNetworkMode(g.cfg.PodNetwork), core.PodNetworkAuto)
	log := g.cfg.Logger.With("component", "selftest")
	status, err := selftest.NewStatus(selftest.StatusConfig{
		Mode: mode, Marker: filepath.Join(g.cfg.DataDir, "vxlan-fallback"), Now: g.cfg.Host.Now, Logger: log,
		Event: func(eventType, reason, message string) { g.node().Event(eventType, reason, message) },
	})
	if err != nil {
		return nil, err
	}
	tester := selftest.New(selftest.Config{
		Node: g.cfg.Name, Mode: mode, Ranges: g.auth.ranges, Rejects: firewall.RejectedByFirewalld, Overlaps: g.cfg.overlaps(),
		Prober: prober, Topology: g.dataplane.Topology, FallBack: status.FallBack, Report: status.Report, Logger: log,
		Alive: func(peer string) bool {
			alive, _ := g.cluster.gossip.Alive(peer)
			return alive
		},
		Firewall: func() (firewall.Host, error) { return firewall.Detect(loadbalancer.Name) },
	})
	return &selfTest{node: g.cfg.Name, prober: prober, tester: tester, status: status}, nil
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
		Index: r.Index, Names: r.Names, Services: int64(r.Services), Mtu: int32(r.MTU),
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
			out = append(out, &skeinv1.ServiceTraffic{Namespace: key.Namespace, Name: key.Name, Begun: int64(counts.Total), Open: int64(counts.Open)})
		}
	}
	return out, nil
}

// projectPlane exposes the data plane to the API's ProjectNetworkPeerService.
type projectPlane struct{ *dataplane.DataPlane }

func (p projectPlane) ForeignConnections(namespace string) ([]*skeinv1.ForeignConnection, error) {
	list, err := p.DataPlane.ForeignConnections(namespace)
	return foreignConnections(list), err
}

func foreignConnections(list []dataplane.ForeignConnection) []*skeinv1.ForeignConnection {
	var out []*skeinv1.ForeignConnection
	for _, c := range list {
		out = append(out, &skeinv1.ForeignConnection{
			Namespace: c.Namespace, Service: c.Service, Protocol: strings.ToUpper(c.Protocol.String()), Port: int32(c.Port),
			ClientAddress: c.Client.String(), ClientNamespace: c.ClientNamespace, ClientName: c.ClientName, Refused: c.Refused,
		})
	}
	return out
}
