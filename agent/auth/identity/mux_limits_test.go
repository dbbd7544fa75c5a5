package identity

import (
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

func TestMuxDoesNotWaitForSlowHandshakes(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.echo(ProtoClient)
		var slow []net.Conn
		for range 5 {
			c, err := p.from("10.0.0.8")(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Close() }()
			slow = append(slow, c)
		}
		start := time.Now()
		if got, err := p.dialAndRead(&tls.Config{RootCAs: caPool(p.id)}); got == "" {
			t.Errorf("client was rejected while slow handshakes were pending: %v", err)
		}
		if d := time.Since(start); d > 0 {
			t.Errorf("client waited %v, want 0", d)
		}
		_, err := slow[0].Read(make([]byte, 1))
		if d := time.Since(start); err == nil || d != handshakeTimeout {
			t.Errorf("slow client was disconnected after %v with %v, want %v", d, err, handshakeTimeout)
		}
	})
}

func TestMuxLimitsHandshakesPerHost(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.echo(ProtoClient)
		var flood []net.Conn
		defer func() {
			for _, c := range flood {
				_ = c.Close()
			}
		}()
		for range maxHandshakesPerHost + 10 {
			c, err := p.from("10.0.0.8")(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			flood = append(flood, c)
		}
		synctest.Wait()
		open := 0
		for _, c := range flood {
			_ = c.SetReadDeadline(time.Now().Add(time.Millisecond))
			var timeout net.Error
			if _, err := c.Read(make([]byte, 1)); errors.As(err, &timeout) && timeout.Timeout() {
				open++
			}
		}
		if open != maxHandshakesPerHost {
			t.Errorf("%d handshakes open from one host, want %d", open, maxHandshakesPerHost)
		}
		if got, err := p.dialAndRead(&tls.Config{RootCAs: caPool(p.id)}); got == "" {
			t.Errorf("another host was refused: %v", err)
		}
	})
}

func TestMuxLimitsJoinsPerHost(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.echo(ProtoJoin)
		join := func() bool {
			got, _ := p.dialAndRead(&tls.Config{RootCAs: caPool(p.id), NextProtos: []string{ProtoJoin}})
			return got != ""
		}
		served := 0
		for range 3 * joinBurst {
			if join() {
				served++
			}
		}
		if served != joinBurst {
			t.Errorf("served %d of %d simultaneous joins, want %d", served, 3*joinBurst, joinBurst)
		}
		time.Sleep(time.Second)
		if !join() {
			t.Error("join was still rejected a second later")
		}
	})
}

func TestJoinLimiterEvictsHosts(t *testing.T) {
	b := joinLimiter{hosts: map[string]*rate.Limiter{}}
	now := time.Now()
	for i := range 3 * maxJoinHosts {
		b.allow(string(rune(i)), now)
		if len(b.hosts) > maxJoinHosts {
			t.Fatalf("tracking %d hosts, want at most %d", len(b.hosts), maxJoinHosts)
		}
	}
}

func TestMuxClosesUnacceptedConnections(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.mux.Listener(ProtoRaft)
		c, err := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.2")).Dial(t.Context(), "n1", ProtoRaft, "n1")
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if _, err := c.Read(make([]byte, 1)); err == nil || time.Since(start) != handshakeTimeout {
			t.Errorf("connection was closed after %v with %v, want an error after %v", time.Since(start), err, handshakeTimeout)
		}
		_ = c.Close()
	})
}

func TestMuxLimitsAnonymousConnections(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.mux.anonymous = newConnLimiter(5, 3)
		l := p.mux.Listener(ProtoClient)
		accepted := make(chan net.Conn, 1)
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				accepted <- c
			}
		}()
		dial := func(host string) (net.Conn, error) {
			raw, err := p.from(host)(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			c := tls.Client(raw, &tls.Config{RootCAs: caPool(p.id), ServerName: ServerName})
			if err := c.HandshakeContext(t.Context()); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = raw.Close() }() // counted until the server closes its end
			synctest.Wait()
			select {
			case remote := <-accepted:
				return remote, nil
			default:
				return nil, errTooManyConns
			}
		}
		var open []net.Conn
		for i, tt := range []struct {
			host string
			want bool
		}{{"10.0.0.1", true}, {"10.0.0.1", true}, {"10.0.0.1", true}, {"10.0.0.1", false}, {"10.0.0.2", true}, {"10.0.0.3", true}, {"10.0.0.4", false}} {
			c, err := dial(tt.host)
			if (err == nil) != tt.want {
				t.Fatalf("connection %d from %s: got %v, want served=%v", i, tt.host, err, tt.want)
			}
			if c != nil {
				open = append(open, c)
			}
		}
		_ = open[0].Close()
		if c, err := dial("10.0.0.1"); err != nil {
			t.Errorf("connection rejected after a slot was freed: %v", err)
		} else {
			open = append(open, c)
		}
		for _, c := range open {
			_ = c.Close()
		}
		if p.mux.anonymous.total != 0 || len(p.mux.anonymous.hosts) != 0 {
			t.Errorf("%d connections counted after all were closed", p.mux.anonymous.total)
		}
		// The limit on anonymous connections does not apply to nodes.
		p.mux.anonymous = newConnLimiter(0, 0)
		p.echo(ProtoNode)
		c, err := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.1")).Dial(t.Context(), "n1", ProtoNode, "n1")
		if err != nil {
			t.Fatalf("a node was refused: %v", err)
		}
		_ = c.Close()
	})
}
