// Package dataplanetest has a kernel's part of the network in memory, for machines
// that are simulated and for tests of what is told to it.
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

// A Table is a table of Services in memory.
type Table struct {
	mu      sync.Mutex
	cfg     loadbalancer.Config
	buried  []Burial
	come    map[loadbalancer.Frontend]loadbalancer.Traffic
	open    map[netip.Addr]uint64
	led     map[loadbalancer.Frontend][]netip.Addr
	changes int // how many were applied
}

// Set takes in the whole.
func (t *Table) Set(ctx context.Context, cfg loadbalancer.Config) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg = cfg
	t.cfg.Frontends = maps.Clone(cfg.Frontends)
	return ctx.Err()
}

// Apply takes in a change.
func (t *Table) Apply(ctx context.Context, change loadbalancer.Change) error {
	t.mu.Lock()
	defer t.mu.Unlock()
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
	if change.Here != nil {
		t.cfg.Here = *change.Here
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
	if change.Aliases != nil {
		t.cfg.Aliases = *change.Aliases
	}
	return ctx.Err()
}

// Changes counts what was applied.
func (t *Table) Changes() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changes
}

// Config is what it is by now.
func (t *Table) Config() loadbalancer.Config {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := t.cfg
	out.Frontends = maps.Clone(t.cfg.Frontends)
	return out
}

// Repair finds nothing wrong.
func (*Table) Repair(ctx context.Context) (bool, error) { return false, ctx.Err() }

// Watch sees nobody else.
func (*Table) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

// Check finds nothing wrong.
func (*Table) Check(ctx context.Context) ([]string, error) { return nil, ctx.Err() }

// A Burial is an endpoint whose connections were forgotten, all or those by UDP.
type Burial struct {
	Addr netip.Addr
	Only string // the protocol; empty: all
}

// Forget notes who is gone.
func (t *Table) Forget(s loadbalancer.Stale) (uint, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, addr := range s.Gone {
		t.buried = append(t.buried, Burial{Addr: addr})
	}
	for _, addr := range s.UDP {
		t.buried = append(t.buried, Burial{addr, loadbalancer.UDP.String()})
	}
	if t.led == nil {
		t.led = map[loadbalancer.Frontend][]netip.Addr{}
	}
	maps.Copy(t.led, s.Led)
	return 0, nil
}

// Come has connections come to a frontend.
func (t *Table) Come(f loadbalancer.Frontend, begun, open uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.come == nil {
		t.come = map[loadbalancer.Frontend]loadbalancer.Traffic{}
	}
	t.come[f] = loadbalancer.Traffic{Begun: t.come[f].Begun + begun, Open: open}
}

// Traffic tells what has come to each frontend.
func (t *Table) Traffic(ctx context.Context) (map[loadbalancer.Frontend]loadbalancer.Traffic, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[loadbalancer.Frontend]loadbalancer.Traffic{}
	for f := range t.cfg.Frontends {
		out[f] = t.come[f]
	}
	return out, ctx.Err()
}

// Hold has endpoints hold open connections.
func (t *Table) Hold(open map[netip.Addr]uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open = maps.Clone(open)
}

// OpenByEndpoint tells what endpoints hold.
func (t *Table) OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.open), ctx.Err()
}

// Buried are the endpoints that were forgotten.
func (t *Table) Buried() []Burial {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]Burial(nil), t.buried...)
}

// Led tells to whom frontends led when connections of theirs were last forgotten.
func (t *Table) Led() map[loadbalancer.Frontend][]netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.led)
}

// Returns says that answers are handed back.
func (*Table) Returns() bool { return true }

// Remove forgets all.
func (t *Table) Remove() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg = loadbalancer.Config{}
	return nil
}

// Remove forgets all.
func (f *Fabric) Remove() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg = overlay.Config{}
	return nil
}

// A Overlay is the ways to other machines in memory.
type Fabric struct {
	mu  sync.Mutex
	cfg overlay.Config
}

// Set takes them in.
func (f *Fabric) Set(ctx context.Context, cfg overlay.Config) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg = cfg
	return ctx.Err()
}

// Config is what they are by now.
func (f *Fabric) Config() overlay.Config {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.cfg
}

// Watch sees no change.
func (*Fabric) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

// Check finds nothing wrong.
func (*Fabric) Check(ctx context.Context) ([]string, error) { return nil, ctx.Err() }

// Path is direct unless the peer is configured for the tunnel.
func (f *Fabric) Path(peer string) (kind, via string) {
	if slices.ContainsFunc(f.Config().Peers, func(p overlay.Peer) bool { return p.Name == peer && p.Tunnel }) {
		return "vxlan", ""
	}
	return "direct", ""
}

// Link returns a typical interface name.
func (*Fabric) Link() string { return "eth0" }

// Origins knows each peer by a link of its own.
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

// MTU is Ethernet's, less the VXLAN headers if a peer uses the tunnel.
func (f *Fabric) MTU() int {
	if slices.ContainsFunc(f.Config().Peers, func(p overlay.Peer) bool { return p.Tunnel }) {
		return 1450
	}
	return 1500
}

// A Names is names in memory, that nobody can ask for.
type Names struct {
	mu      sync.Mutex
	all     map[string]dns.Entry
	clients map[netip.Addr]dns.Client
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

// Set takes in the whole.
func (n *Names) Set(all map[string]dns.Entry) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = maps.Clone(all)
}

// Apply takes in a change.
func (n *Names) Apply(put map[string]dns.Entry, gone []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, key := range gone {
		delete(n.all, key)
	}
	maps.Copy(n.all, put)
}

// Entries are what they are by now.
func (n *Names) Entries() map[string]dns.Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.all)
}

// Run waits.
func (*Names) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}
