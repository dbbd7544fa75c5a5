package netprobe

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

const (
	ipHeaderLen    = 20
	tcpHeaderLen   = 20
	icmpHeaderLen  = 8
	tcpFlagsOffset = 13

	tcpSYN = 0x02
	tcpRST = 0x04
	tcpACK = 0x10

	icmpFragmentationNeeded = 3<<8 | 4 // type and code

	// MinSize is the size of the smallest probe in bytes.
	MinSize = ipHeaderLen + tcpHeaderLen

	// replyTTL is the default TTL in the probe namespaces. No operating system uses this value by
	// default, so it distinguishes a reset from a probe namespace from one that a firewall's
	// "reject" rule sends with the same source address.
	replyTTL = 200
	maxHops  = 64
)

// putSYN fills segment with a TCP SYN to Port, padded with data. A reset acknowledges the SYN and
// the data, so the sequence number is chosen such that the reset's acknowledgment number equals id.
func putSYN(segment []byte, from netip.AddrPort, to netip.Addr, id uint32) {
	clear(segment)
	binary.BigEndian.PutUint16(segment, from.Port())
	binary.BigEndian.PutUint16(segment[2:], Port)
	binary.BigEndian.PutUint32(segment[4:], id-sequenceLen(len(segment)))
	segment[12] = tcpHeaderLen / 4 << 4
	segment[tcpFlagsOffset] = tcpSYN
	binary.BigEndian.PutUint16(segment[14:], 0xffff) // window

	// The checksum covers a pseudo-header (RFC 9293, section 3.1). The padding is all zeros, so it
	// does not affect the checksum.
	src := from.Addr().As4()
	dst := to.As4()
	sum := unix.IPPROTO_TCP + len(segment)
	for _, part := range [][]byte{src[:], dst[:], segment[:tcpHeaderLen]} {
		for i := 0; i < len(part); i += 2 {
			sum += int(binary.BigEndian.Uint16(part[i:]))
		}
	}
	for sum > 0xffff {
		sum = sum&0xffff + sum>>16
	}
	binary.BigEndian.PutUint16(segment[16:], ^uint16(sum))
}

// sequenceLen returns how many sequence numbers a SYN segment of the given length consumes.
func sequenceLen(segmentLen int) uint32 {
	return uint32(segmentLen - tcpHeaderLen + 1)
}

// ipPayload returns the payload of an IPv4 packet, or nil if the packet is malformed or has a
// different protocol.
func ipPayload(packet []byte, protocol byte) []byte {
	if len(packet) < ipHeaderLen || packet[9] != protocol {
		return nil
	}
	n := int(packet[0]&0x0f) * 4
	if n < ipHeaderLen || n > len(packet) {
		return nil
	}
	return packet[n:]
}

// parseReset parses an IP packet that contains a TCP reset from a probe namespace.
func parseReset(packet []byte) (Reply, bool) {
	tcp := ipPayload(packet, unix.IPPROTO_TCP)
	if len(tcp) < tcpHeaderLen || tcp[tcpFlagsOffset] != tcpRST|tcpACK || binary.BigEndian.Uint16(tcp) != Port {
		return Reply{}, false
	}
	if ttl := packet[8]; ttl > replyTTL || ttl < replyTTL-maxHops {
		return Reply{}, false
	}
	return Reply{ID: binary.BigEndian.Uint32(tcp[8:])}, true
}

// parseTooBig parses an IP packet with an ICMP "fragmentation needed" message that quotes a probe.
func parseTooBig(packet []byte) (Reply, bool) {
	icmp := ipPayload(packet, unix.IPPROTO_ICMP)
	if len(icmp) < icmpHeaderLen || binary.BigEndian.Uint16(icmp) != icmpFragmentationNeeded {
		return Reply{}, false
	}
	quoted := icmp[icmpHeaderLen:]
	tcp := ipPayload(quoted, unix.IPPROTO_TCP)
	if len(tcp) < 8 {
		return Reply{}, false
	}
	size, mtu := int(binary.BigEndian.Uint16(quoted[2:])), int(binary.BigEndian.Uint16(icmp[6:]))
	if mtu < MinSize || mtu >= size {
		return Reply{}, false
	}
	return Reply{ID: binary.BigEndian.Uint32(tcp[4:]) + sequenceLen(size-ipHeaderLen), MTU: mtu}, true
}

func dnsQuery(domain string) ([]byte, error) {
	query, err := new(dns.Msg).SetQuestion(dns.Fqdn(domain), dns.TypeSOA).Pack()
	if err != nil {
		return nil, fmt.Errorf("encode a query for %q: %w", domain, err)
	}
	return query, nil
}

// parseDNS parses the response to a DNS probe. The response must be authoritative. This rejects
// responses from another DNS server that has taken over the port and cannot resolve cluster names.
func parseDNS(datagram []byte) (Reply, bool) {
	var msg dns.Msg
	if msg.Unpack(datagram) != nil || !msg.Response || !msg.Authoritative {
		return Reply{}, false
	}
	return Reply{ID: uint32(msg.Id)}, true
}
