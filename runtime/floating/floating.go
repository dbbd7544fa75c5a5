// Package floating manages floating IP addresses on this host. It assigns an address for as long as
// the caller keeps renewing it, and announces the address to neighbors with ARP. When the renewals
// stop, the kernel itself stops answering ARP for the address and soon deletes it. As a result, an
// agent that exits or hangs cannot keep an address. The caller decides which node holds which
// address.
package floating

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Lifetime is how long the host answers ARP for an address after the last call to Hold.
const Lifetime = 550 * time.Millisecond

// kernelLifetime is how long an address stays assigned. It is the smallest lifetime that the kernel
// supports. Deletion can take up to 300ms longer, because the kernel deletes addresses in batches.
const kernelLifetime = time.Second

// Host manages the floating addresses of this host. It is safe for concurrent use.
type Host struct {
	h    *netlink.Handle
	arp  *arpFilter
	mu   sync.Mutex // guards arp
	raw  int        // packet socket for sending frames
	self netip.Addr // node address; its link is used for addresses outside all local subnets
}

// Open returns a Host for the calling thread's network namespace.
func Open(self netip.Addr) (*Host, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	raw, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0) // protocol 0: receives nothing
	if err != nil {
		h.Close()
		return nil, fmt.Errorf("open packet socket: %w", err)
	}
	arp, err := newARPFilter()
	if err != nil {
		h.Close()
		return nil, errors.Join(err, unix.Close(raw))
	}
	return &Host{h: h, arp: arp, raw: raw, self: self}, nil
}

// Close closes the kernel sockets. Addresses remain until they expire.
func (m *Host) Close() error {
	m.h.Close()
	return errors.Join(m.arp.conn.CloseLasting(), unix.Close(m.raw))
}

// Remove deletes the ARP filter.
func (m *Host) Remove() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.arp.remove()
}

// Hold assigns an address, or renews it, for another Lifetime.
func (m *Host) Hold(addr netip.Addr) error {
	link, err := m.linkFor(addr)
	if err != nil {
		return err
	}
	m.mu.Lock()
	err = m.arp.hold(addr, link) // must come first, or ARP could be answered for too long
	m.mu.Unlock()
	if err != nil {
		return err
	}
	a := toSlash32(addr)
	a.ValidLft = int(kernelLifetime.Seconds())
	a.PreferedLft = int(kernelLifetime.Seconds())
	if err := m.h.AddrReplace(link, a); err != nil {
		return fmt.Errorf("add address %s to %s: %w", addr, link.Attrs().Name, err)
	}
	return nil
}

// Drop deletes an address from every link, even if another program added it. Only /32 addresses are
// deleted, because an address with a shorter prefix is part of the host's own configuration.
func (m *Host) Drop(addr netip.Addr) error {
	all, err := m.h.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	for i := range all {
		if ip, ok := asSlash32(&all[i]); !ok || ip != addr {
			continue
		}
		link, err := m.h.LinkByIndex(all[i].LinkIndex)
		if err == nil {
			err = m.h.AddrDel(link, &all[i])
		}
		if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			return fmt.Errorf("delete address %s: %w", addr, err)
		}
	}
	return nil
}

// asSlash32 returns the IP of a, and whether its prefix length is 32.
func asSlash32(a *netlink.Addr) (netip.Addr, bool) {
	addr, ok := netip.AddrFromSlice(a.IP)
	ones, _ := a.Mask.Size()
	return addr.Unmap(), ok && ones == 32
}

// Addresses returns all /32 addresses of the host, including those that other programs added.
func (m *Host) Addresses() ([]netip.Addr, error) {
	all, err := m.h.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	out := make([]netip.Addr, 0, len(all))
	for i := range all {
		if a, ok := asSlash32(&all[i]); ok {
			out = append(out, a)
		}
	}
	return out, nil
}

// Announce sends gratuitous ARP for an address. It sends both a request and a reply, because some
// neighbors honor only one of them (RFC 5227, section 3).
func (m *Host) Announce(addr netip.Addr) error {
	link, err := m.linkFor(addr)
	if err != nil {
		return err
	}
	mac := link.Attrs().HardwareAddr
	if len(mac) != 6 {
		return nil // not an Ethernet link
	}
	to := &unix.SockaddrLinklayer{Ifindex: link.Attrs().Index, Halen: 6, Addr: [8]byte{255, 255, 255, 255, 255, 255}}
	for _, op := range []byte{arpRequest, arpReply} {
		if err := unix.Sendto(m.raw, announcement(op, mac, addr), 0, to); err != nil {
			return fmt.Errorf("announce address %s on %s: %w", addr, link.Attrs().Name, err)
		}
	}
	return nil
}

const (
	arpRequest = 1
	arpReply   = 2
)

// announcement returns an Ethernet frame with an ARP packet (RFC 826) that maps addr to mac.
func announcement(op byte, mac net.HardwareAddr, addr netip.Addr) []byte {
	broadcast := []byte{255, 255, 255, 255, 255, 255}
	target := make([]byte, 6)
	if op == arpReply {
		target = broadcast
	}
	ip := addr.As4()
	var out []byte
	for _, part := range [][]byte{
		broadcast, mac, {0x08, 0x06}, // destination, source, EtherType
		{0, 1, 0x08, 0, 6, 4, 0, op}, // Ethernet, IPv4, address lengths, operation
		mac, ip[:], target, ip[:],
	} {
		out = append(out, part...)
	}
	return out
}

func toSlash32(addr netip.Addr) *netlink.Addr {
	return &netlink.Addr{IPNet: &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(32, 32)}}
}

// linkFor returns the link whose subnet contains addr or, if there is none, the link with the
// node's address.
func (m *Host) linkFor(addr netip.Addr) (netlink.Link, error) {
	all, err := m.h.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	index := 0
	for i := range all {
		ones, _ := all[i].Mask.Size()
		if ones < 32 && all[i].Contains(addr.AsSlice()) {
			index = all[i].LinkIndex
			break
		}
		if index == 0 && all[i].IP.Equal(m.self.AsSlice()) {
			index = all[i].LinkIndex
		}
	}
	if index == 0 {
		return nil, fmt.Errorf("no interface is on the subnet of %s or has the node address %s", addr, m.self)
	}
	link, err := m.h.LinkByIndex(index)
	if err != nil {
		return nil, fmt.Errorf("find interface for %s: %w", addr, err)
	}
	return link, nil
}
