// Package dataplane owns what every node does so that Pods are reached: from the
// objects that the cluster has agreed on, and from what gossip says right now, it
// makes routes to other nodes, the table of Services and policies, and names. Who is
// behind a Service the leader says; how the kernel is told, the runtime's packages
// know.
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
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/dataplane/selftest"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

// Resolver is where Pods ask for names: an address that every node has for itself.
var Resolver = netip.MustParseAddr("169.254.53.53")

// Replica is this node's copy of what concerns it.
type Replica interface {
	Store() *state.Store
	Synced() bool
	SyncedC() <-chan struct{}
}

// Table spreads connections; loadbalancer.Table is the real one.
type Table interface {
	Set(ctx context.Context, cfg loadbalancer.Config) error
	Apply(ctx context.Context, change loadbalancer.Change) error
	Repair(ctx context.Context) (bool, error)
	Watch(ctx context.Context, changed func()) error
	Check(ctx context.Context) ([]string, error)
	Forget(stale loadbalancer.Stale) (uint, error)
	Traffic(ctx context.Context) (map[loadbalancer.Frontend]loadbalancer.Traffic, error)
	OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error)
	// Returns tells whether this machine hands answers back to those that have let a client in.
	Returns() bool
	Remove() error
}

// Overlay joins machines; overlay.Fabric is the real one.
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

// Floating has addresses that move between machines; floating.Machine is the real one.
type Floating interface {
	Hold(addr netip.Addr) error // for a little while
	Drop(addr netip.Addr) error
	Addresses() ([]netip.Addr, error)
	Announce(addr netip.Addr) error
	Probe(addr netip.Addr) (conflict net.HardwareAddr, err error) // blocks for a fraction of a second
	Subnets() ([]netip.Prefix, error)
	Gateways(ignore netip.Prefix) ([]netip.Addr, error)
	Remove() error
}

// Names answers for names; dns.Server is the real one.
type Names interface {
	Set(all map[string]dns.Entry)
	Apply(put map[string]dns.Entry, gone []string)
	SetClients(all map[netip.Addr]dns.Client)
	Run(ctx context.Context) error
}

// A Readiness is what a node says of its own Pods.
type Readiness interface {
	// Ready tells whether a Pod is ready that was agreed to be so or not.
	Ready(uid types.UID, agreed bool) bool
}

// Config is what a DataPlane needs.
type Config struct {
	Node    string
	Address netip.Addr // of this machine
	Port    uint16     // of this agent, TCP and UDP
	Network uint32     // of the cluster, as overlay.Config has it
	Mode    overlay.Mode
	Key     *ecdh.PrivateKey // encrypts what goes to other machines; nil: nothing does
	Replica Replica
	Table   Table
	Overlay Overlay
	Names   Names
	// SelfTest makes room for the probe namespaces of the network self-test.
	SelfTest bool
	// Sandboxes are the Pods that an earlier agent has left here.
	Sandboxes func(ctx context.Context) ([]container.Sandbox, error)
	// DialFrom connects from inside the network of a local Pod, given by its UID.
	DialFrom func(ctx context.Context, pod, network, address string) (net.Conn, error)
	// Listener names the program of this machine that hears what comes to an address and
	// port, as network.Listener does. nil: it is not looked for.
	Listener func(protocol uint8, at netip.AddrPort, without ...netip.Addr) (string, error)
	// Listeners lists the ports that programs of this machine listen at, as network.Listeners
	// does. nil: none is known.
	Listeners func(without ...netip.Addr) ([]network.Listening, error)
	// Listen opens a port of TCP at an address of this machine's loopback; nil: nobody
	// listens there.
	Listen func(ctx context.Context, at netip.AddrPort) (net.Listener, error)
	// Links tells of links and routes to Pods of this machine that are torn, as
	// network.WatchLinks does, and Torn has a Pod, by its uid, made whole. nil: links are not watched.
	Links func(ctx context.Context, torn func(link string, addr netip.Addr)) error
	Torn  func(uid string)
	// Floating is nil where no such address comes.
	Floating Floating
	// LeaseAddresses asks the leader for addresses that move, tells it which ones are let go, and
	// returns those granted.
	LeaseAddresses func(ctx context.Context, wanted, released []lease.Claim) ([]netip.Addr, error)
	// Suspects are the nodes that miss beats now, and SuspectsChanged is closed when
	// that changes.
	Suspects        func() []string
	SuspectsChanged func() <-chan struct{}
	// Words are what nodes say of their own Pods right now, where no leader hears it.
	// A word that is another is another value.
	Words func() (words map[string]Readiness, changed <-chan struct{})
	// Ack tells the leader up to where this node has taken in endpoints, and
	// LeaderChanged is closed when that is another.
	Ack           func(ctx context.Context, index uint64) error
	LeaderChanged func() <-chan struct{}
	Logger        *slog.Logger
}

// A DataPlane keeps this machine's part of the cluster's network.
type DataPlane struct {
	cfg      Config
	log      *slog.Logger
	acks     *acks
	flushes  chan removedEndpoint
	loopback *loopback
	moved    notify.Signal // led has something
	resized  notify.Signal // the Pod MTU has changed
	floating *floating
	waiting  passages
	topology atomic.Pointer[selftest.Topology]

	mu      sync.Mutex
	model   *model
	index   uint64 // up to where in the log all is in the model
	begun   bool   // the table was written
	trouble string // what the overlay cannot do
	suspect map[string]bool
	words   map[string]Readiness                   // by node
	here    map[string]local                       // this machine's Pods, by uid
	ready   chan struct{}                          // closed once the table was written
	peers   []loadbalancer.Peer                    // as the table has them
	tunnels []netip.Addr                           // nodes behind VXLAN, as the table has them
	led     map[loadbalancer.Frontend][]netip.Addr // of UDP: to whom those lead that were changed
}

// New returns a DataPlane that does nothing yet.
func New(cfg Config) *DataPlane {
	log := cfg.Logger.With("component", "dataplane")
	return &DataPlane{
		cfg: cfg, log: log, floating: newFloating(cfg.Floating, cfg.LeaseAddresses, log), acks: newAcks(cfg.Ack, log), flushes: make(chan removedEndpoint, 4096), loopback: newLoopback(cfg.Listen), moved: notify.New(), resized: notify.New(),
		led:   map[loadbalancer.Frontend][]netip.Addr{},
		model: newModel(cfg.Node), suspect: map[string]bool{}, here: map[string]local{}, ready: make(chan struct{}),
	}
}

// selectors are what a DataPlane looks at.
func (t *DataPlane) selectors() []state.Selector {
	return []state.Selector{{Kind: object.KindNode}, {Kind: object.KindService}, {Kind: object.KindEndpointSlice}, {Kind: object.KindResolvedNetworkPolicy}, {Kind: object.KindAddressPool}}
}

// Run keeps the network so until ctx ends. What it made stays then.
func (t *DataPlane) Run(ctx context.Context) error {
	store := t.cfg.Replica.Store()
	if !t.awaitNews(ctx, store) {
		return nil
	}
	if err := t.adopt(ctx); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	mend := notify.New()
	group.Go(func() error { return t.follow(ctx, store) })
	group.Go(func() error { return t.mend(ctx, mend) })
	group.Go(func() error { return t.watchGossip(ctx) })
	group.Go(func() error { return t.watch(ctx, t.cfg.Table.Watch, mend.Notify) })
	group.Go(func() error { return t.watch(ctx, t.cfg.Overlay.Watch, mend.Notify) })
	if t.cfg.Links != nil {
		group.Go(func() error { return t.watch(ctx, t.watchLinks, func() { t.torn("", netip.Addr{}) }) })
	}
	group.Go(func() error { return t.acks.run(ctx, t.cfg.LeaderChanged) })
	group.Go(func() error { return t.flushConntrack(ctx) })
	group.Go(func() error { return t.loopback.run(ctx) })
	group.Go(func() error { return t.floating.run(ctx) })
	group.Go(func() error {
		select { // its address is there once the overlay is set
		case <-ctx.Done():
			return nil
		case <-t.ready:
			return t.cfg.Names.Run(ctx)
		}
	})
	return group.Wait()
}

// alonePatience is how long what an earlier agent has left in the kernel stands, which
// may be newer than what this one remembers, while there is no word from a leader.
const alonePatience = 3 * time.Second

// awaitNews returns once there is something to make the network from: what the
// cluster says now, or, with nobody to say it, what it said last. It is false when
// ctx has ended.
func (t *DataPlane) awaitNews(ctx context.Context, store *state.Store) bool {
	alone := time.NewTimer(alonePatience)
	defer alone.Stop()
	over := alone.C
	for {
		select {
		case <-ctx.Done():
			return false
		case <-t.cfg.Replica.SyncedC():
			return true
		case <-over:
			if store.Index() > 0 {
				return true
			}
			over = nil // nothing was ever said
		}
	}
}

// watch listens to the kernel until ctx ends. Who cannot hear looks each time anew,
// and no agent ends for it.
func (t *DataPlane) watch(ctx context.Context, listen func(context.Context, func()) error, ring func()) error {
	for {
		if err := listen(ctx, ring); err != nil {
			t.log.Warn("cannot listen to the kernel; trying on", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
			ring()
		}
	}
}

// follow takes in what the cluster agrees on.
func (t *DataPlane) follow(ctx context.Context, store *state.Store) error {
	for batch, err := range state.Whole(store.Follow(ctx, 0, "", t.selectors())) {
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		t.take(ctx, batch)
	}
	return nil
}

// take brings one step of the stream into force.
func (t *DataPlane) take(ctx context.Context, b state.Batch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	news := t.model.apply(b, t.log)
	if news.pools {
		t.floating.set(t.model.pooled(t.cfg.Node))
	}
	t.depart(news.gone...)
	t.index = b.Index
	if !t.begun {
		t.begin(ctx)
		return
	}
	if news.nodes {
		t.setOverlay(ctx)
	}
	change := loadbalancer.Change{}
	if news.nodes {
		nodes := t.model.addresses()
		change.Nodes = &nodes
		t.peers = t.whoReturns()
		t.tunnels = t.tunneled()
		change.Peers, change.Tunneled = &t.peers, &t.tunnels
	}
	if news.ownBlocks && t.cfg.SelfTest {
		here := t.pods()
		change.Here, change.Put = &here, map[loadbalancer.Frontend]loadbalancer.Service{}
		t.addProbeService(change.Put)
	}
	if news.pools {
		all := t.model.floating()
		change.Floating = &all
	}
	if news.policies {
		policy := t.policy()
		change.Policy = &policy
	}
	services := news.services
	if news.verdicts {
		services = t.model.all()
	} else if news.self {
		services = unique(append(services, t.model.balanced()...))
	}
	t.change(ctx, &change, services)
	if news.nodes || news.probes {
		t.updateTopology()
	}
	left := slices.ContainsFunc(news.gone, func(d removedEndpoint) bool { return !d.dead }) // its Pod may be to go
	if news.endpoints && (t.model.going > 0 || left) {
		t.acks.reached(b.Index)
	} else {
		t.acks.passed(b.Index)
	}
}

// begin writes all of it for the first time. It is called again until it works.
func (t *DataPlane) begin(ctx context.Context) {
	t.setOverlay(ctx)
	t.peers, t.tunnels = t.whoReturns(), t.tunneled()
	cfg := loadbalancer.Config{
		Pods: object.PodRange, Services: object.ServiceRange, Resolver: Resolver, Tunnel: object.TunnelPort, TunnelLink: overlay.VXLANLink, Tunneled: t.tunnels,
		Sealed: t.sealed(), Nodes: t.model.addresses(), Here: t.pods(), Policy: t.policy(), Peers: t.peers, Floating: t.model.floating(), Frontends: map[loadbalancer.Frontend]loadbalancer.Service{},
		Aliases: t.aliases(),
	}
	names := map[string]dns.Entry{}
	for _, key := range t.model.all() {
		s := t.model.services[key]
		now := t.frontends(s)
		maps.Copy(cfg.Frontends, now)
		t.leadAll(s, now) // for the last agent they may have been others
		s.fronts = now
		names[key.String()] = t.entry(s)
	}
	for f, one := range t.hostPorts() {
		cfg.Frontends[f] = one
		t.lead(f, addrsIn(one))
	}
	t.addProbeService(cfg.Frontends)
	t.cfg.Names.Set(names)
	t.cfg.Names.SetClients(t.dnsClients())
	t.loopback.take(&loadbalancer.Change{Put: cfg.Frontends}, t.cfg.Address)
	if err := t.cfg.Table.Set(ctx, cfg); err != nil {
		if ctx.Err() == nil {
			t.log.Error("cannot write the table of Services", "err", err)
		}
		return
	}
	t.begun = true
	t.updateTopology()
	close(t.ready)
	t.acks.reached(t.index)
}

// change writes what has become different of some Services, and whatever else the
// change says.
func (t *DataPlane) change(ctx context.Context, change *loadbalancer.Change, services []state.Key) {
	put, gone := map[string]dns.Entry{}, []string(nil)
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
			for f := range t.model.forgotten[key] {
				change.Delete = append(change.Delete, f)
			}
			delete(t.model.forgotten, key)
			gone = append(gone, key.String())
			continue
		}
		now := t.frontends(s)
		for f := range s.fronts {
			if _, still := now[f]; !still {
				change.Delete = append(change.Delete, f)
			}
		}
		for f, one := range now {
			change.Put[f] = one
		}
		t.leadAll(s, now)
		s.fronts = now
		put[key.String()] = t.entry(s)
	}
	for f := range change.Put { // one Service has left what another has now
		change.Delete = remove(change.Delete, f)
	}
	for _, f := range change.Delete {
		t.lead(f, nil)
	}
	if len(put)+len(gone) > 0 {
		t.cfg.Names.Apply(put, gone)
	}
	if len(change.Put)+len(change.Delete) == 0 && change.Nodes == nil && change.Tunneled == nil && change.Here == nil && change.Policy == nil && change.Peers == nil && change.Floating == nil {
		return
	}
	if err := t.apply(ctx, change); err != nil && ctx.Err() == nil {
		t.log.Error("cannot change the table of Services", "err", err)
	}
}

// apply writes a change to the table, and to the loopback what that cannot do.
func (t *DataPlane) apply(ctx context.Context, change *loadbalancer.Change) error {
	t.loopback.take(change, t.cfg.Address)
	return t.cfg.Table.Apply(ctx, *change)
}

func remove(list []loadbalancer.Frontend, f loadbalancer.Frontend) []loadbalancer.Frontend {
	for i, have := range list {
		if have == f {
			return append(list[:i], list[i+1:]...)
		}
	}
	return list
}

// watchGossip takes endpoints away that gossip says are of no use right now, those of suspect
// nodes and those that their own node has seen to be unready, and brings them back.
func (t *DataPlane) watchGossip(ctx context.Context) error {
	for {
		changed := t.cfg.SuspectsChanged()
		words, said := t.cfg.Words()
		now := map[string]bool{}
		for _, name := range t.cfg.Suspects() {
			now[name] = true
		}
		t.mu.Lock()
		var services []state.Key
		for name := range now {
			if !t.suspect[name] {
				services = append(services, t.model.on(name)...)
			}
		}
		for name := range t.suspect {
			if !now[name] {
				services = append(services, t.model.on(name)...)
			}
		}
		for name, word := range words {
			if t.words[name] != word {
				services = append(services, t.model.on(name)...)
			}
		}
		for name := range t.words {
			if words[name] == nil {
				services = append(services, t.model.on(name)...)
			}
		}
		t.suspect, t.words = now, words
		if t.begun && len(services) > 0 {
			t.change(ctx, &loadbalancer.Change{}, unique(services))
		}
		t.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-said:
		}
	}
}

// setOverlay sets up the routes and tunnels to the other nodes. The caller holds mu.
func (t *DataPlane) setOverlay(ctx context.Context) {
	cfg := overlay.Config{
		Mode: t.cfg.Mode, Pods: object.PodRange, Services: object.ServiceRange, Network: t.cfg.Network, Port: object.TunnelPort,
		Resolver: Resolver, Self: overlay.Peer{Name: t.cfg.Node, Addr: t.cfg.Address},
	}
	for name, n := range t.model.nodes {
		switch {
		case name == t.cfg.Node:
			cfg.Self.Blocks = n.blocks
		case n.addr.IsValid() && len(n.blocks) > 0:
			peer := overlay.Peer{Name: name, Addr: n.addr, Blocks: n.blocks, Key: n.key, Tunnel: fallsBack(t.model.nodes[t.cfg.Node].mode, n.mode)}
			if n.mode != "" {
				peer.Probe = n.probeAddrs()[netprobe.Secondary]
			}
			cfg.Peers = append(cfg.Peers, peer)
		}
	}
	if t.cfg.Key != nil {
		cfg.Encrypt, cfg.PrivateKey, cfg.WireGuardPort = true, [32]byte(t.cfg.Key.Bytes()), object.WireGuardPort
	}
	mtu := t.MTU()
	err := t.cfg.Overlay.Set(ctx, cfg)
	if ctx.Err() != nil {
		return
	}
	if t.MTU() != mtu {
		t.resized.Notify()
	}
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != t.trouble { // told once, as long as it lasts
		t.log.Warn("not all nodes are reached", "err", text)
	}
	t.trouble = text
}

// sealed is the link by which alone packets of other machines' Pods come, "" if any will
// do.
func (t *DataPlane) sealed() string {
	if t.cfg.Key == nil {
		return ""
	}
	return overlay.WireGuardLink
}

// MTU is what links of Pods are made with, in bytes.
func (t *DataPlane) MTU() int { return t.cfg.Overlay.MTU() }

// Remove takes away all that this machine has of the network. It is for a machine
// that leaves its cluster, and whose Pods are gone.
func (t *DataPlane) Remove() error {
	err := errors.Join(t.cfg.Table.Remove(), t.cfg.Overlay.Remove())
	if t.cfg.Floating != nil {
		err = errors.Join(err, t.cfg.Floating.Remove())
	}
	return err
}
