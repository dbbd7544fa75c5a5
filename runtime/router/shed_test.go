package router

import (
	"bufio"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

type addressedConn struct {
	net.Conn
	remote net.Addr
}

func (c addressedConn) RemoteAddr() net.Addr { return c.remote }

// openFrom opens n connections from an address, and sends text on each.
func (f *fixture) openFrom(addr string, n int, text string) (all []*wire) {
	for range n {
		client, server := net.Pipe()
		f.t.Cleanup(func() { client.Close() })
		remote := net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(addr), 1))
		f.memory.listeners[f.plain.String()].conns <- addressedConn{server, remote}
		w := &wire{client, bufio.NewReader(client)}
		w.send(text)
		all = append(all, w)
		time.Sleep(time.Millisecond)
	}
	return all
}

// countOpen returns the number of connections that the router has not closed.
func countOpen(all []*wire) (n int) {
	synctest.Wait()
	for _, w := range all {
		if w.SetDeadline(time.Time{}) == nil {
			n++
		}
	}
	return n
}

const (
	testLimit      = 200
	partialRequest = "GET / HTTP/1.1\r\n"
	hog, visitor   = "198.51.100.1", "203.0.113.1"
)

func TestShedsLargestClient(t *testing.T) {
	const proxy, balancer = "10.0.0.1", "10.0.0.2"
	header := func(addr string) string { return "PROXY TCP4 " + addr + " 192.0.2.1 1 80\r\n" }
	for name, flood := range map[string]func(f *fixture, i int){
		"silent":  func(f *fixture, _ int) { f.openFrom(hog, 1, "") },
		"partial": func(f *fixture, _ int) { f.openFrom(hog, 1, partialRequest) },
		"idle":    func(f *fixture, _ int) { f.openFrom(hog, 1, rawGet("/"))[0].reply() },
		"PROXY":   func(f *fixture, _ int) { f.openFrom(balancer, 1, header(hog)+partialRequest) },
		"IPv6": func(f *fixture, i int) {
			f.openFrom(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 14: byte(i >> 8), 15: byte(i)}).String(), 1, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, Config{MaxConnections: testLimit}, func(t *testing.T, f *fixture) {
				f.apply(Update{Settings: &Settings{TrustedProxies: prefixes(proxy + "/32"), ProxyProtocol: prefixes(balancer + "/32")}})
				f.expose(route.Options{}, f.pod(echo("a")))
				others := append(f.openFrom(proxy, testLimit/2, ""), f.openFrom(visitor, 10, partialRequest)...)
				others = append(others, f.openFrom(balancer, 10, header("203.0.113.2")+partialRequest)...)
				for i := range 2 * testLimit {
					flood(f, i)
				}
				f.want(f.openFrom(visitor, 1, rawGet("/"))[0].reply(), 200)
				if n := countOpen(others); n != len(others) || f.Stats().Connections > testLimit {
					t.Errorf("other clients kept %d of %d connections; %d are open in all", n, len(others), f.Stats().Connections)
				}
			})
		})
	}
}

func TestShedKeepsWebSockets(t *testing.T) {
	inVirtualTime(t, Config{MaxConnections: testLimit}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{}, f.rawPod(webSocketEcho))
		sockets := f.openFrom(hog, 2*testLimit, handshake)
		sockets = append(sockets, f.openFrom(visitor, 1, handshake)...)
		if n, want := countOpen(sockets), testLimit*9/10+1; n != want {
			t.Errorf("%d WebSockets are open, want %d", n, want)
		}
		for _, w := range []*wire{sockets[0], sockets[len(sockets)-1]} {
			w.header()
			if !w.echoes() {
				t.Error("a WebSocket does not work")
			}
		}
	})
}

func TestShedsOldestWhenFull(t *testing.T) {
	inVirtualTime(t, Config{MaxConnections: testLimit}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{}, f.pod(echo("a")))
		var all []*wire
		for i := range testLimit {
			all = append(all, f.openFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}).String(), 1, partialRequest)...)
		}
		time.Sleep(shedGrace)
		f.want(f.openFrom(visitor, 1, rawGet("/"))[0].reply(), 200)
		if first, rest := countOpen(all[:2]), countOpen(all[2:]); first != 0 || rest != testLimit-2 {
			t.Errorf("%d of the oldest and %d other connections are open, want 0 and %d", first, rest, testLimit-2)
		}
		f.Close()
		synctest.Wait()
		if len(f.clients.held) != 0 {
			t.Errorf("%d clients are still counted", len(f.clients.held))
		}
	})
}
