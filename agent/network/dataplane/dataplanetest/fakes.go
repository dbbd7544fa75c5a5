// Package dataplanetest provides in-memory fakes of the kernel's networking state, for simulated
// nodes and for tests of the data plane.
package dataplanetest

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/overlay"
)

// A Table is an in-memory Service table.
type Table struct {
	denied  []loadbalancer.Denied
	mu      sync.Mutex
	cfg     loadbalancer.Config
	flushes []Flush
	traffic map[loadbalancer.Frontend]loadbalancer.Traffic
	open    map[netip.Addr]uint64
	targets map[loadbalancer.Frontend][]netip.Addr
	held    func(loadbalancer.Frontend, uint16)
	changes int   // number of Apply calls
	err     error // see Fail

	connections map[netip.Addr][]loadbalancer.Connection // by peer
	flows       []loadbalancer.Flow
	blocked     []loadbalancer.Blocked
	lostBlocked bool
}

// Set replaces the entire contents.
func (t *Table) Set(ctx context.Context, cfg loadbalancer.Config) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err != nil {
		return t.err
	}
	t.cfg = cfg
	t.cfg.Frontends = maps.Clone(cfg.Frontends)
	return ctx.Err()
}

// Apply applies an incremental change.
func (t *Table) Apply(ctx context.Context, change loadbalancer.Change) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err != nil {
		return t.err
	}
	t.changes++
	if t.cfg.Frontends == nil {
		t.cfg.Frontends = map[loadbalancer.Frontend]loadbalancer.Service{}
	}
	for _, f := range change.Delete {
		delete(t.cfg.Frontends, f)
	}
	maps.Copy(t.cfg.Frontends, change.Put)
	if change.Nodes != nil {
		t.cfg.Nodes = *change.Nodes
	}
	if change.Tunneled != nil {
		t.cfg.Tunneled = *change.Tunneled
	}
	if change.LocalPods != nil {
		t.cfg.LocalPods = *change.LocalPods
	}
	if change.Policy != nil {
		t.cfg.Policy = *change.Policy
	}
	if change.Peers != nil {
		t.cfg.Peers = *change.Peers
	}
	if change.Floating != nil {
		t.cfg.Floating = *change.Floating
	}
	if change.AgentFloating != nil {
		t.cfg.AgentFloating = *change.AgentFloating
	}
	if change.RouterSource != nil {
		t.cfg.RouterSource = *change.RouterSource
	}
	if change.Closures != nil {
		t.cfg.Closures = *change.Closures
	}
	if change.Aliases != nil {
		t.cfg.Aliases = *change.Aliases
		t.cfg.Subnets = *change.Subnets
	}
	return ctx.Err()
}

// Fail makes Set and Apply return err, until it is called with nil.
func (t *Table) Fail(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
}

// Changes returns the number of Apply calls.
func (t *Table) Changes() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changes
}

// Config returns the current configuration.
func (t *Table) Config() loadbalancer.Config {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := t.cfg
	out.Frontends = maps.Clone(t.cfg.Frontends)
	return out
}

// Repair never repairs anything.
func (*Table) Repair(ctx context.Context) (bool, error) { return false, ctx.Err() }

// Watch blocks until ctx is canceled and reports no external changes.
func (*Table) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

// Hold calls held for each connection that Connect simulates. It blocks until ctx is canceled.
func (t *Table) Hold(ctx context.Context, held func(loadbalancer.Frontend, uint16)) error {
	t.mu.Lock()
	t.held = held
	t.mu.Unlock()
	<-ctx.Done()
	return nil
}

// Connect simulates a new connection to a frontend, and reports whether it is held.
func (t *Table) Connect(f loadbalancer.Frontend) bool {
	t.mu.Lock()
	held := t.held
	hold := t.cfg.Frontends[f].Hold
	t.mu.Unlock()
	if hold && held != nil {
		held(f, f.Port)
	}
	return hold
}

// Check reports no problems.
func (*Table) Check(ctx context.Context) ([]string, error) { return nil, ctx.Err() }

// A Flush records that an endpoint's conntrack entries were deleted, either for all protocols or
// only for UDP.
type Flush struct {
	Addr netip.Addr
	Only string // protocol, or empty for all
}

// Forget records the stale endpoints.
func (t *Table) Forget(s loadbalancer.Stale) (uint, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, addr := range s.Deleted {
		t.flushes = append(t.flushes, Flush{Addr: addr})
		delete(t.connections, addr)
	}
	for _, addr := range s.UDP {
		t.flushes = append(t.flushes, Flush{addr, loadbalancer.UDP.String()})
	}
	if t.targets == nil {
		t.targets = map[loadbalancer.Frontend][]netip.Addr{}
	}
	maps.Copy(t.targets, s.Current)
	return 0, nil
}

// SetConnections sets the tracked connections, by peer.
func (t *Table) SetConnections(connections map[netip.Addr][]loadbalancer.Connection) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connections = maps.Clone(connections)
}

// Connections returns the peers' connections that were passed to SetConnections and not forgotten.
func (t *Table) Connections(peers []netip.Addr) (out []loadbalancer.Connection, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for peer, list := range t.connections {
		if slices.Contains(peers, peer) {
			out = append(out, list...)
		}
	}
	return out, nil
}

// AddTraffic adds to a frontend's count of started connections and sets its open connections.
func (t *Table) AddTraffic(f loadbalancer.Frontend, started, open uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.traffic == nil {
		t.traffic = map[loadbalancer.Frontend]loadbalancer.Traffic{}
	}
	t.traffic[f] = loadbalancer.Traffic{Total: t.traffic[f].Total + started, Open: open}
}

// Traffic returns the connection counts of each frontend.
func (t *Table) Traffic(ctx context.Context) (map[loadbalancer.Frontend]loadbalancer.Traffic, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[loadbalancer.Frontend]loadbalancer.Traffic{}
	for f := range t.cfg.Frontends {
		out[f] = t.traffic[f]
	}
	return out, ctx.Err()
}

// SetOpen sets the number of open connections per endpoint.
func (t *Table) SetOpen(open map[netip.Addr]uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open = maps.Clone(open)
}

// OpenByEndpoint returns the counts passed to SetOpen.
func (t *Table) OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.open), ctx.Err()
}

// Flushes returns the endpoints passed to Forget.
func (t *Table) Flushes() []Flush {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]Flush(nil), t.flushes...)
}

// Targets returns each frontend's endpoints as of its last flush.
func (t *Table) Targets() map[loadbalancer.Frontend][]netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.targets)
}

// ReturnsReplies reports that return-path routing is supported.
func (*Table) ReturnsReplies() bool { return true }

// Remove clears the configuration.
func (t *Table) Remove() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg = loadbalancer.Config{}
	return nil
}

// Remove clears the configuration.
func (f *Fabric) Remove() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg = overlay.Config{}
	return nil
}

// A Fabric is an in-memory set of routes to other nodes.
type Fabric struct {
	mu  sync.Mutex
	cfg overlay.Config
}

// Set records the configuration.
func (f *Fabric) Set(ctx context.Context, cfg overlay.Config) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg = cfg
	return ctx.Err()
}

// Config returns the current configuration.
func (f *Fabric) Config() overlay.Config {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.cfg
}

// Watch blocks until ctx is canceled and reports no changes.
func (*Fabric) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

// Check reports no problems.
func (*Fabric) Check(ctx context.Context) ([]string, error) { return nil, ctx.Err() }

// Path returns "direct", or "vxlan" if the peer is configured to use the tunnel.
func (f *Fabric) Path(peer string) (kind, via string) {
	if slices.ContainsFunc(f.Config().Peers, func(p overlay.Peer) bool { return p.Name == peer && p.Tunnel }) {
		return "vxlan", ""
	}
	return "direct", ""
}

// Link returns a typical interface name.
func (*Fabric) Link() string { return "eth0" }

// Origins returns a distinct link-layer address for each peer.
func (f *Fabric) Origins() []overlay.Origin {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []overlay.Origin
	for _, p := range f.cfg.Peers {
		b := p.Addr.As4()
		out = append(out, overlay.Origin{Peer: p.Name, Via: p.Blocks[0].Addr(), MACs: [][6]byte{{2, 0, b[0], b[1], b[2], b[3]}}})
	}
	slices.SortFunc(out, func(a, b overlay.Origin) int { return cmp.Compare(a.Peer, b.Peer) })
	return out
}

// MTU returns the Ethernet MTU, less the VXLAN headers if any peer uses the tunnel.
func (f *Fabric) MTU() int {
	if slices.ContainsFunc(f.Config().Peers, func(p overlay.Peer) bool { return p.Tunnel }) {
		return 1450
	}
	return 1500
}

// Names is an in-memory DNS table that serves no queries.
type Names struct {
	mu      sync.Mutex
	all     map[string]dns.Entry
	clients map[netip.Addr]dns.Client
	closed  map[netip.Addr]dns.ClosedClient
	refused []dns.Refused
}

// SetClients records the clients.
func (n *Names) SetClients(all map[netip.Addr]dns.Client) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clients = all
}

// Clients returns the recorded clients.
func (n *Names) Clients() map[netip.Addr]dns.Client {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.clients
}

// Set replaces the entire contents.
func (n *Names) Set(all map[string]dns.Entry) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = maps.Clone(all)
}

// Apply applies an incremental change.
func (n *Names) Apply(put map[string]dns.Entry, removed []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, key := range removed {
		delete(n.all, key)
	}
	maps.Copy(n.all, put)
}

// Entries returns the current entries.
func (n *Names) Entries() map[string]dns.Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.all)
}

// Run blocks until ctx is canceled.
func (*Names) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}
