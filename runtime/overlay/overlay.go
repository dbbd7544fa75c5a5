// Package overlay routes Pod traffic between the nodes of a cluster. It uses plain routes to nodes
// on the same link, and VXLAN with static entries to the others. It owns the links named in this
// package, the routes with its Protocol, its routing rules, its addresses on lo, and a few sysctls, and leaves
// everything else in the namespace unchanged. Package network connects Pods to their node. The
// package has no notion of API objects: a peer is a name, addresses and a key.
package overlay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/device"
)

const (
	// Protocol identifies the overlay's routes in the kernel, so that other routes are left alone.
	// The routes to local Pods use a different protocol.
	Protocol netlink.RouteProtocol = 74
	// VXLANLink is the tunnel interface for peers that are not on-link.
	VXLANLink = "sk-vxlan"
	// linkPrefix is the name prefix of all of skein's links, including those of Pods.
	linkPrefix = "sk-"
	// The loopback interface holds the resolver's address, with a label that marks it as skein's.
	loopback      = "lo"
	loopbackLabel = "lo:skein"

	// Encapsulation overhead in bytes. For VXLAN it is the outer IPv4, UDP and VXLAN headers plus
	// the inner Ethernet header. For WireGuard it assumes an outer IPv6 header, as is customary.
	vxlanOverhead     = 50
	wireguardOverhead = 80
)

// Mode selects how packets reach peers.
type Mode string

const (
	// Auto uses a direct route to each peer that is on-link, and VXLAN to the others.
	Auto Mode = "auto"
	// Tunnel uses VXLAN for every peer.
	Tunnel Mode = "tunnel"
	// Direct uses plain routes for every peer. A peer that is not on-link is reached through a
	// gateway. That gateway must have routes to the peer's Blocks.
	Direct Mode = "direct"
)

// Peer is a node of the cluster.
type Peer struct {
	Name string
	// Addr is the node's address on the underlying network. The address of Config.Self may be
	// behind 1:1 NAT.
	Addr netip.Addr
	// Blocks are the node's Pod ranges; no other node shares them. The first address of the first
	// block is the node's address inside tunnels, and is never assigned to a Pod. Every node's
	// Config must therefore list the same block first for this node.
	Blocks []netip.Prefix
	// Key is the node's WireGuard public key, or zero if it has none.
	Key [32]byte
	// Tunnel selects VXLAN for this peer in mode Auto even if it is on-link.
	Tunnel bool
	// Probe is an optional address on the peer. It is routed through VXLAN even if the peer's
	// Blocks are routed directly, so that the tunnel can be tested before it is used.
	Probe netip.Addr
}

// Config is the desired state that Set applies.
type Config struct {
	Mode Mode // defaults to Auto
	Self Peer
	// Pods is the range that contains all blocks. Addresses in this range that belong to no peer
	// are unreachable, so Pod traffic never leaves by the default route.
	Pods netip.Prefix
	// Services is the range of Service addresses. If it is valid, a route is added for it unless an
	// existing route covers it. The kernel needs a route for a local process's packet before it
	// translates the packet's destination.
	Services netip.Prefix
	// Network is the VXLAN network identifier, which separates clusters on the same link. Only the
	// low 24 bits are used.
	Network uint32
	Port    uint16 // VXLAN UDP port; defaults to 4789
	Peers   []Peer
	// Encrypt sends all traffic to peers through WireGuard. Peers without a Key get no traffic.
	Encrypt       bool
	PrivateKey    [32]byte
	WireGuardPort uint16 // UDP port, the same on all nodes; defaults to 51820
	// Resolver, if valid, is added to lo with host scope.
	Resolver netip.Addr
	// Router, if valid, is also added to lo with host scope.
	Router netip.Addr
	// Local lists further addresses for lo.
	Local []netip.Addr
}

// Fabric manages the cluster network in one network namespace. It is safe for concurrent use.
type Fabric struct {
	ns  netns.NsHandle
	h   *netlink.Handle
	log *slog.Logger
	mtu atomic.Int64 // copy of last.mtu that is readable while Set holds mu

	mu          sync.Mutex
	config      *Config        // from the last Set; nil before the first
	last        plan           // plan of the last Set
	userspaceWG *device.Device // in-process WireGuard device; nil if unused
	// indexes caches link indexes by name for the duration of one Set.
	indexes  map[string]int
	peerMACs map[netip.Addr]mac // MACs of on-link peers as of the last call to Origins
}

// Open returns a Fabric for the calling thread's network namespace.
func Open(log *slog.Logger) (*Fabric, error) {
	ns, err := netns.Get()
	if err != nil {
		return nil, fmt.Errorf("get current network namespace: %w", err)
	}
	defer func() { _ = ns.Close() }() // closes the descriptor, not the namespace
	return OpenAt(ns, log)
}

// OpenAt is like Open for another network namespace. The caller keeps ownership of ns.
func OpenAt(ns netns.NsHandle, log *slog.Logger) (*Fabric, error) {
	own, err := unix.FcntlInt(uintptr(ns), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("duplicate network namespace handle: %w", err)
	}
	f := &Fabric{ns: netns.NsHandle(own), log: log}
	if f.h, err = netlink.NewHandleAt(f.ns, unix.NETLINK_ROUTE); err != nil {
		return nil, errors.Join(fmt.Errorf("open netlink: %w", err), f.ns.Close())
	}
	return f, nil
}

// Close releases the kernel handles and leaves the configuration in place. If WireGuard runs in
// this process, Close stops it. The peers then become unreachable; traffic to them is never sent
// unencrypted.
func (f *Fabric) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.userspaceWG != nil {
		f.userspaceWG.Close()
		f.userspaceWG = nil
	}
	f.h.Close()
	return f.ns.Close()
}

// Set makes the kernel's state match c. It is idempotent, and changes only state that the overlay
// owns and that differs. A failure for one peer does not affect the others; the returned error
// joins all failures.
func (f *Fabric) Set(ctx context.Context, c Config) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	want, current, err := f.compare(&c)
	if err != nil {
		return err
	}
	f.config = &c
	f.last = want
	f.indexes = map[string]int{}
	f.mtu.Store(int64(want.mtu))
	errs := want.errs
	for _, s := range difference(want, current) {
		if err := ctx.Err(); err != nil {
			return errors.Join(append(errs, err)...)
		}
		if err := f.perform(s); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s, err))
		}
	}
	return errors.Join(append(errs, f.setMarked(want.marked))...)
}

// compare computes the desired state for c on this host, and reads the current state.
func (f *Fabric) compare(c *Config) (plan, kernelState, error) {
	c, err := c.complete()
	if err != nil {
		return plan{}, kernelState{}, err
	}
	var want plan
	var current kernelState
	var under underlay
	// Retry if a concurrent change interrupts a dump.
	for range 5 {
		if under, err = f.readUnderlay(c); err == nil {
			want = makePlan(c, under)
			current, err = f.read(want)
		}
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return want, current, err
}

// MTU returns the MTU for Pod links in bytes, as of the last Set. This is the MTU of the underlying
// network minus the tunnel overhead. It returns 0 before the first Set.
func (f *Fabric) MTU() int { return int(f.mtu.Load()) }

// Link returns the name of the interface that carries traffic to other nodes, as of the last Set.
func (f *Fabric) Link() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last.link
}

// Path returns how packets reach a peer as of the last Set: the kind of path ("direct", "vxlan" or
// "wireguard") and the next hop. Both are empty if the peer has no path.
func (f *Fabric) Path(peer string) (kind, via string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w := f.last.paths[peer]
	return string(w.kind), w.String()
}

// Check describes how the kernel's state differs from the last Set, and which peers could not be
// configured. It returns nil if there are no problems.
func (f *Fabric) Check(ctx context.Context) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if f.config == nil {
		return []string{"the network has not been set up"}, nil
	}
	want, current, err := f.compare(f.config)
	if err != nil {
		return nil, err
	}
	var problems []string
	for _, err := range want.errs {
		problems = append(problems, err.Error())
	}
	for _, s := range difference(want, current) {
		problems = append(problems, s.String())
	}
	return problems, nil
}
