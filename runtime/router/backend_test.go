package router

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// exposeInOrder makes the next request try the endpoints in the given order.
func (f *fixture) exposeInOrder(endpoints ...netip.AddrPort) {
	f.apply(Update{Reset: true})
	f.expose(route.Options{}, endpoints...)
	f.backends[web].next.Store(uint64(len(endpoints) - 1))
}

func TestRetries(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		var crashes atomic.Int32
		crash := func(_ http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			crashes.Add(1)
			panic(http.ErrAbortHandler)
		}
		closed := f.listen()
		closed.Close()
		pods := map[string]netip.AddrPort{
			"refuses": addrOf(closed), "is silent": addrOf(f.listen()), "crashes": f.pod(crash),
			"fails": f.pod(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }),
		}
		good := f.pod(echo("good"))
		large := strings.Repeat("x", maxReplayBytes+1)
		for _, tt := range []struct {
			first, method, body string
			status              int
		}{
			{"refuses", "POST", large, 200},
			{"is silent", "POST", "order", 200},
			{"crashes", "GET", "", 200},
			{"crashes", "DELETE", "", 200},
			{"crashes", "PUT", large[1:], 200},
			{"crashes", "PUT", large, 502},
			{"crashes", "POST", "order", 502},
			{"crashes", "PATCH", "", 502},
			{"fails", "GET", "", 502},
		} {
			f.exposeInOrder(pods[tt.first], good)
			if r := f.do(tt.method, "/", strings.NewReader(tt.body)); r.status != tt.status || r.status == 200 && r.body != tt.body {
				t.Errorf("%s of %d bytes to a Pod that %s: got status %d and %d bytes, want status %d", tt.method, len(tt.body), tt.first, r.status, len(r.body), tt.status)
			}
		}

		crashes.Store(0)
		f.exposeInOrder(f.pod(crash), f.pod(crash), f.pod(crash), f.pod(crash))
		f.want(f.get("/"), 502)
		if crashes.Load() != maxDeliveries {
			t.Errorf("one request crashed %d Pods, want maxDeliveries", crashes.Load())
		}

		f.exposeInOrder(pods["is silent"], good)
		start := time.Now()
		for range 10 {
			f.want(f.get("/"), 200)
		}
		if d := time.Since(start); d != defaultConnectTimeout {
			t.Errorf("ten requests took %v; only the first should try the silent Pod", d)
		}
		f.expose(route.Options{ConnectTimeout: time.Second}, pods["is silent"])
		f.want(f.get("/"), 504)
	})
}

func TestPostIsNotRepeatedOnReusedConnection(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		var orders atomic.Int32
		f.expose(route.Options{}, f.pod(func(_ http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Idempotency-Key") == "1" {
				io.Copy(io.Discard, r.Body)
				orders.Add(1)
				panic(http.ErrAbortHandler)
			}
		}))
		f.want(f.get("/"), 200)
		f.want(f.do("POST", "/", strings.NewReader("order"), "Idempotency-Key: 1"), 502)
		if orders.Load() != 1 {
			t.Errorf("the POST reached the backend %d times, want once", orders.Load())
		}
	})
}

// A lateConn does not report EOF until it is closed. It simulates a reading goroutine that is not
// scheduled in time.
type lateConn struct {
	*net.TCPConn
	sawEOF, closed chan struct{}
	once           sync.Once
}

func (c *lateConn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	if errors.Is(err, io.EOF) {
		c.sawEOF <- struct{}{}
		<-c.closed
	}
	return n, err
}

func (c *lateConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.TCPConn.Close()
}

func TestPostIsNotSentOnClosedConnection(t *testing.T) {
	t.Parallel()
	s := New(Config{AllowLoopback: true})
	sawEOF := make(chan struct{}, 10)
	s.dial = func(d *net.Dialer, ctx context.Context, network, address string) (net.Conn, error) {
		c, err := d.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &lateConn{TCPConn: c.(*net.TCPConn), sawEOF: sawEOF, closed: make(chan struct{})}, nil
	}
	f := (&fixture{Server: s, t: t}).start()
	f.expose(route.Options{ReadTimeout: 5 * time.Second}, f.rawPod(func(c *wire, _ string) {
		c.send("HTTP/1.1 204 No Content\r\n\r\n") // then the connection is closed
	}))
	f.want(f.get("/"), 204)
	<-sawEOF
	f.want(f.do("POST", "/", nil), 204)
}

func TestUnsentPostIsRetried(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		stopping := addrOf(f.listen())
		dial := f.dial
		f.dial = func(d *net.Dialer, ctx context.Context, network, address string) (net.Conn, error) {
			if address != stopping.String() {
				return dial(d, ctx, network, address)
			}
			client, server := net.Pipe()
			return client, server.Close()
		}
		f.exposeInOrder(stopping, f.pod(echo("good")))
		if r := f.do("POST", "/", strings.NewReader("order")); r.status != 200 || r.body != "order" {
			t.Errorf("POST returned status %d and body %q, want 200 and the echoed body", r.status, r.body)
		}
	})
}

func TestNodeLoss(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		hung := f.rawPod(func(c *wire, _ string) { io.Copy(io.Discard, c) })
		unreachable := addrOf(f.listen())
		good := f.pod(echo("good"))
		for _, tt := range []struct {
			lost   netip.AddrPort
			method string
			status int
		}{{hung, "GET", 200}, {hung, "PUT", 200}, {hung, "POST", 502}, {unreachable, "POST", 200}} {
			f.expose(route.Options{}, tt.lost)
			done := make(chan reply)
			go func() { done <- f.do(tt.method, "/", strings.NewReader("body")) }()
			synctest.Wait()
			start := time.Now()
			f.setBackend(Backend{Endpoints: []netip.AddrPort{good}})
			f.setBackend(Backend{Endpoints: []netip.AddrPort{good}, Down: []netip.AddrPort{tt.lost}})
			if r := <-done; r.status != tt.status || time.Since(start) != 0 {
				t.Errorf("%+v: got status %d after %v, want the listed status immediately", tt, r.status, time.Since(start))
			}
		}
	})
}

// A countingListener counts its open connections.
type countingListener struct {
	net.Listener
	open atomic.Int32
}

type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error { c.closed(); return c.Conn.Close() }

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.open.Add(1)
	return countedConn{c, sync.OnceFunc(func() { l.open.Add(-1) })}, nil
}

func TestBackendConnectionsAreClosed(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		l := &countingListener{Listener: f.listen()}
		pod := f.serveOn(l, func(_ http.ResponseWriter, r *http.Request) { time.Sleep(must(time.ParseDuration(r.URL.RawQuery))) })
		wantOpen := func(when string, want int32) {
			t.Helper()
			synctest.Wait()
			if l.open.Load() != want {
				t.Errorf("%s: %d connections are open, want %d", when, l.open.Load(), want)
			}
		}
		for _, protocol := range []route.Protocol{route.HTTP, route.H2C} {
			f.expose(route.Options{Protocol: protocol}, pod)
			f.get("/?0")
			f.get("/?0")
			wantOpen("after two requests", 1)
			f.setBackend(Backend{})
			wantOpen("after removal", 0)

			f.expose(route.Options{Protocol: protocol}, pod)
			done := make(chan reply)
			go func() { done <- f.get("/?10s") }()
			synctest.Wait()
			f.get("/?0")
			f.setBackend(Backend{})
			wantOpen("during a request", 1)
			f.want(<-done, 200)
			wantOpen("after the request", 0)
		}
		f.expose(route.Options{}, pod)
		f.get("/?0")
		time.Sleep(time.Second - time.Millisecond)
		wantOpen("before a backend's keep-alive timeout", 0)
	})
}

func TestForbiddenEndpoints(t *testing.T) {
	// The network is in memory, so nothing is sent to these addresses even if the test fails.
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		for _, addr := range []string{
			"127.0.0.1:80", "0.0.0.0:80", "169.254.1.1:80", "[::1]:80", "[::ffff:127.0.0.2]:80", "[fe80::1]:80", "224.0.0.1:80",
		} {
			f.expose(route.Options{}, netip.MustParseAddrPort(addr))
			f.want(f.get("/"), 503) // an attempt to connect would give 502
		}
	})
}

func TestSourceAddress(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.apply(Update{Settings: &Settings{Source: netip.MustParseAddr("127.0.0.7")}})
	f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("From", parsePeer(r.RemoteAddr).String()) }))
	f.want(f.get("/"), 200, "From: 127.0.0.7")

	err := &net.OpError{Op: "dial", Source: net.TCPAddrFromAddrPort(f.plain), Addr: net.TCPAddrFromAddrPort(f.safe), Err: io.EOF}
	if got := withoutSource(&unsentError{err}).Error(); got != "dial "+f.safe.String()+": EOF" {
		t.Errorf("got %q, want only the endpoint's address", got)
	}
}

func TestWake(t *testing.T) {
	var calls atomic.Int32
	onWait := func(backend string) {
		if backend == web {
			calls.Add(1)
		}
	}
	inVirtualTime(t, Config{OnWait: onWait}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{})
		f.want(f.get("/"), 503)
		f.setBackend(Backend{Wakeable: true})
		start := time.Now()
		f.want(f.get("/"), 503, "Retry-After: 5")
		if time.Since(start) != wakeTimeout {
			t.Errorf("the request gave up after %v, want wakeTimeout", time.Since(start))
		}

		calls.Store(0)
		done := make(chan reply)
		for range maxWaitingPerBackend {
			go func() { done <- f.do("POST", "/", strings.NewReader("order")) }()
		}
		synctest.Wait()
		f.want(f.get("/"), 503)
		if s := f.Stats().Backends[web]; s.Waiting != maxWaitingPerBackend || s.Active != s.Waiting || calls.Load() != 1 {
			t.Errorf("got stats %+v and %d calls of OnWait, want a full queue and 1 call", s, calls.Load())
		}
		start = time.Now()
		f.setBackend(Backend{Wakeable: true, Endpoints: []netip.AddrPort{f.pod(echo("a"))}})
		for range maxWaitingPerBackend {
			if r := <-done; r.body != "order" || time.Since(start) != 0 {
				t.Fatalf("waiting request returned %+v after %v, want the echoed body immediately", r, time.Since(start))
			}
		}

		f.setBackend(Backend{Wakeable: true})
		go func() { done <- f.get("/") }()
		synctest.Wait()
		f.apply(Update{Backends: map[string]*Backend{web: nil}})
		f.want(<-done, 503)
		if time.Since(start) != 0 || f.waiting.Load() != 0 {
			t.Errorf("after deleting the backend: the request waited for %v and %d are still waiting, want 0 and 0", time.Since(start), f.waiting.Load())
		}
	})
}

func TestWakeWaitsForPort(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{})
		// Use the address that the next listener will get.
		f.setBackend(Backend{Wakeable: true, Endpoints: []netip.AddrPort{netip.AddrPortFrom(f.safe.Addr().Next(), 80)}})
		done := make(chan reply)
		go func() { done <- f.do("POST", "/", strings.NewReader("order")) }()
		time.Sleep(10 * time.Second)
		f.pod(echo("a"))
		f.want(<-done, 200)
	})
}
