package netprobe

import (
	"net/netip"
	"slices"
	"testing"
)

// tooBig returns a router's ICMP message for a probe of 1500 bytes with ID 7 and an MTU of 1400.
func tooBig() []byte {
	segment := make([]byte, 1480)
	putSYN(segment, netip.MustParseAddrPort("10.64.0.255:40000"), netip.MustParseAddr("10.64.1.255"), 7)
	return slices.Concat(
		[]byte{0x45, 0, 0, 56, 0, 0, 0, 0, 64, 1, 19: 0},
		[]byte{3, 4, 0, 0, 0, 0, 1400 >> 8, 1400 & 0xff},
		[]byte{0x45, 0, 1500 >> 8, 1500 & 0xff, 0, 0, 0x40, 0, 63, 6, 19: 0},
		segment[:8],
	)
}

func TestParseTooBig(t *testing.T) {
	t.Parallel()
	if got, ok := parseTooBig(tooBig()); !ok || got != (Reply{ID: 7, MTU: 1400}) {
		t.Errorf("parseTooBig() = %+v, %t; want ID 7 and MTU 1400", got, ok)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(tooBig())
	f.Add([]byte{0x45, 8: replyTTL, 9: 6, 21: Port, 33: tcpRST | tcpACK, 39: 0})
	f.Fuzz(func(t *testing.T, packet []byte) {
		parseReset(packet)
		parseDNS(packet)
		if r, ok := parseTooBig(packet); ok && r.MTU < MinSize {
			t.Errorf("accepted an MTU of %d", r.MTU)
		}
	})
}
