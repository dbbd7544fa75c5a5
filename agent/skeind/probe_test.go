package main

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/skein-dev/skein/internal/protocol/hostinfo"
)

func TestParseProbe(t *testing.T) {
	t.Parallel()
	source := netip.MustParseAddr("192.0.2.1")
	to := netip.MustParseAddrPort("192.0.2.2:4789")
	ip := func(protocol byte, body []byte) []byte {
		return slices.Concat([]byte{0x45, 9: protocol, 11: 0}, source.AsSlice(), []byte{10, 0, 0, 2}, body)
	}
	udp := func(id string, receiver int) []byte {
		return ip(17, fmt.Appendf(make([]byte, 8), probeFormat, id, 2, receiver, to))
	}
	tcp := func(port uint16, flags byte) []byte {
		return ip(6, []byte{2: byte(port >> 8), byte(port), 13: flags, 19: 0})
	}
	p := hostinfo.Probe{ID: "this", Self: 1, Port: 7373}
	for name, tt := range map[string]struct {
		packet []byte
		want   hostinfo.Arrival
	}{
		"probe":                     {udp("this", 1), hostinfo.Arrival{Source: source, From: 2, To: to}},
		"another test":              {packet: udp("other", 1)},
		"forwarded to another host": {packet: udp("this", 0)},
		"SYN":                       {tcp(7373, 0x02), hostinfo.Arrival{Source: source, TCP: true}},
		"SYN to another port":       {packet: tcp(22, 0x02)},
		"SYN-ACK":                   {packet: tcp(7373, 0x12)},
	} {
		got, ok := parseProbe(p, tt.packet)
		if ok != tt.want.Source.IsValid() || ok && got != tt.want {
			t.Errorf("%s: parseProbe = %+v, %t, want %+v", name, got, ok, tt.want)
		}
		for n := range tt.packet {
			parseProbe(p, tt.packet[:n]) // must not panic
		}
	}
}
