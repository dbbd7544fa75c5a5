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

// quiet reports whether Quiet returns for the connections as they are now. The timeout is short
// only while a request is pending, since Quiet would otherwise outwait the request.
func quiet(t *testing.T, p *Namespaces, name string) bool {
	t.Helper()
	timeout := time.Minute
	inside(t, p, name, []Kind{Net}, func() error {
		socket, err := nl.GetNetlinkSocketAt(netns.None(), netns.None(), unix.NETLINK_SOCK_DIAG)
		if err != nil {
			return err
		}
		defer socket.Close()
		all, err := tcpSockets(socket, listening|connected)
		if waiting(all, map[uint64]bool{}) {
			timeout = 50 * time.Millisecond
		}
		return err
	})
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	err := p.Quiet(ctx, name)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("quiet: %v", err)
	}
	return err == nil
}

// served pins a network where a program listens on port 7.
func served(t *testing.T, network, addr string) (*Namespaces, net.Listener) {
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

func dialed(t *testing.T, p *Namespaces, says string) net.Conn {
	t.Helper()
	conn, err := p.Dial(t.Context(), "a", "tcp", "127.0.0.1:7")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if _, err := io.WriteString(conn, says); err != nil {
		t.Fatal(err)
	}
	return conn
}

func accepted(t *testing.T, ln net.Listener) net.Conn {
	t.Helper()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func take(t *testing.T, conn net.Conn, n int) {
	t.Helper()
	if _, err := io.ReadFull(conn, make([]byte, n)); err != nil {
		t.Fatal(err)
	}
}

func answer(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := io.WriteString(conn, "yes"); err != nil {
		t.Fatal(err)
	}
}

func TestANetworkIsQuietOnceAllAreAnswered(t *testing.T) {
	t.Parallel()
	for name, at := range map[string][2]string{"IPv4": {"tcp4", "127.0.0.1:7"}, "IPv4 by IPv6": {"tcp", ":7"}} {
		t.Run(name, func(t *testing.T) {
			p, ln := served(t, at[0], at[1])
			if !quiet(t, p, "a") {
				t.Error("nobody came, and it is not quiet")
			}
			client := dialed(t, p, "")
			if quiet(t, p, "a") {
				t.Error("quiet with a connection that nobody has accepted")
			}
			conn := accepted(t, ln)
			if quiet(t, p, "a") {
				t.Error("quiet with a connection that has said nothing yet")
			}
			_, _ = io.WriteString(client, "hello")
			take(t, conn, 4)
			if quiet(t, p, "a") {
				t.Error("quiet with half a request read")
			}
			take(t, conn, 1)
			if quiet(t, p, "a") {
				t.Error("quiet with a request that was read and not answered")
			}
			answer(t, conn)
			if !quiet(t, p, "a") {
				t.Error("all are answered, and it is not quiet")
			}
		})
	}
}

func TestAnAnswerMayTakeLongerThanAnybodyWaits(t *testing.T) {
	t.Parallel()
	p, ln := served(t, "tcp", ":7")
	began := time.Now()
	dialed(t, p, "hello")
	conn := accepted(t, ln)
	ctx, cancel := context.WithTimeout(t.Context(), quietAnswer+quietAnswer/4)
	defer cancel()
	if err := p.Quiet(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("with a request that nobody reads: %v", err)
	}
	take(t, conn, 5)
	if !quiet(t, p, "a") {
		t.Errorf("not quiet %v after a request that was read", time.Since(began))
	}
}

func TestWhatAPodItselfAsksForDoesNotCount(t *testing.T) {
	t.Parallel()
	p, ln := served(t, "tcp", ":7")
	dialed(t, p, "") // its answer is never read
	answer(t, accepted(t, ln))
	if !quiet(t, p, "a") {
		t.Error("not quiet")
	}
}

// Some programs leave connections open that their client has closed long ago.
func TestAnEndThatNobodyLooksForDoesNotCount(t *testing.T) {
	t.Parallel()
	p, ln := served(t, "tcp", ":7")
	client := dialed(t, p, "hello")
	conn := accepted(t, ln)
	take(t, conn, 5)
	answer(t, conn)
	take(t, client, 3)
	_ = client.Close()
	if !quiet(t, p, "a") {
		t.Error("not quiet")
	}
}

func BenchmarkQuiet(b *testing.B) {
	p, err := Open(b.TempDir() + "/ns")
	if err != nil {
		b.Fatal(err)
	}
	if err := p.Set(Spec{Name: "a", Hostname: "a"}); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := p.Quiet(b.Context(), "a"); err != nil {
			b.Fatal(err)
		}
	}
	if err := errors.Join(p.Remove("a"), p.Close()); err != nil {
		b.Error(err)
	}
}
