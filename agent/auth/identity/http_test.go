package identity

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// whoami replies with the HTTP version and the calling node.
func whoami(w http.ResponseWriter, r *http.Request) {
	_, _ = fmt.Fprintf(w, "%s from %q", r.Proto, PeerName(r.Context()))
}

func get(t *testing.T, c *http.Client, url string) string {
	t.Helper()
	res, err := c.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestNodeClientReusesConnection(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		s := NodeServer(http.HandlerFunc(whoami), slog.New(slog.DiscardHandler))
		l := p.mux.Listener(ProtoNode)
		go func() { _ = s.Serve(l) }()
		defer func() { _ = s.Close() }()
		d := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.2"))
		var dials atomic.Int32
		c := NodeClient(func(ctx context.Context, node string) (net.Conn, error) {
			dials.Add(1)
			return d.Dial(ctx, "10.0.0.1:7373", ProtoNode, node)
		})
		defer c.CloseIdleConnections()
		for range 5 {
			if got, want := get(t, c, "http://n1/x"), `HTTP/2.0 from "n2"`; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			// net/http adds a new connection to its pool only after handing it to the request that
			// dialed it.
			synctest.Wait()
		}
		if dials.Load() != 1 {
			t.Errorf("dialed %d times, want 1", dials.Load())
		}
		if res, err := c.Get("http://n3/x"); err == nil {
			t.Errorf("node n1 answered for n3: %v", res.Status)
		}
	})
}

// A host that vanishes sends nothing, not even a reset.
func TestNodeClientDetectsSilentPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, remote := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, remote) }()
		defer func() { _ = remote.Close() }()
		c := NodeClient(func(context.Context, string) (net.Conn, error) { return local, nil })
		start := time.Now()
		if res, err := c.Get("http://n1/stream"); err == nil {
			t.Errorf("got response %v, want an error", res.Status)
		}
		if d := time.Since(start); d > 15*time.Second {
			t.Errorf("failure detected after %v, want at most 15s", d)
		}
	})
}

func TestNodeServerRejectsHTTP1(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		s := NodeServer(http.HandlerFunc(whoami), slog.New(slog.DiscardHandler))
		l := p.mux.Listener(ProtoNode)
		go func() { _ = s.Serve(l) }()
		defer func() { _ = s.Close() }()
		c, err := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.2")).Dial(t.Context(), "n1", ProtoNode, "n1")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: n1\r\n\r\n")
		if got, _ := io.ReadAll(c); strings.Contains(string(got), "from") {
			t.Errorf("got response %q to an HTTP/1.1 request, want the handler not to run", got)
		}
	})
}

// Over real TCP, check both client protocols and the socket options of node connections.
func TestPortOnLoopback(t *testing.T) {
	c := newCluster(t, "c1")
	id := c.node("n1")
	base, err := ListenTCP(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := NewMux(base, id, c.verify, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	}()
	server := &http.Server{Handler: http.HandlerFunc(whoami), ReadHeaderTimeout: time.Second}
	port := m.Listener(ProtoClient) // must exist before the first dial
	go func() { _ = server.Serve(port) }()
	defer func() { _ = server.Close() }()
	for _, http2 := range []bool{true, false} {
		tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: caPool(id), ServerName: ServerName}, ForceAttemptHTTP2: http2}
		want := `HTTP/1.1 from ""`
		if http2 {
			want = `HTTP/2.0 from ""`
		}
		if got := get(t, &http.Client{Transport: tr}, "https://"+base.Addr().String()+"/"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		tr.CloseIdleConnections()
	}

	l := m.Listener(ProtoRaft)
	local, err := NewDialer(c.node("n2"), c.verify, TCPDialer()).Dial(t.Context(), base.Addr().String(), ProtoRaft, "n1")
	if err != nil {
		t.Fatal(err)
	}
	remote, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	accepted, ok := remote.(*Conn)
	if !ok {
		t.Fatalf("Accept returned %T, want *Conn", remote)
	}
	for name, conn := range map[string]*Conn{"dialed": local, "accepted": accepted} {
		tcp, ok := conn.raw.(*net.TCPConn)
		if !ok {
			t.Fatalf("%s: underlying connection is a %T, want *net.TCPConn", name, conn.raw)
		}
		raw, err := tcp.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		for option, want := range map[int]int{unix.TCP_USER_TIMEOUT: 3000, unix.TCP_KEEPIDLE: 1, unix.TCP_KEEPINTVL: 1, unix.TCP_KEEPCNT: 3} {
			if err := raw.Control(func(fd uintptr) {
				if got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, option); got != want || err != nil {
					t.Errorf("%s: option %d is %d, %v, want %d", name, option, got, err, want)
				}
			}); err != nil {
				t.Error(err)
			}
		}
		_ = conn.Close()
	}
}

func TestConcurrentRequestsShareOneDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		c := NodeClient(func(context.Context, string) (net.Conn, error) {
			dials.Add(1)
			time.Sleep(handshakeTimeout)
			return nil, context.DeadlineExceeded
		})
		var requests sync.WaitGroup
		defer requests.Wait()
		for _, node := range []string{"n1", "n1", "n1", "n2"} {
			requests.Go(func() {
				if res, err := c.Get("http://" + node); err == nil {
					t.Errorf("got response %v, want an error", res.Status)
				}
			})
		}
		time.Sleep(sharedDialWait / 2)
		if got := dials.Load(); got != 2 {
			t.Errorf("got %d dials, want one for each node", got)
		}
		time.Sleep(sharedDialWait)
		if got := dials.Load(); got != 4 {
			t.Errorf("got %d dials while the first ones hang, want one for each request", got)
		}
	})
}
