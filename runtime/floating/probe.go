package floating

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	probes        = 3
	probeInterval = 80 * time.Millisecond
)

// Probe sends ARP probes for an address (RFC 5227). It returns the MAC address of another host that
// answers for the address, or nil if no host does. Probe takes about a quarter of a second, and
// does not change any neighbor's ARP cache.
//
// An address outside this host's subnets is not probed. Such an address reaches the host through a
// router, and a router with proxy ARP would answer for it.
func (m *Host) Probe(addr netip.Addr) (net.HardwareAddr, error) {
	subnets, err := m.Subnets()
	if err != nil || !slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(addr) }) {
		return nil, err
	}
	link, err := m.linkFor(addr)
	if err != nil || len(link.Attrs().HardwareAddr) != 6 {
		return nil, err
	}
	mac, err := m.probeOn(link, addr)
	if err != nil {
		return nil, fmt.Errorf("probe %s on %s: %w", addr, link.Attrs().Name, err)
	}
	return mac, nil
}

func (m *Host) probeOn(link netlink.Link, addr netip.Addr) (net.HardwareAddr, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: link.Attrs().Index}); err != nil {
		return nil, err
	}
	probe := announcement(arpRequest, link.Attrs().HardwareAddr, addr)
	clear(probe[senderIP : senderIP+4])
	frame := make([]byte, 64)
	for range probes {
		if _, err := unix.Write(fd, probe); err != nil {
			return nil, err
		}
		for deadline := time.Now().Add(probeInterval); time.Now().Before(deadline); {
			timeout := max(1, int(time.Until(deadline).Milliseconds()))
			if _, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, timeout); err != nil && !errors.Is(err, unix.EINTR) {
				return nil, err
			}
			n, err := unix.Read(fd, frame)
			if errors.Is(err, unix.EAGAIN) {
				continue
			}
			if err != nil {
				return nil, err
			}
			if mac := claimant(frame[:n], addr); mac != nil && !m.isOwn(mac) {
				return mac, nil
			}
		}
	}
	return nil, nil
}

// Offsets in an Ethernet frame that carries ARP for IPv4.
const (
	arpHeader = 12 // the EtherType
	senderMAC = 22
	senderIP  = 28
)

// claimant returns the MAC address of an ARP frame's sender if the sender's IP address is addr, and
// nil otherwise.
func claimant(frame []byte, addr netip.Addr) net.HardwareAddr {
	ethernetIPv4 := []byte{0x08, 0x06, 0, 1, 0x08, 0, 6, 4}
	if len(frame) < senderIP+4 || !bytes.HasPrefix(frame[arpHeader:], ethernetIPv4) || !bytes.Equal(frame[senderIP:senderIP+4], addr.AsSlice()) {
		return nil
	}
	return slices.Clone(frame[senderMAC:senderIP])
}

// isOwn reports whether a MAC address belongs to this host. A second interface on the same link
// answers for all of the host's addresses.
func (m *Host) isOwn(mac net.HardwareAddr) bool {
	links, _ := m.h.LinkList() // on error, assume a conflict; the address is probed again later
	return slices.ContainsFunc(links, func(l netlink.Link) bool { return bytes.Equal(l.Attrs().HardwareAddr, mac) })
}
