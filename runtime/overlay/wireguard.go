package overlay

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// WireGuardLink is the interface of the encrypted tunnel to all peers.
const WireGuardLink = "sk-wg"

// key is a WireGuard public or private key.
type key = [32]byte

// wgDevice describes the WireGuard link, which is implemented by the kernel or by this process.
type wgDevice struct {
	private key
	port    uint16
	mtu     int
	peers   map[key]wgPeer
}

// wgPeer is a WireGuard peer. Traffic from and to its allowed ranges uses its endpoint.
type wgPeer struct {
	endpoint netip.AddrPort
	allowed  []netip.Prefix // sorted
}

func (p wgPeer) equal(o wgPeer) bool {
	return p.endpoint == o.endpoint && slices.Equal(p.allowed, o.allowed)
}

// clamp returns a private key in the form that WireGuard uses (RFC 7748, section 5).
func clamp(k key) key {
	k[0] &= 248
	k[31] = k[31]&127 | 64
	return k
}

// planWireGuard plans the encrypted tunnel, which carries all traffic to peers.
func (c *Config) planWireGuard(p *plan, u underlay) {
	p.mtu = u.mtu - wireguardOverhead
	if len(c.Self.Blocks) == 0 {
		return
	}
	p.wg = &wgDevice{private: clamp(c.PrivateKey), port: c.WireGuardPort, mtu: p.mtu, peers: map[key]wgPeer{}}
	p.addresses[address{WireGuardLink, c.Self.Blocks[0].Masked().Addr()}] = true
	p.hardenLink(WireGuardLink)
	if len(c.Peers) > 0 {
		c.planInnerTunnel(p)
	}
}

func (p *plan) addWireGuardPeer(c *Config, peer Peer, blocks []netip.Prefix) error {
	switch {
	case p.wg == nil:
		return errors.New("this node has no Pod block to use as its tunnel address")
	case peer.Key == (key{}):
		return errors.New("it does not encrypt Pod traffic, so none is sent to it; start its agent with --encrypt-pods")
	}
	if _, taken := p.wg.peers[peer.Key]; taken {
		return errors.New("another peer has the same key")
	}
	list := slices.Clone(blocks)
	slices.SortFunc(list, netip.Prefix.Compare)
	p.wg.peers[peer.Key] = wgPeer{netip.AddrPortFrom(peer.Addr, c.WireGuardPort), list}
	p.paths[peer.Name] = peerPath{wireguard, peer.Addr, WireGuardLink}
	for _, b := range blocks {
		p.add(route{routeKey: routeKey{b, routeMetric}, link: WireGuardLink, src: c.Self.Blocks[0].Masked().Addr()})
	}
	if peer.Blocks[0].Masked() == blocks[0] {
		p.addInnerPeer(blocks)
	}
	return nil
}

// wgPeerSteps returns the steps for WireGuard peers: additions to apply before the routes, and
// deletions to apply after them.
func wgPeerSteps(want, current *wgDevice) (before, after []step) {
	if want == nil {
		return nil, nil
	}
	var existing map[key]wgPeer
	if current != nil {
		existing = current.peers
	}
	for _, k := range slices.SortedFunc(maps.Keys(want.peers), compareKeys) {
		if p, ok := existing[k]; !ok || !p.equal(want.peers[k]) {
			before = append(before, step{action: addPeer, key: k, peer: want.peers[k]})
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(existing), compareKeys) {
		if _, desired := want.peers[k]; !desired {
			after = append(after, step{action: dropPeer, key: k, peer: existing[k]})
		}
	}
	return before, after
}

func compareKeys(a, b key) int { return slices.Compare(a[:], b[:]) }

// createWireGuard creates the WireGuard link, replacing any existing one. It uses the kernel's
// implementation if available, and otherwise an in-process one.
func (f *Fabric) createWireGuard(w *wgDevice) error {
	if err := f.deleteWireGuard(); err != nil {
		return err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = WireGuardLink
	attrs.MTU = w.mtu
	err := f.h.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = f.startUserspaceWG(w.mtu)
	}
	if err != nil {
		return err
	}
	return f.setKeyAndPort(w)
}

// deleteWireGuard deletes the WireGuard link if it exists.
func (f *Fabric) deleteWireGuard() error {
	delete(f.indexes, WireGuardLink)
	if f.userspaceWG != nil {
		f.userspaceWG.Close() // also deletes the link
		f.userspaceWG = nil
	}
	link, err := f.h.LinkByName(WireGuardLink)
	if err == nil {
		err = f.h.LinkDel(link)
	}
	if isLinkNotFound(err) {
		return nil
	}
	return err
}

// startUserspaceWG runs WireGuard in this process.
func (f *Fabric) startUserspaceWG(mtu int) error {
	return inNamespace(f.ns, func() error {
		link, err := tun.CreateTUN(WireGuardLink, mtu)
		if err != nil {
			return fmt.Errorf("the kernel does not support WireGuard, and creating a TUN device failed: %w", err)
		}
		f.log.Info("kernel does not support WireGuard; using the slower userspace implementation", "link", WireGuardLink)
		f.userspaceWG = device.NewDevice(link, &bind{Bind: conn.NewDefaultBind(), ns: f.ns}, &device.Logger{
			Verbosef: device.DiscardLogf,
			Errorf:   func(format string, args ...any) { f.log.Debug("wireguard: " + fmt.Sprintf(format, args...)) },
		})
		return nil
	})
}

// bind opens its sockets in a given network namespace, regardless of the calling thread.
type bind struct {
	conn.Bind
	ns netns.NsHandle
}

func (b *bind) Open(port uint16) (list []conn.ReceiveFunc, actual uint16, err error) {
	err = inNamespace(b.ns, func() error {
		list, actual, err = b.Bind.Open(port)
		return err
	})
	return list, actual, err
}

// setKeyAndPort sets the tunnel's private key and listen port.
func (f *Fabric) setKeyAndPort(w *wgDevice) error {
	if f.userspaceWG != nil {
		return f.userspaceWG.IpcSet(fmt.Sprintf("private_key=%s\nlisten_port=%d\n", hex.EncodeToString(w.private[:]), w.port))
	}
	port := int(w.port)
	private := wgtypes.Key(w.private)
	return f.configure(wgtypes.Config{PrivateKey: &private, ListenPort: &port})
}

// keepaliveInterval is the time between keepalives. With keepalives enabled, a new tunnel also
// sends one immediately. Without that packet, a peer would keep using the previous tunnel's session
// keys for 15s.
const keepaliveInterval = 25 * time.Second

// bringUpWireGuard brings the tunnel up. An in-process device is started explicitly, because it
// would notice the link's state only after a delay.
func (f *Fabric) bringUpWireGuard(link netlink.Link) error {
	if err := f.h.LinkSetUp(link); err != nil || f.userspaceWG == nil {
		return err
	}
	return f.userspaceWG.Up()
}

// performPeer adds, updates or deletes one WireGuard peer.
func (f *Fabric) performPeer(s step) error {
	if f.userspaceWG != nil {
		var b strings.Builder
		fmt.Fprintf(&b, "public_key=%s\n", hex.EncodeToString(s.key[:]))
		if s.action == dropPeer {
			b.WriteString("remove=true\n")
		} else {
			fmt.Fprintf(&b, "endpoint=%s\npersistent_keepalive_interval=%d\nreplace_allowed_ips=true\n", s.peer.endpoint, keepaliveInterval/time.Second)
			for _, p := range s.peer.allowed {
				fmt.Fprintf(&b, "allowed_ip=%s\n", p)
			}
		}
		return f.userspaceWG.IpcSet(b.String())
	}
	p := wgtypes.PeerConfig{PublicKey: s.key, Remove: s.action == dropPeer}
	if s.action == addPeer {
		interval := keepaliveInterval
		p.Endpoint = net.UDPAddrFromAddrPort(s.peer.endpoint)
		p.ReplaceAllowedIPs = true
		p.PersistentKeepaliveInterval = &interval
		for _, a := range s.peer.allowed {
			p.AllowedIPs = append(p.AllowedIPs, *ipNet(a))
		}
	}
	return f.configure(wgtypes.Config{Peers: []wgtypes.PeerConfig{p}})
}

// configure changes the kernel's WireGuard device.
func (f *Fabric) configure(c wgtypes.Config) error {
	return inNamespace(f.ns, func() error {
		control, err := wgctrl.New()
		if err != nil {
			return fmt.Errorf("open WireGuard control socket: %w", err)
		}
		defer func() { _ = control.Close() }() // nothing to flush
		return control.ConfigureDevice(WireGuardLink, c)
	})
}

// readWireGuard returns the current state of the tunnel. For a link of an unexpected type it
// returns an empty wgDevice, so that the link matches no plan.
func (f *Fabric) readWireGuard(link netlink.Link) (*wgDevice, error) {
	mtu := link.Attrs().MTU
	switch {
	case f.userspaceWG != nil && link.Type() == "tuntap":
		text, err := f.userspaceWG.IpcGet()
		if err != nil {
			return nil, fmt.Errorf("read link %s: %w", WireGuardLink, err)
		}
		w, err := parseWGConfig(text)
		if err != nil {
			return nil, fmt.Errorf("read link %s: %w", WireGuardLink, err)
		}
		w.mtu = mtu
		return w, nil
	case f.userspaceWG == nil && link.Type() == "wireguard":
		return f.readKernelWireGuard(mtu)
	}
	return &wgDevice{}, nil
}

func (f *Fabric) readKernelWireGuard(mtu int) (*wgDevice, error) {
	var d *wgtypes.Device
	err := inNamespace(f.ns, func() error {
		control, err := wgctrl.New()
		if err != nil {
			return fmt.Errorf("open WireGuard control socket: %w", err)
		}
		defer func() { _ = control.Close() }() // nothing to flush
		d, err = control.Device(WireGuardLink)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read link %s: %w", WireGuardLink, err)
	}
	w := &wgDevice{private: d.PrivateKey, port: uint16(d.ListenPort), mtu: mtu, peers: map[key]wgPeer{}}
	for _, p := range d.Peers {
		var peer wgPeer
		if p.Endpoint != nil {
			addr := p.Endpoint.AddrPort()
			peer.endpoint = netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
		}
		for _, a := range p.AllowedIPs {
			peer.allowed = append(peer.allowed, prefix(&a))
		}
		slices.SortFunc(peer.allowed, netip.Prefix.Compare)
		w.peers[p.PublicKey] = peer
	}
	return w, nil
}

// parseWGConfig parses the state of an in-process device, in the format of
// https://www.wireguard.com/xplatform/.
func parseWGConfig(text string) (*wgDevice, error) {
	w := &wgDevice{peers: map[key]wgPeer{}}
	var peerKey key
	lines := bufio.NewScanner(strings.NewReader(text))
	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), "=")
		p := w.peers[peerKey]
		var err error
		switch name {
		case "private_key":
			w.private, err = parseKey(value)
		case "listen_port":
			var port uint64
			port, err = strconv.ParseUint(value, 10, 16)
			w.port = uint16(port)
		case "public_key":
			peerKey, err = parseKey(value)
			w.peers[peerKey] = wgPeer{}
		case "endpoint":
			p.endpoint, err = netip.ParseAddrPort(value)
			w.peers[peerKey] = p
		case "allowed_ip":
			var allowed netip.Prefix
			allowed, err = netip.ParsePrefix(value)
			p.allowed = append(p.allowed, allowed)
			slices.SortFunc(p.allowed, netip.Prefix.Compare)
			w.peers[peerKey] = p
		}
		if err != nil {
			return nil, err
		}
	}
	return w, lines.Err()
}

func parseKey(text string) (k key, err error) {
	n, err := hex.Decode(k[:], []byte(text))
	if err == nil && n != len(k) {
		err = fmt.Errorf("invalid key length %d", n)
	}
	return k, err
}
