package loadbalancer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Table manages the kernel's table and remembers what this process has written to it.
type Table struct {
	mu     sync.Mutex
	conn   *nftables.Conn
	layout *layout
	cfg    Config
	ns     int    // network namespace descriptor; 0 for the calling thread's
	port   uint32 // the netlink port ID of conn
	inSync bool   // the kernel's table is believed to match the last write

	probed, hasDup bool // whether dup support was probed, and the result

	hold    holdState
	blocked blockedState

	writes    uint64 // number of full or partial writes
	lastTally tally  // counters at the last call to Traffic
	idleTally tally  // counters at the last time that no frontend had a tracked connection

	frontends   map[Frontend]*frontendState
	next        uint32
	free        []uint32
	elems       map[*nftables.Set]map[string][]byte // elements of the non-frontend sets: key to value or range end
	class       map[string]uint32
	lastClass   uint32
	peerNumbers map[netip.Addr]uint32 // by Peer.Via
}

// frontendState is a Frontend as it was written to the kernel.
type frontendState struct {
	id      uint32 // conntrack mark, including its kind
	count   uint32
	slots   []netip.AddrPort
	service Service
}

// socketBuffer is the netlink buffer size in bytes. It must hold the replies to a batch of
// thousands of elements.
const socketBuffer = 16 << 20

// Open returns a Table for the calling thread's network namespace. It writes nothing.
func Open() (*Table, error) { return open(0) }

// OpenAt is like Open for the network namespace with the given descriptor.
func OpenAt(ns int) (*Table, error) { return open(ns) }

func open(ns int) (*Table, error) {
	var port uint32
	opts := []nftables.ConnOption{nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) (err error) {
		port, err = portID(c)
		return errors.Join(err, c.SetReadBuffer(socketBuffer), c.SetWriteBuffer(socketBuffer))
	})}
	if ns > 0 {
		opts = append(opts, nftables.WithNetNSFd(ns))
	}
	conn, err := nftables.New(opts...)
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	return &Table{conn: conn, ns: ns, port: port, frontends: map[Frontend]*frontendState{}, class: map[string]uint32{}}, nil
}

// Close closes the netlink connection. The table remains in the kernel.
func (t *Table) Close() error { return t.conn.CloseLasting() }

// Remove deletes the table.
func (t *Table) Remove() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inSync = false
	t.conn.DelTable(&nftables.Table{Name: Name, Family: nftables.TableFamilyIPv4})
	if err := t.conn.Flush(); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete table %s: %w", Name, err)
	}
	return nil
}

// Set makes the table match cfg. If the kernel's table still matches this process's last write,
// only the differences are written. Otherwise the table is replaced atomically, and established
// connections are not affected.
func (t *Table) Set(ctx context.Context, cfg Config) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := validate(fullChange(cfg)); err != nil {
		return err
	}
	for name, p := range map[string]netip.Prefix{"Pods": cfg.Pods, "Services": cfg.Services} {
		if !p.Addr().Is4() {
			return fmt.Errorf("%s range %s is not IPv4", name, p)
		}
	}
	if t.inSync && t.sameChains(cfg) {
		change := fullChange(cfg)
		for f := range t.frontends {
			if _, ok := cfg.Frontends[f]; !ok {
				change.Delete = append(change.Delete, f)
			}
		}
		cfg.canReturnReplies = t.hasDup
		if err := t.write(cfg, change); err == nil {
			return nil
		}
	}
	return t.replace(cfg)
}

// sameChains reports whether cfg results in the current chains.
func (t *Table) sameChains(cfg Config) bool {
	return t.cfg.Pods == cfg.Pods && t.cfg.Services == cfg.Services && t.cfg.Tunnel == cfg.Tunnel && t.cfg.Resolver == cfg.Resolver && t.cfg.EncryptedLink == cfg.EncryptedLink &&
		t.cfg.TunnelID == cfg.TunnelID && t.cfg.TunnelLink == cfg.TunnelLink && t.cfg.Router == cfg.Router && t.cfg.ResolverPort == cfg.ResolverPort &&
		t.cfg.PublishedOnly == cfg.PublishedOnly && t.cfg.Relay == cfg.Relay
}

// Apply applies a change. Its cost does not depend on the number of other frontends. If the write
// fails because another program has changed the table, Apply replaces the table.
func (t *Table) Apply(ctx context.Context, change Change) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if t.layout == nil {
		return errors.New("cannot change the table before it has been set")
	}
	if err := validate(change); err != nil {
		return err
	}
	if t.inSync {
		if err := t.write(t.configAfter(change), change); err == nil {
			return nil
		}
	}
	return t.replace(t.fullConfigAfter(change))
}

// fullChange returns the change that builds cfg from an empty table.
func fullChange(cfg Config) Change {
	return Change{
		Put: cfg.Frontends, Nodes: &cfg.Nodes, Tunneled: &cfg.Tunneled, LocalPods: &cfg.LocalPods, Policy: &cfg.Policy,
		Peers: &cfg.Peers, Floating: &cfg.Floating, Aliases: &cfg.Aliases, RouterSource: &cfg.RouterSource, AgentFloating: &cfg.AgentFloating,
		Closures: &cfg.Closures, Subnets: &cfg.Subnets,
	}
}

// configAfter returns the configuration after a change, without Frontends.
func (t *Table) configAfter(change Change) Config {
	cfg := t.cfg
	if change.Nodes != nil {
		cfg.Nodes = *change.Nodes
	}
	if change.Tunneled != nil {
		cfg.Tunneled = *change.Tunneled
	}
	if change.LocalPods != nil {
		cfg.LocalPods = *change.LocalPods
	}
	if change.Policy != nil {
		cfg.Policy = *change.Policy
	}
	if change.Peers != nil {
		cfg.Peers = *change.Peers
	}
	if change.Floating != nil {
		cfg.Floating = *change.Floating
	}
	if change.AgentFloating != nil {
		cfg.AgentFloating = *change.AgentFloating
	}
	if change.RouterSource != nil {
		cfg.RouterSource = *change.RouterSource
	}
	if change.Closures != nil {
		cfg.Closures = *change.Closures
	}
	if change.Aliases != nil {
		cfg.Aliases = *change.Aliases
		cfg.Subnets = *cmp.Or(change.Subnets, &Subnets{})
	}
	return cfg
}

// fullConfigAfter returns the configuration after a change, including Frontends.
func (t *Table) fullConfigAfter(change Change) Config {
	cfg := t.configAfter(change)
	cfg.Frontends = map[Frontend]Service{}
	for f, fe := range t.frontends {
		cfg.Frontends[f] = fe.service
	}
	for _, f := range change.Delete {
		delete(cfg.Frontends, f)
	}
	maps.Copy(cfg.Frontends, change.Put)
	return cfg
}

// replace rewrites the whole table.
func (t *Table) replace(cfg Config) error {
	t.inSync = false
	if !t.probed {
		supported, err := t.supportsDup()
		if err != nil {
			return err
		}
		t.probed = true
		t.hasDup = supported
	}
	cfg.canReturnReplies = t.hasDup
	t.layout = newLayout()
	t.blocked = blockedState{lost: true}
	t.frontends = map[Frontend]*frontendState{}
	t.next = 0
	t.free = nil
	t.elems = map[*nftables.Set]map[string][]byte{}
	t.class = map[string]uint32{}
	t.conn.AddTable(t.layout.table) // so that the deletion cannot fail
	t.conn.DelTable(t.layout.table)
	if err := t.layout.build(t.conn, cfg); err != nil {
		return fmt.Errorf("write table %s: %w", Name, err)
	}
	t.cfg = cfg
	return t.write(cfg, fullChange(cfg))
}

// write adds the differences to the batch and sends it. If it fails, the kernel's state is unknown.
func (t *Table) write(cfg Config, change Change) error {
	t.writes++
	t.inSync = false
	b := &batch{conn: t.conn, add: map[*nftables.Set][]nftables.SetElement{}, del: map[*nftables.Set][]nftables.SetElement{}}
	for _, f := range change.Delete {
		t.remove(b, f)
	}
	for _, f := range slices.SortedFunc(maps.Keys(change.Put), Frontend.compare) { // sorted, so that the result is deterministic
		if err := t.put(b, f, change.Put[f]); err != nil {
			return err
		}
	}
	if err := t.syncNodeSets(b, cfg, change); err != nil {
		return err
	}
	if err := b.flush(); err != nil {
		return fmt.Errorf("update table %s: %w", Name, err)
	}
	t.cfg = cfg
	t.inSync = true
	t.releaseHeld()
	t.cfg.Frontends = nil // kept in t.frontends
	if change.LocalPods != nil {
		t.cfg.LocalPods = slices.Clone(cfg.LocalPods) // the next change is compared with this, and the caller may modify its slice
	}
	return nil
}

func (t *Table) put(b *batch, f Frontend, s Service) error {
	fe := t.frontends[f]
	kind := uint32(markMasquerade)
	switch {
	case s.External:
		kind = markExternal
	case f.Addr.IsValid() || s.PreserveSource:
		kind = markPreserve
	}
	if fe != nil && fe.id&markKind != kind {
		t.remove(b, f)
		fe = nil
	}
	if fe == nil {
		fe = &frontendState{id: t.allocateMark(kind), count: countRefuse - 1}
		t.frontends[f] = fe
		set, key := t.frontendKey(f)
		b.put(set, key, number(fe.id))
	} else if sameService(fe.service, s) {
		return nil
	}
	t.setSources(b, fe, s.Sources)
	t.setRelayed(b, fe, s.Relayed)
	slots := assignSlots(s, fe.slots)
	for i, old := range fe.slots {
		if i >= len(slots) || slots[i] != old {
			b.delete(t.slot(f, fe.id, i, old))
		}
	}
	for i, e := range slots {
		if i >= len(fe.slots) || fe.slots[i] != e {
			b.put(t.slot(f, fe.id, i, e))
		}
	}
	count := uint32(len(slots))
	switch {
	case s.Hold:
		var err error
		if count, err = t.holdCount(); err != nil {
			return err
		}
	case count == 0 && s.Silent:
		count = countSilent
	case count == 0:
		count = countRefuse
	case s.Affinity:
		count = countSticky
	default:
		if err := t.layout.chainFor(t.conn, count); err != nil {
			return err
		}
	}
	if count != fe.count {
		if fe.count != countRefuse-1 {
			b.delete(t.layout.counts, number(fe.id), number(fe.count))
		}
		b.put(t.layout.counts, number(fe.id), number(count))
	}
	fe.slots = slots
	fe.count = count
	fe.service = s
	// The caller may modify its slices.
	fe.service.Endpoints = slices.Clone(s.Endpoints)
	fe.service.Sources = slices.Clone(s.Sources)
	return nil
}

func sameService(a, b Service) bool {
	return a.Affinity == b.Affinity && a.PreserveSource == b.PreserveSource && a.External == b.External && a.Silent == b.Silent && a.Hold == b.Hold && a.Relayed == b.Relayed &&
		slices.Equal(a.Endpoints, b.Endpoints) && slices.Equal(a.Sources, b.Sources)
}

// setSources updates the clients that may connect to a frontend.
func (t *Table) setSources(b *batch, f *frontendState, sources []netip.Prefix) {
	if slices.Equal(f.service.Sources, sources) {
		return
	}
	for key, end := range clientKeys(f.id, f.service.Sources) {
		b.del[t.layout.clients] = append(b.del[t.layout.clients], element(t.layout.clients, key, end))
	}
	for key, end := range clientKeys(f.id, sources) {
		b.add[t.layout.clients] = append(b.add[t.layout.clients], element(t.layout.clients, key, end))
	}
	switch wasRestricted, isRestricted := len(f.service.Sources) > 0, len(sources) > 0; {
	case isRestricted && !wasRestricted:
		b.put(t.layout.restricted, number(f.id), nil)
	case wasRestricted && !isRestricted:
		b.delete(t.layout.restricted, number(f.id), nil)
	}
}

// clientKeys returns the interval elements for the allowed clients of a frontend, as a map from
// start to end.
func clientKeys(id uint32, sources []netip.Prefix) map[string][]byte {
	out := map[string][]byte{}
	bigEndianID := binary.BigEndian.AppendUint32(nil, id)
	for _, p := range dropNested(sources) {
		first, last := bounds(p)
		out[string(join(bigEndianID, first))] = join(bigEndianID, last)
	}
	return out
}

func (t *Table) remove(b *batch, f Frontend) {
	fe := t.frontends[f]
	if fe == nil {
		return
	}
	t.setSources(b, fe, nil)
	t.setRelayed(b, fe, false)
	set, key := t.frontendKey(f)
	b.delete(set, key, number(fe.id))
	b.delete(t.layout.counts, number(fe.id), number(fe.count))
	for i, e := range fe.slots {
		b.delete(t.slot(f, fe.id, i, e))
	}
	t.free = append(t.free, fe.id&^uint32(markKind))
	delete(t.frontends, f)
}

// allocateMark returns an unused frontend mark of the given kind.
func (t *Table) allocateMark(kind uint32) uint32 {
	n := t.next
	if last := len(t.free) - 1; last >= 0 {
		n = t.free[last]
		t.free = t.free[:last]
	} else {
		t.next++
	}
	return kind | n
}

func (t *Table) frontendKey(f Frontend) (*nftables.Set, []byte) {
	if f.Protocol == Any {
		return t.layout.allPorts, addrKey(f.Addr)
	}
	if f.Addr.IsValid() {
		return t.layout.svc, join(addrKey(f.Addr), protoKey(f.Protocol), portKey(f.Port))
	}
	return t.layout.nodeport, join(protoKey(f.Protocol), portKey(f.Port))
}

func slotKey(id uint32, slot int) []byte { return join(number(id), number(uint32(slot))) }

func endpoint(e netip.AddrPort) []byte { return join(addrKey(e.Addr()), portKey(e.Port())) }

// batch collects set elements, so that many of them are sent in one netlink message.
type batch struct {
	conn     *nftables.Conn
	add, del map[*nftables.Set][]nftables.SetElement
}

func (b *batch) put(s *nftables.Set, key, val []byte) {
	b.add[s] = append(b.add[s], nftables.SetElement{Key: key, Val: val})
}

func (b *batch) delete(s *nftables.Set, key, val []byte) {
	b.del[s] = append(b.del[s], nftables.SetElement{Key: key, Val: val})
}

// perMessage limits the elements per message, because the length field has 16 bits.
const perMessage = 256

// flush sends the batch. Deletions are sent before additions, because a key may be both deleted and
// added.
func (b *batch) flush() error {
	for s, list := range b.del {
		for part := range slices.Chunk(list, perMessage) {
			if err := b.conn.SetDeleteElements(s, part); err != nil {
				return err
			}
		}
	}
	for s, list := range b.add {
		for part := range slices.Chunk(list, perMessage) {
			if err := b.conn.SetAddElements(s, part); err != nil {
				return err
			}
		}
	}
	return b.conn.Flush()
}
