//go:build kernel

package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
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
				t.Errorf("%s listener at %s, query for %s: Listener() = %q, %v, want an owner only if the addresses overlap", tt.network, addr, tt.query, owner, err)
			}
			if want := fmt.Sprintf("(process %d)", os.Getpid()); tt.want && !strings.HasSuffix(owner, want) {
				t.Errorf("got %q, want suffix %s", owner, want)
			}
			if owner, err := Listener(other, target); owner != "" || err != nil {
				t.Errorf("Listener() for the other protocol = %q, %v, want no owner", owner, err)
			}
			if err := closeSocket(); err != nil {
				t.Error(err)
			}
			if owner, err := Listener(protocol, target); owner != "" || err != nil {
				t.Errorf("Listener() after closing the socket = %q, %v, want no owner", owner, err)
			}
		}
	})
}

func TestListenersOnPorts(t *testing.T) {
	inHostNS(t, func() {
		if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
			return
		}
		sleep, err := exec.LookPath("sleep")
		if err != nil {
			t.Error(err)
			return
		}
		// A process takes its name from the symlink that it was started through.
		dir := t.TempDir()
		for i, name := range []string{RouterProcess, "nginx", ""} {
			l, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", 4000+i))
			if err != nil {
				t.Error(err)
				return
			}
			defer l.Close()
			if name == "" {
				continue // this process keeps the socket
			}
			file, err := l.(*net.TCPListener).File()
			cmd := exec.Command(filepath.Join(dir, name), "60")
			cmd.ExtraFiles = []*os.File{file}
			if err = errors.Join(err, os.Symlink(sleep, cmd.Path), cmd.Start(), file.Close(), l.Close()); err != nil {
				t.Error(err)
				return
			}
			defer func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
			}()
		}
		got, err := new(Listeners).OnPorts(4000, 4001, 4002, 4003)
		if err != nil || len(got) != 3 || !got[0].Own || got[1].Own || got[1].Program != "nginx" || !got[2].Own {
			t.Errorf("got %+v, %v; want the router, nginx and this process", got, err)
		}
	})
}
