//go:build kernel

package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/websocket"

	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/runtime/router"
)

const (
	isolatedEnv  = "SKEIN_TEST_ISOLATED"
	agentCommand = "agent"
	testHost     = "shop.test"
	testTimeout  = time.Minute
)

// backendIP is assigned to the loopback interface, because the router refuses loopback addresses.
var backendIP = netip.MustParseAddr("192.0.2.10")

// TestMain runs the tests in a new network namespace. The test binary also acts as the router and
// as an agent that can be killed.
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) > 1 && os.Args[1] == Command:
		stopTimeout = 100 * time.Millisecond
		os.Exit(Main(os.Args[2:]))
	case len(os.Args) > 1 && os.Args[1] == agentCommand:
		runAgent(os.Args[2], netip.MustParseAddrPort(os.Args[3]), netip.MustParseAddrPort(os.Args[4]))
	case os.Getenv(isolatedEnv) == "":
		cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
		cmd.Env = append(os.Environ(), isolatedEnv+"=1")
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		if err := cmd.Run(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	default:
		lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1, Name: "lo"}}
		addr := &netlink.Addr{IPNet: &net.IPNet{IP: backendIP.AsSlice(), Mask: net.CIDRMask(32, 32)}}
		if err := errors.Join(netlink.LinkSetUp(lo), netlink.AddrReplace(lo, addr)); err != nil { // fuzz workers share the namespace
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(m.Run())
	}
}

// runAgent starts a router and prints its PID.
func runAgent(dir string, listen, backend netip.AddrPort) {
	s := NewSupervisor(Config{Dir: dir})
	go s.Run(context.Background())
	s.SetListeners([]Listener{{Addr: listen}})
	if err := s.Apply(context.Background(), site(backend)); err != nil {
		panic(err)
	}
	for !s.Status().Ready() {
		<-s.Changed()
	}
	fmt.Println(s.Status().PID)
	io.Copy(io.Discard, os.Stdin)
}

var testRule = route.Rule{Path: "/", Type: route.Prefix, Namespace: "default", Ingress: "shop", Service: "web", Port: "80"}

func site(backend netip.AddrPort) *router.Update {
	u := endpoints(backend)
	u.Reset = true
	u.Hosts = map[string]*router.Host{testHost: {Rules: []route.Rule{testRule}}}
	return u
}

func endpoints(backends ...netip.AddrPort) *router.Update {
	return &router.Update{Backends: map[string]*router.Backend{testRule.Backend(): {Endpoints: backends}}}
}

// startBackend starts a server that responds with name, and echoes WebSocket messages at /ws.
func startBackend(t *testing.T, name string) netip.AddrPort {
	l, err := net.Listen("tcp", netip.AddrPortFrom(backendIP, 0).String())
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, name) })
	mux.Handle("/ws", websocket.Handler(func(c *websocket.Conn) { io.Copy(c, c) }))
	server := &http.Server{Handler: mux}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return l.Addr().(*net.TCPAddr).AddrPort()
}

// A node is a router directory with a privileged port and a backend.
type node struct {
	*testing.T
	dir     string
	addr    netip.AddrPort
	backend netip.AddrPort
}

var lastPort atomic.Uint32

func newAddr() netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(80+lastPort.Add(1)))
}

func newNode(t *testing.T) *node {
	t.Parallel()
	// Use a path that is too long for a socket address.
	n := &node{T: t, dir: filepath.Join(t.TempDir(), strings.Repeat("d", 120)), addr: newAddr(), backend: startBackend(t, "v1")}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("router log:\n%s", readAll(t, n.dir, RouterLog, -1))
		}
		n.must(Kill(context.Background(), n.dir))
	})
	return n
}

func (n *node) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

// supervise runs a supervisor until stop is called or the test ends.
func (n *node) supervise(cfg Config) (s *Supervisor, stop func()) {
	cfg.Dir = n.dir
	cfg.Logger = slog.New(slog.NewTextHandler(n.Output(), nil))
	s = NewSupervisor(cfg)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := s.Run(ctx); err != nil {
			n.Error(err)
		}
	})
	stop = func() { cancel(); wg.Wait() }
	n.Cleanup(stop)
	return s, stop
}

// serve configures the node's site, and waits for a ready router whose PID is not previous.
func (n *node) serve(s *Supervisor, previous int) Status {
	n.Helper()
	s.SetListeners([]Listener{{Addr: n.addr}})
	n.must(s.Apply(n.Context(), site(n.backend)))
	return n.await(s, func(st Status) bool { return st.Ready() && st.PID != previous })
}

func (n *node) await(s *Supervisor, ok func(Status) bool) Status {
	n.Helper()
	for timeout := time.After(testTimeout); ; {
		if st := s.Status(); ok(st) {
			return st
		}
		select {
		case <-s.Changed():
		case <-timeout:
			n.Fatalf("timed out with status %+v", s.Status())
		}
	}
}

func (n *node) poll(what string, ok func() bool) {
	n.Helper()
	for deadline := time.Now().Add(testTimeout); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			n.Fatalf("timed out waiting for %s", what)
		}
	}
}

// newBinary returns a copy of the test binary that only root can access.
func (n *node) newBinary() string {
	// A process that another test forks must not inherit the descriptor, or exec fails with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	data, err := os.ReadFile("/proc/self/exe")
	n.must(err)
	path := filepath.Join(n.TempDir(), "skeind")
	n.must(os.WriteFile(path, data, 0o700))
	return path
}

var oneShot = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testTimeout}

// post sends a request that the client cannot retry, and returns the backend's name.
func post(client *http.Client, addr netip.AddrPort) (string, error) {
	req, _ := http.NewRequest(http.MethodPost, "http://"+addr.String(), io.NopCloser(strings.NewReader("order")))
	req.Host = testHost
	req.ContentLength = 5
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	return string(body), err
}

func (n *node) expect(addr netip.AddrPort, want string) {
	n.Helper()
	if got, err := post(oneShot, addr); err != nil || got != want {
		n.Fatalf("response = %q, %v; want %q", got, err, want)
	}
}

func (n *node) expectRefused(addr netip.AddrPort) {
	n.Helper()
	n.poll("the port to close", func() bool {
		_, err := post(oneShot, addr)
		return errors.Is(err, syscall.ECONNREFUSED)
	})
}

func (n *node) openWebSocket() *websocket.Conn {
	n.Helper()
	conn, err := net.Dial("tcp", n.addr.String())
	n.must(err)
	n.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(2 * testTimeout))
	cfg, _ := websocket.NewConfig("ws://"+testHost+"/ws", "http://"+testHost)
	ws, err := websocket.NewClient(cfg, conn)
	n.must(err)
	return ws
}

func echo(ws *websocket.Conn) error {
	var got string
	if err := websocket.Message.Send(ws, "ping"); err != nil {
		return err
	}
	if err := websocket.Message.Receive(ws, &got); err != nil || got == "ping" {
		return err
	}
	return fmt.Errorf("echo = %q, want ping", got)
}

// startLoad sends requests on new and on reused connections, and fails the test if any request
// fails. progress waits for another 100 requests. stop ends the load and returns the number of
// requests sent.
func (n *node) startLoad() (progress func(), stop func() uint64) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var sent atomic.Uint64
	for i := range 4 {
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: i%2 == 0}, Timeout: testTimeout}
		wg.Go(func() {
			defer client.CloseIdleConnections()
			for sleep(ctx, time.Millisecond) {
				if _, err := post(client, n.addr); err != nil {
					n.Errorf("request failed: %v", err)
					cancel()
				}
				sent.Add(1)
			}
		})
	}
	stop = func() uint64 { cancel(); wg.Wait(); return sent.Load() }
	n.Cleanup(func() { stop() })
	return func() {
		want := sent.Load() + 100
		n.poll("requests", func() bool { return sent.Load() >= want || ctx.Err() != nil })
	}, stop
}

// requests returns the number of requests that the routers have started, and Stats.Started.
func (n *node) requests(s *Supervisor) (uint64, time.Time) {
	n.Helper()
	stats, err := s.Stats(n.Context())
	n.must(err)
	return stats.Backends[testRule.Backend()].Requests, stats.Started
}

func alive(pid int) bool {
	p, _ := os.FindProcess(pid)
	return running(p)
}
