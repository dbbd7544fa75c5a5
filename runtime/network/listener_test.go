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

func TestListenerNamesTheProgramThatHears(t *testing.T) {
	onMachine(t, func() {
		if out, err := exec.Command("sh", "-c", "ip link set lo up; ip addr add 192.0.2.1/32 dev lo; ip addr add 192.0.2.9/32 dev lo").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
			return
		}
		for i, tt := range []struct {
			network, listens, asks string
			want                   bool
		}{
			{"tcp4", "0.0.0.0", "0.0.0.0", true},
			{"tcp", "", "0.0.0.0", true}, // by IPv6, and IPv4 with it
			{"tcp4", "127.0.0.1", "0.0.0.0", false},
			{"tcp4", "127.0.0.1", "127.0.0.1", true},
			{"tcp4", "0.0.0.0", "127.0.0.1", true},
			{"tcp4", "192.0.2.1", "0.0.0.0", true},
			{"tcp4", "192.0.2.1", "192.0.2.2", false},
			{"tcp4", "192.0.2.9", "0.0.0.0", false}, // the one left out
			{"udp4", "0.0.0.0", "0.0.0.0", true},
			{"udp4", "127.0.0.1", "0.0.0.0", false},
		} {
			port := uint16(4000 + i)
			addr := net.JoinHostPort(tt.listens, fmt.Sprint(port))
			protocol, other := uint8(unix.IPPROTO_TCP), uint8(unix.IPPROTO_UDP)
			var end func() error
			if strings.HasPrefix(tt.network, "udp") {
				protocol, other = other, protocol
				c, err := net.ListenPacket(tt.network, addr)
				if err != nil {
					t.Fatal(err)
				}
				end = c.Close
			} else {
				l, err := net.Listen(tt.network, addr)
				if err != nil {
					t.Fatal(err)
				}
				end = l.Close
			}
			at := netip.AddrPortFrom(netip.MustParseAddr(tt.asks), port)
			who, err := Listener(protocol, at, netip.MustParseAddr("192.0.2.9"))
			if err != nil || (who != "") != tt.want {
				t.Errorf("%s at %s, asked for %s: %q, %v", tt.network, addr, tt.asks, who, err)
			}
			if want := fmt.Sprintf("(process %d)", os.Getpid()); tt.want && !strings.HasSuffix(who, want) {
				t.Errorf("it is %q, want %s", who, want)
			}
			if who, err := Listener(other, at); who != "" || err != nil {
				t.Errorf("by the other protocol: %q, %v", who, err)
			}
			if err := end(); err != nil {
				t.Error(err)
			}
			if who, err := Listener(protocol, at); who != "" || err != nil {
				t.Errorf("once it is gone: %q, %v", who, err)
			}
		}
	})
}
