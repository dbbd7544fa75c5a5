//go:build kernel

package network

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestListener(t *testing.T) {
	inHostNS(t, func() {
		if out, err := exec.Command("sh", "-c", "ip link set lo up; ip addr add 192.0.2.1/32 dev lo; ip addr add 192.0.2.9/32 dev lo").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
			return
		}
		for i, tt := range []struct {
			network, listens, query string
			want                    bool
		}{
			{"tcp4", "0.0.0.0", "0.0.0.0", true},
			{"tcp", "", "0.0.0.0", true}, // dual-stack socket
			{"tcp4", "127.0.0.1", "0.0.0.0", false},
			{"tcp4", "127.0.0.1", "127.0.0.1", true},
			{"tcp4", "0.0.0.0", "127.0.0.1", true},
			{"tcp4", "192.0.2.1", "0.0.0.0", true},
			{"tcp4", "192.0.2.1", "192.0.2.2", false},
			{"tcp4", "192.0.2.9", "0.0.0.0", false}, // excluded
			{"udp4", "0.0.0.0", "0.0.0.0", true},
			{"udp4", "127.0.0.1", "0.0.0.0", false},
		} {
			port := uint16(4000 + i)
			addr := net.JoinHostPort(tt.listens, fmt.Sprint(port))
			protocol, other := uint8(unix.IPPROTO_TCP), uint8(unix.IPPROTO_UDP)
			var closeSocket func() error
			if strings.HasPrefix(tt.network, "udp") {
				protocol, other = other, protocol
				c, err := net.ListenPacket(tt.network, addr)
				if err != nil {
					t.Fatal(err)
				}
				closeSocket = c.Close
			} else {
				l, err := net.Listen(tt.network, addr)
				if err != nil {
					t.Fatal(err)
				}
				closeSocket = l.Close
			}
			target := netip.AddrPortFrom(netip.MustParseAddr(tt.query), port)
			owner, err := Listener(protocol, target, netip.MustParseAddr("192.0.2.9"))
			if err != nil || (owner != "") != tt.want {
				t.Errorf("%s listener at %s, query for %s: got %q, %v", tt.network, addr, tt.query, owner, err)
			}
			if want := fmt.Sprintf("(process %d)", os.Getpid()); tt.want && !strings.HasSuffix(owner, want) {
				t.Errorf("got %q, want suffix %s", owner, want)
			}
			if owner, err := Listener(other, target); owner != "" || err != nil {
				t.Errorf("other protocol: got %q, %v", owner, err)
			}
			if err := closeSocket(); err != nil {
				t.Error(err)
			}
			if owner, err := Listener(protocol, target); owner != "" || err != nil {
				t.Errorf("after closing: got %q, %v", owner, err)
			}
		}
	})
}
