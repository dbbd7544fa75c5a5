package router

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// A slowReadConn reports a closed peer to writers as TCP does, and to readers only later.
type slowReadConn struct{ net.Conn }

func (c slowReadConn) Read(p []byte) (int, error) {
	defer time.Sleep(time.Millisecond)
	return c.Conn.Read(p)
}

func (c slowReadConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, io.ErrClosedPipe) {
		err = syscall.EPIPE
	}
	return n, err
}

func TestEarlyResponseToUpload(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		dial := f.dial
		f.dial = func(d *net.Dialer, ctx context.Context, network, address string) (net.Conn, error) {
			c, err := dial(d, ctx, network, address)
			return slowReadConn{c}, err
		}
		f.expose(route.Options{}, f.rawPod(func(c *wire, header string) {
			if strings.Contains(header, "/refuse") {
				c.send("HTTP/1.1 413 Too Large\r\nContent-Length: 4\r\n\r\nfull")
			}
		}))
		large := strings.Repeat("x", 4*maxReplayBytes)
		for _, method := range []string{"POST", "PUT"} {
			if r := f.do(method, "/refuse", strings.NewReader(large)); r.status != 413 || r.body != "full" {
				t.Errorf("%s: got %+v, want the backend's response", method, r)
			}
			f.want(f.do(method, "/crash", strings.NewReader(large)), 502)
		}
	})
}

// A distantConn holds back its second request until the peer has closed the connection, and reports
// the end of the stream only afterward. The two then appear to have crossed on the network.
type distantConn struct {
	*net.TCPConn
	writes            int
	sending           chan<- struct{}
	sawEOF, requested chan struct{}
}

func (c *distantConn) Write(p []byte) (int, error) {
	c.writes++
	if c.writes == 2 {
		c.sending <- struct{}{}
		<-c.sawEOF
		defer close(c.requested)
	}
	return c.TCPConn.Write(p)
}

func (c *distantConn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	if errors.Is(err, io.EOF) {
		close(c.sawEOF)
		<-c.requested
	}
	return n, err
}

func TestPostThatCrossesCloseIsRetried(t *testing.T) {
	t.Parallel()
	s := New(Config{AllowLoopback: true})
	sending := make(chan struct{}, 1)
	var dials atomic.Int32
	s.dial = func(d *net.Dialer, ctx context.Context, network, address string) (net.Conn, error) {
		c, err := d.DialContext(ctx, network, address)
		if err != nil || dials.Add(1) > 1 {
			return c, err
		}
		return &distantConn{TCPConn: c.(*net.TCPConn), sending: sending, sawEOF: make(chan struct{}), requested: make(chan struct{})}, nil
	}
	f := (&fixture{Server: s, t: t}).start()
	f.expose(route.Options{}, f.rawPod(func(c *wire, header string) {
		c.send("HTTP/1.1 204 No Content\r\n\r\n")
		if strings.HasPrefix(header, "GET") {
			select {
			case <-sending:
			case <-t.Context().Done():
			}
		}
	}))
	f.backends[web].state.Load().endpoints[0].transport(route.HTTP).IdleConnTimeout = 0 // however slow the test runs
	f.want(f.get("/"), 204)
	f.want(f.do("POST", "/", nil), 204)
}

func TestReceivedPostIsNotRepeated(t *testing.T) {
	t.Parallel()
	for name, linger := range map[string]int{"close": -1, "reset": 0} {
		f := newFixture(t, Config{})
		var orders atomic.Int32
		f.expose(route.Options{}, f.rawPod(func(c *wire, header string) {
			for ; strings.HasPrefix(header, "GET"); header = c.header() {
				c.send("HTTP/1.1 204 No Content\r\n\r\n")
			}
			if header != "" {
				orders.Add(1)
			}
			c.Conn.(*net.TCPConn).SetLinger(linger)
		}))
		for range 20 { // the kernel then delays its acknowledgments
			f.want(f.get("/"), 204)
		}

		f.want(f.do("POST", "/", nil), 502)
		if orders.Load() != 1 {
			t.Errorf("%s: the POST reached the backend %d times, want once", name, orders.Load())
		}
	}
}
