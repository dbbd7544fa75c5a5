//go:build kernel

package network

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// isIdle reports whether WaitIdle returns for the current connections. While a request is pending
// it uses a short timeout, because WaitIdle would otherwise succeed after responseTimeout.
func isIdle(t *testing.T, p *Namespaces, name string) bool {
	t.Helper()
	timeout := time.Minute
	inside(t, p, name, []Kind{Net}, func() error {
		socket, err := nl.GetNetlinkSocketAt(netns.None(), netns.None(), unix.NETLINK_SOCK_DIAG)
		if err != nil {
			return err
		}
		defer socket.Close()
		all, err := tcpSockets(socket, listening|connected)
		if hasPending(all, map[uint64]bool{}) {
			timeout = 50 * time.Millisecond
		}
		return err
	})
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	err := p.WaitIdle(ctx, name)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("WaitIdle() = %v", err)
	}
	return err == nil
}

// listenInPod pins a network namespace and listens in it.
func listenInPod(t *testing.T, network, addr string) (*Namespaces, net.Listener) {
	t.Helper()
	p := open(t)
	if err := p.Set(Spec{Name: "a", Hostname: "a"}); err != nil {
		t.Fatal(err)
	}
	var ln net.Listener
	inside(t, p, "a", []Kind{Net}, func() (err error) {
		ln, err = net.Listen(network, addr)
		return err
	})
	if ln == nil {
		t.FailNow()
	}
	t.Cleanup(func() { _ = ln.Close() })
	return p, ln
}

func dialAndSend(t *testing.T, p *Namespaces, data string) net.Conn {
	t.Helper()
	conn, err := p.Dial(t.Context(), "a", "tcp", "127.0.0.1:7")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if _, err := io.WriteString(conn, data); err != nil {
		t.Fatal(err)
	}
	return conn
}

func accept(t *testing.T, ln net.Listener) net.Conn {
	t.Helper()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func readN(t *testing.T, conn net.Conn, n int) {
	t.Helper()
	if _, err := io.ReadFull(conn, make([]byte, n)); err != nil {
		t.Fatal(err)
	}
}

func respond(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := io.WriteString(conn, "yes"); err != nil {
		t.Fatal(err)
	}
}

func TestWaitIdle(t *testing.T) {
	t.Parallel()
	for name, listen := range map[string][2]string{"IPv4": {"tcp4", "127.0.0.1:7"}, "dual stack": {"tcp", ":7"}} {
		t.Run(name, func(t *testing.T) {
			p, ln := listenInPod(t, listen[0], listen[1])
			if !isIdle(t, p, "a") {
				t.Error("not idle without connections")
			}
			client := dialAndSend(t, p, "")
			if isIdle(t, p, "a") {
				t.Error("idle with a connection that has not been accepted")
			}
			conn := accept(t, ln)
			if isIdle(t, p, "a") {
				t.Error("idle with a connection that has not sent anything yet")
			}
			_, _ = io.WriteString(client, "hello")
			readN(t, conn, 4)
			if isIdle(t, p, "a") {
				t.Error("idle with a partly read request")
			}
			readN(t, conn, 1)
			if isIdle(t, p, "a") {
				t.Error("idle with a request that was read but not answered")
			}
			respond(t, conn)
			if !isIdle(t, p, "a") {
				t.Error("not idle after the response")
			}
		})
	}
}

func TestWaitIdleWithSlowResponse(t *testing.T) {
	t.Parallel()
	p, ln := listenInPod(t, "tcp", ":7")
	start := time.Now()
	dialAndSend(t, p, "hello")
	conn := accept(t, ln)
	ctx, cancel := context.WithTimeout(t.Context(), responseTimeout+responseTimeout/4)
	defer cancel()
	if err := p.WaitIdle(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("with an unread request: got %v, want a timeout", err)
	}
	readN(t, conn, 5)
	if !isIdle(t, p, "a") {
		t.Errorf("not idle %v after a request that was read", time.Since(start))
	}
}

func TestWaitIdleIgnoresOutgoingConnections(t *testing.T) {
	t.Parallel()
	p, ln := listenInPod(t, "tcp", ":7")
	dialAndSend(t, p, "") // the client never reads the response
	respond(t, accept(t, ln))
	if !isIdle(t, p, "a") {
		t.Error("WaitIdle() timed out, want the namespace to be idle")
	}
}

// Some programs keep connections open long after the client has closed them.
func TestWaitIdleIgnoresUnreadFIN(t *testing.T) {
	t.Parallel()
	p, ln := listenInPod(t, "tcp", ":7")
	client := dialAndSend(t, p, "hello")
	conn := accept(t, ln)
	readN(t, conn, 5)
	respond(t, conn)
	readN(t, client, 3)
	_ = client.Close()
	if !isIdle(t, p, "a") {
		t.Error("WaitIdle() timed out, want the namespace to be idle")
	}
}

func BenchmarkWaitIdle(b *testing.B) {
	p, err := Open(b.TempDir() + "/ns")
	if err != nil {
		b.Fatal(err)
	}
	if err := p.Set(Spec{Name: "a", Hostname: "a"}); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := p.WaitIdle(b.Context(), "a"); err != nil {
			b.Fatal(err)
		}
	}
	if err := errors.Join(p.Remove("a"), p.Close()); err != nil {
		b.Error(err)
	}
}
