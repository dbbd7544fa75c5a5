package lab

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// Lab nodes have no access to the host's network, so agents pull images through an egress proxy.
// The proxy is a Unix socket in the lab's directory. The forwarder handles CONNECT requests (RFC
// 9110, section 9.3.6) on the socket by dialing from the host. Containers cannot reach the socket.

const (
	egressSocket = "egress.sock"
	// egressConns limits concurrent outgoing connections.
	egressConns = 256
	// egressTimeout limits both reading a request and dialing its target.
	egressTimeout = 10 * time.Second
)

func (l *Lab) egress() string { return filepath.Join(l.dir, egressSocket) }

// egressProxy serves a lab's egress socket.
type egressProxy struct {
	log   *slog.Logger
	slots *semaphore.Weighted
}

// listenEgress creates the egress socket, accessible only to root.
func listenEgress(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	return ln, nil
}

// serve accepts connections on ln until ctx is done.
func (e *egressProxy) serve(ctx context.Context, ln net.Listener) error {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	var conns sync.WaitGroup
	defer conns.Wait()
	for {
		if err := e.slots.Acquire(ctx, 1); err != nil {
			return nil
		}
		c, err := ln.Accept()
		if err != nil {
			e.slots.Release(1)
			switch {
			case ctx.Err() != nil:
				return nil
			case errors.Is(err, net.ErrClosed):
				return err
			}
			e.log.Warn("accept failed", "err", err)
			sleep(ctx, pollInterval)
			continue
		}
		conns.Go(func() {
			defer e.slots.Release(1)
			e.handle(ctx, c)
		})
	}
}

// handle reads one CONNECT request and then copies data in both directions.
func (e *egressProxy) handle(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()
	defer context.AfterFunc(ctx, func() { _ = client.Close() })()
	_ = client.SetDeadline(time.Now().Add(egressTimeout))
	reader := bufio.NewReader(client)
	req, err := http.ReadRequest(reader)
	if err != nil {
		return // the client disconnected
	}
	out, err := e.dial(ctx, req)
	if err != nil {
		_, _ = fmt.Fprintf(client, "HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\n\r\n%s\n", err)
		return
	}
	defer func() { _ = out.Close() }()
	defer context.AfterFunc(ctx, func() { _ = out.Close() })()
	if _, err := fmt.Fprint(client, "HTTP/1.1 200 Connection Established\r\n\r\n"); err != nil {
		return
	}
	_ = client.SetDeadline(time.Time{})
	var wg sync.WaitGroup
	wg.Go(func() { pipe(out, bufferedConn{client, reader}) })
	wg.Go(func() { pipe(client, out) })
	wg.Wait()
}

// bufferedConn is a connection whose reads go through a bufio.Reader that may already hold data.
type bufferedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (b bufferedConn) Read(p []byte) (int, error) { return b.reader.Read(p) }

// CloseWrite shuts down the writing side of the connection.
func (b bufferedConn) CloseWrite() error {
	half, ok := b.Conn.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	return half.CloseWrite()
}

func (e *egressProxy) dial(ctx context.Context, req *http.Request) (net.Conn, error) {
	host, port, err := net.SplitHostPort(req.RequestURI)
	if req.Method != http.MethodConnect || err != nil {
		return nil, fmt.Errorf("only CONNECT host:port is supported, got %s %.100q", req.Method, req.RequestURI)
	}
	ctx, cancel := context.WithTimeout(ctx, egressTimeout)
	defer cancel()
	addrs, err := resolveAllowed(ctx, host)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, addr := range addrs {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(addr.String(), port))
		if err == nil {
			return c, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// resolveAllowed resolves host once and returns the addresses that may be dialed. Loopback
// addresses are allowed only if host is an IP literal or "localhost", as in localhost:5000/web.
// They are not allowed for any other name that resolves to loopback.
func resolveAllowed(ctx context.Context, host string) ([]netip.Addr, error) {
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	_, parseErr := netip.ParseAddr(host)
	allowLoopback := parseErr == nil || host == "localhost"
	var out []netip.Addr
	for _, a := range all {
		a = a.Unmap()
		if a.IsGlobalUnicast() || a.IsLoopback() && allowLoopback {
			out = append(out, a)
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s has no allowed address: %v", host, all)
	}
	return out, nil
}

// Egress returns a dial function that connects through the egress proxy at socket. Dial errors
// include the proxy's message.
func Egress(socket string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (_ net.Conn, err error) {
		c, err := new(net.Dialer).DialContext(ctx, "unix", socket)
		if err != nil {
			return nil, fmt.Errorf("connect to the lab's egress proxy: %w", err)
		}
		defer func() {
			if err != nil {
				_ = c.Close()
			}
		}()
		stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
		defer stop()
		if _, err := fmt.Fprintf(c, "CONNECT %s HTTP/1.1\r\nHost: %s\r\n\r\n", addr, addr); err != nil {
			return nil, err
		}
		reader := bufio.NewReaderSize(c, 4<<10)
		res, err := http.ReadResponse(reader, &http.Request{Method: http.MethodConnect})
		if err != nil {
			return nil, fmt.Errorf("dial %s: %w", addr, err)
		}
		defer res.Body.Close() // the body of a CONNECT response is empty; this does not close the tunnel
		if res.StatusCode != http.StatusOK {
			reason, _ := io.ReadAll(io.LimitReader(res.Body, 1<<10))
			return nil, fmt.Errorf("dial %s: %s", addr, bytes.TrimSpace(reason))
		}
		return bufferedConn{c, reader}, nil
	}
}
