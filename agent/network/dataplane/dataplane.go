// Package dataplane programs a node's part of the Pod network. From committed objects and current
// gossip state it computes the routes to other nodes, the table of Services and policies, and DNS
// records. The leader selects each Service's endpoints, and the runtime packages program the
// kernel.
package dataplane

import (
	"context"
	"crypto/ecdh"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

// Resolver is the address of the DNS server for Pods. Every node serves it locally.
var Resolver = netip.MustParseAddr("169.254.53.53")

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
	Key     *ecdh.PrivateKey // encrypts traffic to other nodes; nil disables encryption
	Replica Replica
	Table   Table
	Overlay Overlay
	Names   Names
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
	// Listeners lists the ports that host programs listen on, like network.Listeners. If it is nil,
	// no ports are reported.
	Listeners func(skip network.SocketFilter) ([]network.Listening, error)
	// PortUsers lists the programs that listen on the given TCP ports, like
	// network.Listeners.OnPorts. If it is nil, the router's ports get no special treatment.
	PortUsers func(ports ...uint16) ([]network.Listening, error)
	// Listen opens a TCP listener on a loopback address. If it is nil, loopback ports are not
	// proxied.
	Listen func(ctx context.Context, at netip.AddrPort) (net.Listener, error)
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

// A DataPlane maintains this node's part of the cluster network.
type DataPlane struct {
	cfg            Config
	log            *slog.Logger
	acks           *acks
	flushes        chan removedEndpoint
	loopback       *loopback
	retargetSignal notify.Signal // retargeted has new entries
	mtuChanged     notify.Signal // the Pod MTU has changed
	tableFailed    notify.Signal // tableErr was set
	floating       *floating
	pending        podChangeQueue
	demandChanged  notify.Signal
	wakes          chan state.Key // Services for which the router has a waiting request
	holdErr        atomic.Pointer[error]
	topology       atomic.Pointer[selftest.Topology]

	mu             sync.Mutex
	model          *model
	index          uint64 // last log index applied to the model
	initialized    bool   // the table has been written
	tableErr       error  // a change was not written, so the table must be written in full
	stopping       bool   // the agent no longer accepts connections to the API
	lastOverlayErr string // last logged overlay error
	suspect        map[string]bool
	readiness      map[string]Readiness                   // by node
	localPods      map[string]localPod                    // local Pods, by UID
	ready          chan struct{}                          // closed once the table has been written
	peers          []loadbalancer.Peer                    // as written to the table
	tunnels        []netip.Addr                           // nodes reached over VXLAN, as written to the table
	retargeted     map[loadbalancer.Frontend][]netip.Addr // new targets of changed UDP frontends
	backends       backendFeed
	demands        map[state.Key]*demand     // by on-demand Service
	closedUntil    time.Time                 // see ClosePorts
	held           map[string]*heldProject   // by namespace
	closedPods     map[string]isolation      // by UID; see isolationOf
	blocked        map[string]*blockedLog    // by namespace
	counted        map[netip.Addr]countedPod // the fully closed Pods

	routerFrontends map[loadbalancer.Frontend]loadbalancer.Service // as written to the table
}

// New returns a DataPlane. Call Run to start it.
func New(cfg Config) *DataPlane {
	log := cfg.Logger.With("component", "dataplane")
	return &DataPlane{
		cfg: cfg, log: log, floating: newFloating(cfg.Floating, cfg.LeaseAddresses, cfg.Ranges, log), acks: newAcks(cfg.BeforeAck, cfg.Ack, log), flushes: make(chan removedEndpoint, 4096), loopback: newLoopback(cfg.Listen), retargetSignal: notify.New(), mtuChanged: notify.New(),
		retargeted: map[loadbalancer.Frontend][]netip.Addr{}, backends: newBackendFeed(),
		demands: map[state.Key]*demand{}, demandChanged: notify.New(), wakes: make(chan state.Key, 256),
		held: map[string]*heldProject{}, closedPods: map[string]isolation{}, blocked: map[string]*blockedLog{}, tableFailed: notify.New(),
		model: newModel(cfg.Node, cfg.Ranges), suspect: map[string]bool{}, localPods: map[string]localPod{}, ready: make(chan struct{}),
	}
}

// selectors returns the kinds that the DataPlane watches.
func (t *DataPlane) selectors() []state.Selector {
	return []state.Selector{
		{Kind: object.KindNode, Late: true},
		{Kind: object.KindService},
		{Kind: object.KindEndpointSlice},
		{Kind: object.KindResolvedNetworkPolicy},
		{Kind: object.KindAddressPool},
		{Kind: object.KindGatewayAddress},
		{Kind: release.KindClosure},
		{Kind: object.KindDockerProject},
	}
}

// Run maintains the network until ctx is canceled. It leaves the kernel state in place when it
// returns.
func (t *DataPlane) Run(ctx context.Context) error {
	store := t.cfg.Replica.Store()
	if !t.waitForSync(ctx, store) {
		return nil
	}
	if err := t.adopt(ctx); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	tableChanged, overlayChanged := notify.New(), notify.New()
	group.Go(func() error { return t.follow(ctx, store) })
	group.Go(func() error { return t.repairLoop(ctx, tableChanged, overlayChanged) })
	group.Go(func() error { return t.watchGossip(ctx) })
	group.Go(func() error { return t.watch(ctx, t.cfg.Table.Watch, tableChanged.Notify) })
	group.Go(func() error { return t.watch(ctx, t.cfg.Overlay.Watch, overlayChanged.Notify) })
	if t.cfg.Links != nil {
		group.Go(func() error { return t.watch(ctx, t.watchLinks, func() { t.repairPods("", netip.Addr{}) }) })
	}
	group.Go(func() error { return t.acks.run(ctx, t.cfg.LeaderChanged) })
	group.Go(func() error { return t.flushConntrack(ctx) })
	group.Go(func() error { return t.loopback.run(ctx) })
	group.Go(func() error { return t.floating.run(ctx) })
	group.Go(func() error { return t.serveDemands(ctx) })
	group.Go(func() error { return t.resolveOutsideHosts(ctx) })
	group.Go(func() error {
		select { // the resolver address exists only after the overlay is set up
		case <-ctx.Done():
			return nil
		case <-t.ready:
			return t.cfg.Names.Run(ctx)
		}
	})
	return group.Wait()
}

// syncTimeout is how long to wait for a leader before programming the network from the local cache.
// The kernel state left by the previous agent may be newer than the cache.
const syncTimeout = 3 * time.Second

// waitForSync blocks until the cache has synced with the leader, or until syncTimeout has passed
// and the cache is not empty. It returns false if ctx is canceled.
func (t *DataPlane) waitForSync(ctx context.Context, store *state.Store) bool {
	timer := time.NewTimer(syncTimeout)
	defer timer.Stop()
	timeout := timer.C
	for {
		select {
		case <-ctx.Done():
			return false
		case <-t.cfg.Replica.SyncedC():
			return true
		case <-timeout:
			if store.Index() > 0 {
				return true
			}
			timeout = nil // the cache is empty, so keep waiting
		}
	}
}

// watch runs a kernel watch until ctx is canceled. A failed watch is not fatal: it is restarted,
// and onChange is called in case a change was missed.
func (t *DataPlane) watch(ctx context.Context, listen func(context.Context, func()) error, onChange func()) error {
	for {
		if err := listen(ctx, onChange); err != nil {
			t.log.Warn("kernel watch failed; retrying", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
			onChange()
		}
	}
}

// After it has reprogrammed the routes, follow delays changes of Nodes for routePace times as long
// as that took.
const (
	routePace     = 10
	maxRoutePause = 2 * time.Second
)

// follow applies committed changes from the store.
//
// Reprogramming the routes takes time in proportion to the number of nodes, so the changes are
// batched while many nodes join. A change of any other kind is applied at once, together with the
// Nodes that precede it. An endpoint therefore never lacks the route to its node.
func (t *DataPlane) follow(ctx context.Context, store *state.Store) error {
	var pausedUntil time.Time
	late := func() <-chan time.Time { return time.After(time.Until(pausedUntil)) }
	for batch, err := range state.Whole(store.FollowLate(ctx, 0, "", t.selectors(), late)) {
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}

		start := time.Now()
		rerouted := t.applyBatch(ctx, batch)
		if rerouted {
			pausedUntil = time.Now().Add(min(routePace*time.Since(start), maxRoutePause))
		}
	}
	return nil
}

// applyBatch applies one batch of changes to the model and the kernel. It reports whether it
// reprogrammed the routes between nodes after their initial setup.
func (t *DataPlane) applyBatch(ctx context.Context, b state.Batch) (rerouted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	diff := t.model.apply(b, t.log)
	if diff.pools {
		t.floating.set(t.model.assignment(t.cfg.Node))
	}
	t.queueFlush(diff.removed...)
	t.index = b.Index
	t.backends.observe(b)
	if !t.initialized {
		t.initialize(ctx)
		return false
	}
	if diff.nodes {
		t.setOverlay(ctx)
	}
	change := loadbalancer.Change{}
	if diff.nodes {
		nodes := t.model.addresses()
		change.Nodes = &nodes
		t.peers = t.returnPeers()
		t.tunnels = t.tunneled()
		change.Peers = &t.peers
		change.Tunneled = &t.tunnels
	}
	if diff.ownBlocks && t.cfg.SelfTest {
		pods := t.pods()
		change.LocalPods = &pods
		change.Put = map[loadbalancer.Frontend]loadbalancer.Service{}
		t.addProbeService(change.Put)
	}
	if diff.ownBlocks {
		source := t.model.routerSource()
		change.RouterSource = &source
	}
	routerMoved := false
	if diff.pools {
		all := t.model.floating()
		api := t.model.apiFloating()
		change.Floating = &all
		change.AgentFloating = &api
	}
	if diff.pools || diff.nodes {
		routerMoved = t.changeRouterFrontends(&change)
	}
	t.touchIsolatedBackends(diff.policies)
	if len(diff.policies) > 0 || (diff.nodes || diff.gateways || routerMoved) && len(t.model.policies) > 0 {
		policy := t.policy()
		change.Policy = &policy
	}
	services := diff.services
	if diff.liveness {
		services = t.model.all()
	} else if diff.self {
		services = unique(append(services, t.model.balanced()...))
	}
	t.change(ctx, &change, services)
	if diff.nodes || diff.probes {
		t.updateTopology()
	}
	if t.tableErr != nil {
		return diff.nodes // writeTable acknowledges the index
	}
	withdrawn := slices.ContainsFunc(diff.removed, func(d removedEndpoint) bool { return !d.dead }) // the endpoint's Pod may be terminating
	if diff.endpoints && (t.model.terminating > 0 || withdrawn || diff.unready) {                   // a node that shuts down waits for its unready Pods
		t.acks.reached(b.Index)
	} else {
		t.acks.passed(b.Index)
	}
	return diff.nodes
}

// initialize writes the full state for the first time. It is retried until it succeeds.
func (t *DataPlane) initialize(ctx context.Context) {
	t.setOverlay(ctx)
	if !t.writeTable(ctx) {
		return
	}

	t.initialized = true
	t.updateTopology()
	close(t.ready)
}

// writeTable writes the whole table and acknowledges the model's index. It reports whether it succeeded.
func (t *DataPlane) writeTable(ctx context.Context) bool {
	t.tableErr = t.adoptClosed()
	if t.tableErr == nil {
		t.tableErr = t.setTable(ctx)
	}

	if t.tableErr != nil {
		if ctx.Err() == nil {
			t.log.Error("failed to write Service table", "err", t.tableErr)
		}
		return false
	}
	t.acks.reached(t.index)
	return true
}

// setTable computes and writes the table, the DNS records and the loopback ports.
func (t *DataPlane) setTable(ctx context.Context) error {
	maps.DeleteFunc(t.demands, func(key state.Key, _ *demand) bool { return t.model.services[key] == nil })
	t.peers = t.returnPeers()
	t.tunnels = t.tunneled()
	cfg := loadbalancer.Config{
		Pods: t.cfg.Ranges.Pods(), Services: t.cfg.Ranges.Services(), Resolver: Resolver, Tunnel: object.TunnelPort, TunnelID: t.cfg.Network, TunnelLink: overlay.VXLANLink, Tunneled: t.tunnels,
		EncryptedLink: t.encryptedLink(), Nodes: t.model.addresses(), LocalPods: t.pods(), Policy: t.policy(), Peers: t.peers, Floating: t.model.floating(), Frontends: map[loadbalancer.Frontend]loadbalancer.Service{},
		Aliases: t.aliases(), Router: routernet.LocalAddr, RouterSource: t.model.routerSource(), AgentPort: t.cfg.Port, AgentFloating: t.model.apiFloating(),
	}
	t.routerFrontends = t.model.routerFrontends()
	maps.Copy(cfg.Frontends, t.routerFrontends)
	names := map[string]dns.Entry{}
	for _, key := range t.model.all() {
		s := t.model.services[key]
		frontends := t.effectiveFrontends(s)
		maps.Copy(cfg.Frontends, frontends)
		t.retargetChanged(s, frontends) // the previous agent may have had other targets
		s.frontends = frontends
		names[key.String()] = t.entry(s)
	}
	for f, svc := range t.hostPorts() {
		cfg.Frontends[f] = svc
		t.retarget(f, endpointAddrs(svc))
	}
	t.addProbeService(cfg.Frontends)
	t.cfg.Names.Set(names)
	t.cfg.Names.SetClients(t.dnsClients())
	cfg.Closures = t.syncClosures()
	t.loopback.update(&loadbalancer.Change{Put: cfg.Frontends, Closures: &cfg.Closures}, t.cfg.Address)
	return t.cfg.Table.Set(ctx, cfg)
}

// change recomputes the given Services, adds the differences to change and applies it.
func (t *DataPlane) change(ctx context.Context, change *loadbalancer.Change, services []state.Key) {
	t.touchBackends(services...)
	put := map[string]dns.Entry{}
	var deleted []string
	if change.Put == nil {
		change.Put = map[loadbalancer.Frontend]loadbalancer.Service{}
	}
	if t.affectsAliases(services) {
		aliases := t.aliases()
		change.Aliases = &aliases
	}
	for _, key := range services {
		s := t.model.services[key]
		if s == nil {
			for f := range t.model.deletedFrontends[key] {
				change.Delete = append(change.Delete, f)
			}
			delete(t.model.deletedFrontends, key)
			delete(t.demands, key)
			deleted = append(deleted, key.String())
			continue
		}
		frontends := t.effectiveFrontends(s)
		for f := range s.frontends {
			if _, ok := frontends[f]; !ok {
				change.Delete = append(change.Delete, f)
			}
		}
		for f, svc := range frontends {
			change.Put[f] = svc
		}
		t.retargetChanged(s, frontends)
		s.frontends = frontends
		put[key.String()] = t.entry(s)
	}
	for f := range change.Put { // a frontend may have moved from one Service to another
		change.Delete = remove(change.Delete, f)
	}
	for _, f := range change.Delete {
		t.retarget(f, nil)
	}
	if len(put)+len(deleted) > 0 {
		t.cfg.Names.Apply(put, deleted)
	}
	if len(change.Put)+len(change.Delete) == 0 && change.Nodes == nil && change.Tunneled == nil && change.LocalPods == nil && change.Policy == nil && change.Peers == nil && change.Floating == nil && !t.hasClosures() {
		return
	}
	if err := t.apply(ctx, change); err != nil && ctx.Err() == nil {
		t.log.Error("failed to update Service table", "err", err)
	}
}

// apply writes a change to the table, and to the loopback proxy for ports that the table cannot
// handle.
func (t *DataPlane) apply(ctx context.Context, change *loadbalancer.Change) error {
	if t.hasClosures() {
		change.Closures = new(t.syncClosures())
	}
	t.loopback.update(change, t.cfg.Address)

	err := t.cfg.Table.Apply(ctx, *change)
	if err != nil && t.tableErr == nil {
		t.tableErr = err
		t.tableFailed.Notify()
	}
	return err
}

func remove(list []loadbalancer.Frontend, f loadbalancer.Frontend) []loadbalancer.Frontend {
	for i, item := range list {
		if item == f {
			return append(list[:i], list[i+1:]...)
		}
	}
	return list
}

// watchGossip removes and restores endpoints as gossip state changes. It removes the endpoints on
// suspect nodes, and those that their own node reports as not ready.
func (t *DataPlane) watchGossip(ctx context.Context) error {
	for {
		changed := t.cfg.SuspectsChanged()
		reports, reportsChanged := t.cfg.ReadinessReports()
		suspects := map[string]bool{}
		for _, name := range t.cfg.Suspects() {
			suspects[name] = true
		}
		t.mu.Lock()
		var services []state.Key
		for name := range suspects {
			if !t.suspect[name] {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		for name := range t.suspect {
			if !suspects[name] {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		for name, report := range reports {
			if t.readiness[name] != report {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		for name := range t.readiness {
			if reports[name] == nil {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		t.suspect = suspects
		t.readiness = reports
		t.backends.setSuspects(suspects)
		if t.initialized && len(services) > 0 {
			t.change(ctx, &loadbalancer.Change{}, unique(services))
		}
		t.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-reportsChanged:
		}
	}
}

// Remove deletes all of this node's network state. It is called when the node leaves the cluster,
// after its Pods are deleted.
func (t *DataPlane) Remove() error {
	err := errors.Join(t.cfg.Table.Remove(), t.cfg.Overlay.Remove())
	if t.cfg.Floating != nil {
		err = errors.Join(err, t.cfg.Floating.Remove())
	}
	return err
}
