package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/agent/network/readiness"
	"github.com/skein-dev/skein/agent/network/routing"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/observe/metrics"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/floating"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
	"github.com/skein-dev/skein/runtime/relay"
	"github.com/skein-dev/skein/runtime/router/process"
	"github.com/skein-dev/skein/runtime/runc"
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
	Listeners func(skip network.SocketFilter) ([]network.Listening, error)
	// PortUsers lists the programs that listen on the given TCP ports. It may be nil.
	PortUsers func(ports ...uint16) ([]network.Listening, error)
	// Floating manages addresses that move between nodes; see dataplane.Config. If it is nil, this
	// node takes no such addresses.
	Floating dataplane.Floating
	// Relay serves the ports on loopback and IPv6 addresses. It may be nil.
	Relay dataplane.Relay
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
		Domain: podspec.ClusterDomain, Addr: netip.AddrPortFrom(dataplane.Resolver, dataplane.ResolverPort), Pods: cfg.PodCIDR, Services: cfg.ServiceCIDR,
		Host: cfg.Advertise.Addr(), Upstreams: upstreams, Logger: log,
	})
	floatingAddrs, err := floating.Open(cfg.Advertise.Addr())
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close(), fabric.Close())
	}
	probes := filepath.Join(cfg.RunDir, "probes")
	return DataPlane{
		Table: table, Floating: floatingAddrs, Overlay: fabric, Names: names, Listener: network.Listener, Listeners: new(network.Listeners).List, Links: network.WatchLinks, Relay: newRelay(cfg, log),
		PortUsers: new(network.Listeners).OnPorts, Prober: netprobe.New(probes), Connect: connectTo,
		IPv6: ports.HostHasIPv6, Firewall: ports.HostFirewall{ProbeDir: probes},
	}, nil
}

func newRelay(cfg Config, log *slog.Logger) *relay.Supervisor {
	opt := relay.Options{Dir: filepath.Join(cfg.DataDir, "relay"), Program: "/proc/self/exe", Logger: log.With("component", "relay")}
	if cfg.CgroupParent != "" {
		opt.Cgroup = filepath.Join(cfg.CgroupParent, "relay")
	}
	return relay.NewSupervisor(opt)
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
	a.cfg.PodCIDR = a.ranges.Pods()
	a.cfg.ServiceCIDR = a.ranges.Services()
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
	cfg := dataplane.Config{
		Node: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Port: a.cfg.Listen.Port(), Network: networkID(a.id.ClusterID()), Ranges: a.ranges, Mode: overlay.Mode(a.cfg.PodNetwork), Key: a.tunnel,
		Replica: a.replica, Table: plane.Table, Overlay: plane.Overlay, Names: plane.Names, Listener: plane.Listener, Listeners: plane.Listeners, Floating: plane.Floating, LeaseAddresses: a.leaseAddresses, Links: plane.Links, RepairPod: func(uid string) { a.node.Wake(uid) }, Sandboxes: a.driver.Sandboxes,
		PortUsers: plane.PortUsers, Suspects: a.gossip.Suspects, SuspectsChanged: a.gossip.Changed, ReadinessReports: a.readinessReports,
		Wake: a.wake, AwaitOpen: a.awaitOpenOn, Connect: plane.Connect, AbortConnections: a.abortConnections, Sockets: a.podSockets, Resolv: a.podResolv,
		BeforeAck: func(ctx context.Context) error { return a.routing.Sync(ctx) },
		Ack:       a.cluster.AckEndpoints, LeaderChanged: a.cluster.LeaderChanged, DialFrom: a.driver.Dial, SelfTest: plane.Prober != nil, Logger: a.log,
		Relay: plane.Relay, Format: func() uint32 { return a.format.Replicated() }, // assemble sets a.format and a.api
		ReportForeign: func(ctx context.Context, list []dataplane.ForeignConnection) error {
			return a.api.ProjectNetworks.Report(ctx, foreignConnections(list))
		},
	}
	if plane.Firewall != nil {
		cfg.Reaches = plane.Firewall.Reaches
	}
	a.dataplane = dataplane.New(cfg)
	a.routerPorts = a.newRouterPorts(plane)
	if plane.Prober != nil {
		a.selfTest, err = a.newSelfTest(plane.Prober)
	}
	return err
}

// podListeners returns a function that lists a Pod's listening sockets, or nil if the host has no
// real containers.
func (a *Agent) podListeners() func(pod string) ([]netip.AddrPort, error) {
	driver, isRunc := a.driver.(*runc.Driver)
	if !isRunc {
		return nil
	}
	return driver.Listeners
}

// abortConnections closes TCP connections of a Pod, if the host has real containers.
func (a *Agent) abortConnections(pod string, connections []network.Connection) error {
	driver, isRunc := a.driver.(*runc.Driver)
	if !isRunc {
		return nil
	}
	return driver.AbortConnections(pod, connections)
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

// routerSecretsFile is the file in the data directory that holds the router's Secrets, encrypted.
const routerSecretsFile = "router-secrets"

// routerPortsFile is the file in the data directory that lists the programs that listen on the
// router's ports.
const routerPortsFile = "router-ports"

// A RouterProcess runs the HTTP router. The real implementation is process.Supervisor.
type RouterProcess interface {
	routing.Process
	Run(ctx context.Context) error
	// Stop terminates the router of a removed node.
	Stop(ctx context.Context) error
}

// routerConfig returns the configuration of the router's supervisor.
func routerConfig(cfg Config) process.Config {
	return process.Config{
		Dir: process.Dir(cfg.DataDir), CgroupParent: cfg.CgroupParent, Logger: cfg.Logger.With("component", "router"),
	}
}

// openRouting creates the router's supervisor and the component that configures it. Neither starts
// a process or a stream until there is a Site.
func (a *Agent) openRouting() error {
	key, err := a.id.LocalKey()
	if err != nil {
		return fmt.Errorf("derive the encryption key for router Secrets: %w", err)
	}
	supervisor := routerConfig(a.cfg)
	supervisor.OnWait = a.dataplane.WakeBackend
	a.router = a.cfg.Host.Router(supervisor)
	a.routing = routing.New(routing.Config{
		Node: a.cfg.Name, Store: a.replica.Store(), Process: a.router, Endpoints: a.dataplane, Network: routing.PlannedNetwork{Planner: a.routerPorts},
		FollowSecrets: a.cluster.FollowRouterSecrets, SecretsFile: filepath.Join(a.cfg.DataDir, routerSecretsFile), Key: key,
		Write: a.disk.Do, Now: a.cfg.Host.Now, Logger: a.log,
	})
	return nil
}

// routerMetrics returns the state of this node's router, or nil if it should not run.
func (a *Agent) routerMetrics(ctx context.Context) *metrics.Router {
	status, err := a.routing.Status(ctx, &skeinv1.RouterStatusRequest{})
	if err != nil || status.GetReason() == "" || status.GetReason() == core.ReasonRouterExcluded {
		return nil
	}
	out := &metrics.Router{Ready: status.GetReady(), Restarts: a.router.Status().Restarts}
	out.Stats, out.Err = a.routerStats(ctx)
	return out
}

// routerLogs reads a log of this node's router.
func (a *Agent) routerLogs(ctx context.Context, req *skeinv1.RouterLogsRequest, send func(lines []byte) error) error {
	log := process.RouterLog
	if req.GetAccess() {
		log = process.AccessLog
	}
	opt := process.LogOptions{Tail: int(req.GetTailLines()), Follow: req.GetFollow()}
	return process.ReadLog(ctx, process.Dir(a.cfg.DataDir), log, opt, send)
}

// newRouterPorts returns the component that decides where the router listens.
func (a *Agent) newRouterPorts(plane DataPlane) *ports.Planner {
	return ports.New(ports.Config{
		Node: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Store: a.replica.Store(), Ready: a.dataplane.Initialized(),
		File: filepath.Join(a.cfg.DataDir, routerPortsFile), PortUsers: plane.PortUsers, IPv6: plane.IPv6, Firewall: plane.Firewall,
		NodeIPs: a.dataplane.NodeIPs, Pods: a.ranges.Pods(), Logger: a.log.With("component", "routing"),
	})
}

// removeRouter stops the router of a removed node and deletes its Secrets.
func removeRouter(ctx context.Context, cfg Config, router RouterProcess) error {
	return errors.Join(router.Stop(ctx), routing.RemoveSecrets(filepath.Join(cfg.DataDir, routerSecretsFile)))
}

// A Prober sends the packets of the network self-test. The real implementation is netprobe.Prober.
type Prober interface {
	selftest.Prober
	Remove() error
}

// A selfTest is the node's network self-test. On a host without a Prober, the pointer is nil and
// the methods do nothing.
type selfTest struct {
	node   string
	prober Prober
	tester *selftest.Tester
	status *selftest.Status
}

func (a *Agent) newSelfTest(prober Prober) (*selfTest, error) {
	mode := cmp.Or(core.PodNetworkMode(a.cfg.PodNetwork), core.PodNetworkAuto)
	log := a.log.With("component", "selftest")
	status, err := selftest.NewStatus(selftest.StatusConfig{
		Mode: mode, Marker: filepath.Join(a.cfg.DataDir, "vxlan-fallback"), Now: a.cfg.Host.Now, Logger: log,
		Event: func(eventType, reason, message string) { a.node.Event(eventType, reason, message) },
	})
	if err != nil {
		return nil, err
	}
	tester := selftest.New(selftest.Config{
		Node: a.cfg.Name, Mode: mode, Ranges: a.ranges, Rejects: firewall.RejectedByFirewalld, Overlaps: a.cfg.overlaps(),
		Prober: prober, Topology: a.dataplane.Topology, FallBack: status.FallBack, Report: status.Report, Logger: log,
		Alive: func(peer string) bool {
			alive, _ := a.gossip.Alive(peer)
			return alive
		},
		Firewall: func() (firewall.Host, error) { return firewall.Detect(loadbalancer.Name) },
	})
	return &selfTest{node: a.cfg.Name, prober: prober, tester: tester, status: status}, nil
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

// activityTimeout bounds the wait for ServiceActivityRequest.WaitIndex.
const activityTimeout = 5 * time.Second

// activity measures the use of Services and Ingresses through this node, and wakes their workloads.
// It implements backend.Activity.
type activity struct {
	agent *Agent
	epoch uint64 // distinguishes the counters of different agent processes
}

// routerStats returns the router's counters, which are empty if no router is running.
func (a *Agent) routerStats(ctx context.Context) (routestats.Stats, error) {
	stats, err := a.router.Stats(ctx)
	if errors.Is(err, process.ErrNotRunning) {
		return routestats.Stats{}, nil
	}
	return stats, err
}

// backendsByService sums the counters of each Service's ports, by NAMESPACE/NAME.
func backendsByService(stats *routestats.Stats) map[string]routestats.Backend {
	out := map[string]routestats.Backend{}
	for key, b := range stats.Backends {
		service, _, _ := strings.Cut(key, ":")
		sum := out[service]
		sum.Requests += b.Requests
		sum.Active += b.Active
		if b.LastUsed.After(sum.LastUsed) {
			sum.LastUsed = b.LastUsed
		}
		out[service] = sum
	}
	return out
}

func (v activity) RouterRequests(ctx context.Context, req *skeinv1.RouterRequestsRequest) (*skeinv1.RouterRequestsResponse, error) {
	stats, err := v.agent.routerStats(ctx)
	if err != nil {
		return nil, err
	}
	all := map[string]uint64{}
	for i := range stats.Routes {
		r := &stats.Routes[i]
		all[r.Namespace+"/"+cmp.Or(r.Kind, object.KindIngress)+"/"+r.Ingress] += r.Started()
	}
	for service, b := range backendsByService(&stats) {
		all[strings.Replace(service, "/", "/"+object.KindService+"/", 1)] = b.Requests
	}
	out := &skeinv1.RouterRequestsResponse{Started: map[string]int64{}}
	for _, name := range req.GetObjects() {
		out.Started[name] = int64(all[name])
	}
	return out, nil
}

func (v activity) ServiceActivity(ctx context.Context, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	a := v.agent
	ctx, cancel := context.WithTimeout(ctx, activityTimeout)
	defer cancel()
	if index := req.GetWaitIndex(); index > 0 {
		if err := a.dataplane.AwaitIndex(ctx, index); err != nil {
			return nil, fmt.Errorf("wait for Service changes: %w", err)
		}
		if err := a.routing.Sync(ctx); err != nil {
			return nil, fmt.Errorf("wait for the router: %w", err)
		}
	}
	if err := a.dataplane.HoldError(); err != nil {
		return nil, err
	}
	connections, err := a.dataplane.Traffic(ctx)
	if err != nil {
		return nil, fmt.Errorf("count connections: %w", err)
	}
	stats, err := a.routerStats(ctx)
	if err != nil {
		return nil, fmt.Errorf("count requests: %w", err)
	}
	requests := backendsByService(&stats)
	out := &skeinv1.ServiceActivityResponse{Services: map[string]*skeinv1.ServiceActivity{}}
	for _, service := range req.GetServices() {
		namespace, name, _ := strings.Cut(service, "/")
		c := connections[state.Key{Kind: object.KindService, Namespace: namespace, Name: name}]
		r := requests[service]
		out.Services[service] = &skeinv1.ServiceActivity{
			Revision: fmt.Sprint(v.epoch, c.Total, c.Open, stats.Started.Unix(), r.Requests, r.LastUsed.UnixMicro()),
			Open:     int64(c.Open) + r.Active,
		}
	}
	return out, nil
}

func (v activity) WakeService(ctx context.Context, req *skeinv1.WakeServiceRequest) (*skeinv1.WakeServiceResponse, error) {
	key := state.Key{Kind: object.KindService, Namespace: req.GetNamespace(), Name: req.GetName()}
	return &skeinv1.WakeServiceResponse{}, v.agent.leader.Wake(ctx, key)
}

// Activity implements sleep.Sampler.
func (v activity) Activity(ctx context.Context, node string, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	if node == v.agent.cfg.Name {
		return v.ServiceActivity(ctx, req)
	}
	return v.agent.cluster.Router(node).ServiceActivity(ctx, req)
}

// wake asks the leader to start the sleeping workloads of a Service.
func (a *Agent) wake(ctx context.Context, service state.Key) error {
	switch leader := a.cluster.Leader(); leader {
	case "":
		return cluster.ErrNoLeader
	case a.cfg.Name:
		return a.leader.Wake(ctx, service)
	default:
		_, err := a.cluster.Router(leader).WakeService(ctx, &skeinv1.WakeServiceRequest{Namespace: service.Namespace, Name: service.Name})
		return err
	}
}

// connectTo opens a TCP connection and closes it.
func connectTo(ctx context.Context, at netip.AddrPort) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp4", at.String())
	if err != nil {
		return err
	}
	return conn.Close()
}
