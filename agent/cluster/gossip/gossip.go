// Package gossip tracks cluster membership, the health of each member and the metadata that members
// publish. It has three parts: memberlist over a custom transport, for membership and broadcasts; a
// ring of observers that detect missed heartbeats within half a second; and UDP probes that
// distinguish a dead agent from a dead host.
//
// Gossip information is advisory, because any holder of the gossip key can forge it. Only the
// leader decides that a node is down. It bases the decision on authenticated reports and probes,
// and commits it to the Raft log.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/time/rate"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// Config configures a Gossip. Fields are required unless noted otherwise.
//
// The functions are called from several goroutines, sometimes with memberlist's lock held. They
// must be fast, must not block, and must not call back into Gossip.
type Config struct {
	Name      string         // this node's name
	Advertise netip.AddrPort // address at which other nodes reach Packets and Streams
	// Incarnation must increase with every agent start, even if the clock went backward.
	Incarnation uint64

	// Packets carries memberlist's packets and this package's own datagrams. Run closes it.
	Packets net.PacketConn
	// Streams accepts connections from authenticated members only. Run closes it.
	Streams net.Listener
	// Dial connects to the Streams listener of the named node. If name is empty, it accepts any
	// member at addr.
	Dial func(ctx context.Context, name string, addr netip.AddrPort) (net.Conn, error)
	// DialPacket opens a connected UDP socket, on which the kernel must report ECONNREFUSED.
	DialPacket func(ctx context.Context, addr netip.AddrPort) (net.Conn, error)
	// ProbeTCP reports whether the host at addr accepts or refuses a TCP connection. Either
	// response shows that the host is up. ProbeTCP must return when ctx is done. It may be nil if
	// hosts always respond to a datagram for a closed port.
	ProbeTCP func(ctx context.Context, addr netip.AddrPort) bool
	// Keys are the gossip keys, of 16, 24 or 32 bytes each. The first is used to encrypt.
	Keys [][]byte

	// Meta returns this node's metadata. It is polled every few seconds.
	Meta func() Meta
	// Known reports whether a node belongs to the cluster. Other nodes are ignored.
	Known func(name string) bool
	// Domain returns a node's failure domain, or "" if it has none. Optional.
	Domain func(name string) string
	// Peers returns all nodes of the cluster with their last known addresses. Gossip uses the
	// addresses to reconnect. Optional.
	Peers func() []Peer
	// Report is called when an observed node's heartbeats stop, every second while they are
	// missing, and when they resume.
	Report func(Report)

	// Simulated is set only for simulated nodes, many of which share one CPU.
	Simulated *Simulated

	// Sign signs a claim of this node, in at most 256 bytes. Verify checks another node's claim.
	// Set both or neither. Without them, any holder of the gossip key can forge claims.
	Sign   func(message []byte) []byte
	Verify func(name string, message, signature []byte) bool

	Logger *slog.Logger
}

// Simulated supplies state that all simulated nodes would otherwise compute separately. A simulated
// node sends heartbeats and answers probes like any other node, but exchanges membership only with
// real nodes. Real nodes cannot tell it from a real one, except that it relays no broadcasts and
// reports no suspicions.
type Simulated struct {
	Ring func() *Ring                             // ring of all nodes; see Refresh
	Addr func(name string) (netip.AddrPort, bool) // address of any node
	Real func(name string) bool                   // reports whether a node is real
}

// Peer is a node and its last known address.
type Peer struct {
	Name string
	Addr netip.AddrPort
}

// Report is this node's observation of a node that it watches.
type Report struct {
	Node        string
	Incarnation uint64 // the node's last known incarnation
	Cleared     bool   // heartbeats have resumed
	// AgentGone is set if the node's host responded to a probe but its agent did not.
	AgentGone bool
	// HostSilent is set if neither the node's agent nor its host responded to a probe.
	HostSilent bool
	View       uint64        // hash of this node's ring
	Silent     time.Duration // time since the last heartbeat
}

// Gossip runs the gossip protocol on one node.
type Gossip struct {
	cfg    Config
	log    *slog.Logger
	sealer *sealer

	roundTrips  roundTrips
	prober      *prober
	keyring     *memberlist.Keyring
	pingLimit   *bucket // limits replies to pings
	verifyLimit *bucket // limits signature checks
	overloadLog rate.Sometimes

	ready           chan struct{} // closed when list is set
	done            chan struct{} // closed when Run returns
	list            *memberlist.Memberlist
	wakeRing        notify.Signal // wakes runRing
	wakeMaintenance notify.Signal // wakes runMaintenance

	broadcasts memberlist.TransmitLimitedQueue

	announcements int // exchanges that announceAddress has started; only runMaintenance uses it

	// mu guards the fields below. memberlist holds its own lock during callbacks, which take mu, so
	// memberlist must never be called with mu held.
	mu            sync.Mutex
	members       map[string]*member
	unknownPeers  map[string]netip.AddrPort // seen in gossip, but not in the cluster
	unseen        map[string]bool           // cluster nodes not seen since startup whose hosts do not respond
	ring          *Ring
	detector      *detector
	claims        *claims
	sentClaims    map[string]sentClaim
	seq           uint64           // sequence number of this node's claims
	hints         map[hintKey]hint // includes this node's
	hintsChanged  map[Topic]chan struct{}
	hintPending   map[string]bool // members that have not been sent this node's hints
	seeds         []netip.AddrPort
	meta          []byte
	exchangeWith  string      // member to exchange membership with, or ""
	announceUntil time.Time   // when to stop announcing this node's new address
	timer         *time.Timer // fires at the detector's deadline or at ringSyncAt
	ringSyncAt    time.Time   // next claim expiry or ring rebuild
	dirty         bool        // the ring may have changed
	changed       chan struct{}

	transport *transport      // set by Run
	ctx       context.Context // canceled when Run stops
	probes    sync.WaitGroup
}

// New validates cfg and returns a Gossip. Call Run to start it.
func New(cfg Config) (*Gossip, error) {
	switch {
	case cfg.Packets == nil, cfg.Streams == nil, cfg.Dial == nil, cfg.DialPacket == nil,
		cfg.Meta == nil, cfg.Known == nil, cfg.Report == nil, cfg.Logger == nil:
		return nil, errors.New("gossip: a required configuration field is missing")
	case !cfg.Advertise.IsValid() || cfg.Advertise.Port() == 0 || cfg.Advertise.Addr().IsUnspecified():
		return nil, fmt.Errorf("gossip: other nodes cannot reach the advertise address %v", cfg.Advertise)
	case (cfg.Sign == nil) != (cfg.Verify == nil):
		return nil, errors.New("gossip: Sign and Verify must be set together")
	}
	s, err := newSealer(cfg.Name, cfg.Incarnation, cfg.Keys)
	if err != nil {
		return nil, err
	}
	keyring, err := memberlist.NewKeyring(cfg.Keys, cfg.Keys[0])
	if err != nil {
		return nil, fmt.Errorf("create keyring: %w", err)
	}
	g := &Gossip{
		cfg: cfg, log: cfg.Logger.With("component", "gossip"), sealer: s, keyring: keyring,
		prober:    &prober{sealer: s, dial: cfg.DialPacket, probeTCP: cfg.ProbeTCP, known: cfg.Known},
		pingLimit: newBucket(500), verifyLimit: newBucket(200), overloadLog: rate.Sometimes{Interval: time.Minute},
		ready: make(chan struct{}), done: make(chan struct{}),
		wakeRing: notify.New(), wakeMaintenance: notify.New(),
		members: map[string]*member{}, unknownPeers: map[string]netip.AddrPort{}, unseen: map[string]bool{},
		ring: NewRing(nil, nil), detector: newDetector(cfg.Name), claims: newClaims(),
		sentClaims: map[string]sentClaim{}, hints: map[hintKey]hint{}, hintsChanged: map[Topic]chan struct{}{}, hintPending: map[string]bool{}, dirty: true, changed: make(chan struct{}),
		timer: time.NewTimer(0),
	}
	g.broadcasts = memberlist.TransmitLimitedQueue{RetransmitMult: 4, NumNodes: g.size}
	return g, nil
}

// Join exchanges the full membership with the nodes at addrs (ip:port), in order, until three have
// responded. It keeps the addresses for reconnecting if this node becomes isolated. It returns the
// number of nodes that responded, or an error if none did. Join waits for Run to start, and then
// for at most six seconds per address.
func (g *Gossip) Join(ctx context.Context, addrs []string) (int, error) {
	var targets []netip.AddrPort
	for _, a := range addrs {
		addr, err := netip.ParseAddrPort(a)
		if err != nil {
			return 0, fmt.Errorf("join %q: %w", a, err)
		}
		if !slices.Contains(targets, addr) { // a seed is usually a voter too
			targets = append(targets, addr)
		}
	}
	g.mu.Lock()
	for _, addr := range targets {
		if addr != g.cfg.Advertise && !slices.Contains(g.seeds, addr) && len(g.seeds) < maxSeeds {
			g.seeds = append(g.seeds, addr)
		}
	}
	g.mu.Unlock()
	select {
	case <-g.ready:
	case <-g.done:
		return 0, errors.New("join: gossip has stopped")
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	targets = slices.DeleteFunc(targets, func(addr netip.AddrPort) bool { return addr == g.cfg.Advertise })
	return g.exchangeMany(ctx, targets, joinTarget)
}

const (
	joinTarget          = 3 // responses that Join waits for; each has the full membership
	exchangeConcurrency = 8
)

// exchangeMany exchanges membership with the given addresses until enough have responded. It
// contacts several in parallel, because an unused address takes seconds to fail, unless this process
// is overloaded. It returns the number that responded, or an error if none did.
func (g *Gossip) exchangeMany(ctx context.Context, targets []netip.AddrPort, enough int) (int, error) {
	next := make(chan netip.AddrPort, len(targets))
	for _, addr := range targets {
		next <- addr
	}
	close(next)
	var (
		wg     sync.WaitGroup
		mu     sync.Mutex
		joined int
		errs   []error
	)
	count := func(err error) (done bool) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			errs = append(errs, err)
		} else {
			joined++
		}
		return joined >= enough || ctx.Err() != nil
	}
	workers := exchangeConcurrency
	if g.Overloaded() {
		workers = 1
	}
	for range min(workers, len(targets)) {
		wg.Go(func() {
			for addr := range next {
				if count(g.exchange(addr)) {
					return
				}
			}
		})
	}
	wg.Wait()
	if joined > 0 {
		return joined, nil
	}
	return 0, errors.Join(append(errs, ctx.Err())...)
}

// exchange runs a full push/pull with the node at addr.
func (g *Gossip) exchange(addr netip.AddrPort) error {
	if _, err := g.list.Join([]string{addr.String()}); err != nil {
		return fmt.Errorf("join %v: %w", addr, err)
	}
	return nil
}

// Observers returns the observers of a node, according to this node's ring.
func (g *Gossip) Observers(name string) []string { return g.Ring().Observers(name) }

// Ring returns this node's current ring.
func (g *Gossip) Ring() *Ring {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ring
}

// SetKeys replaces the gossip keys immediately. The first key encrypts, and all keys decrypt. To
// rotate the key without interruption, take three steps, each on all nodes: add the new key at the
// end of the list, move it to the front, and remove the other keys.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if err := g.sealer.setKeys(keys); err != nil {
		return err
	}
	return setKeyring(g.keyring, keys)
}

// setKeyring sets keyring to keys, in order. Readers use the keyring's slice without holding its
// lock, and RemoveKey shifts elements within that slice. Keys are therefore moved to the end before
// they are removed.
func setKeyring(keyring *memberlist.Keyring, keys [][]byte) error {
	for _, key := range keys {
		if err := keyring.AddKey(slices.Clone(key)); err != nil {
			return fmt.Errorf("add gossip key: %w", err)
		}
	}
	for _, key := range slices.Backward(keys) {
		if err := keyring.UseKey(key); err != nil {
			return fmt.Errorf("use gossip key: %w", err)
		}
	}
	for all := keyring.GetKeys(); len(all) > len(keys); all = keyring.GetKeys() {
		if err := keyring.RemoveKey(all[len(all)-1]); err != nil {
			return fmt.Errorf("remove gossip key: %w", err)
		}
	}
	return nil
}

// Refresh signals that the results of Known or Domain may have changed.
func (g *Gossip) Refresh() {
	g.mu.Lock()
	g.dirty = true
	g.mu.Unlock()
	g.wakeRing.Notify()
	g.wakeMaintenance.Notify()
}

// LeaderChanged reports all current suspicions again, for the new leader.
func (g *Gossip) LeaderChanged() {
	var scratch buffers
	g.step(&scratch, event{kind: evLeader})
}
