package identity

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestMuxRoutesProtocols(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		for _, proto := range []string{ProtoRaft, ProtoGossip, ProtoNode, ProtoJoin, ProtoClient} {
			p.echo(proto)
		}
		d := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.2"))
		for _, proto := range []string{ProtoRaft, ProtoGossip, ProtoNode} {
			c, err := d.Dial(t.Context(), "n1", proto, "n1")
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(c)
			if want := proto + " is n2"; string(got) != want || err != nil {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
			if c.Peer() != "n1" || c.Protocol() != proto || Fingerprint(c.PeerKey()) != Fingerprint(p.id.Public()) {
				t.Errorf("dialer reports the wrong peer, protocol or key (peer %s)", c.Peer())
			}
			_ = c.Close()
		}
		for _, tt := range []struct {
			offer      []string
			want, alpn string
		}{
			{[]string{ProtoJoin}, "skein-join is anonymous", ProtoJoin},
			{[]string{"h2", "http/1.1"}, "people is anonymous", "h2"},
			{[]string{"http/1.1", "h2"}, "people is anonymous", "h2"},
			{[]string{"http/1.1"}, "people is anonymous", "http/1.1"},
			{[]string{"spdy/3", "http/1.1"}, "people is anonymous", "http/1.1"},
			{nil, "people is anonymous", ""},
		} {
			alpn := "none"
			got, err := p.dialAndRead(&tls.Config{RootCAs: caPool(p.id), NextProtos: tt.offer, VerifyConnection: func(s tls.ConnectionState) error {
				alpn = s.NegotiatedProtocol
				return nil
			}})
			if got != tt.want || alpn != tt.alpn {
				t.Errorf("offer %q: got %q over %q, %v, want %q over %q", tt.offer, got, alpn, err, tt.want, tt.alpn)
			}
		}
	})
}

func TestMuxRefuses(t *testing.T) {
	pair := func(id *Identity) []tls.Certificate { return []tls.Certificate{*id.cert.Load()} }
	for name, config := range map[string]func(p *port) *tls.Config{
		"raft without a certificate": func(*port) *tls.Config { return &tls.Config{NextProtos: []string{ProtoRaft}} },
		"node protocol without a certificate": func(*port) *tls.Config {
			return &tls.Config{NextProtos: []string{ProtoNode}}
		},
		"node of another cluster": func(p *port) *tls.Config {
			return &tls.Config{NextProtos: []string{ProtoGossip}, Certificates: pair(newCluster(p.t, "c2").node("n2"))}
		},
		"node of another cluster with the same ID": func(p *port) *tls.Config {
			return &tls.Config{NextProtos: []string{ProtoGossip}, Certificates: pair(newCluster(p.t, "c1").node("n2"))}
		},
		"self-signed certificate": func(p *port) *tls.Config {
			cert, err := selfSigned(newKey(p.t), "n1", time.Now())
			if err != nil {
				p.t.Fatal(err)
			}
			return &tls.Config{NextProtos: []string{ProtoRaft}, Certificates: []tls.Certificate{*cert}}
		},
		"key not enrolled": func(p *port) *tls.Config {
			stale := p.node("n2")
			p.node("n2") // enrolls another key under this name
			return &tls.Config{NextProtos: []string{ProtoNode}, Certificates: pair(stale)}
		},
		"expired certificate": func(p *port) *tls.Config {
			id := p.node("n2")
			time.Sleep(certificateLifetime + time.Hour) // virtual time
			return &tls.Config{NextProtos: []string{ProtoNode}, Certificates: pair(id)}
		},
		"two node protocols": func(p *port) *tls.Config {
			return &tls.Config{NextProtos: []string{ProtoRaft, ProtoGossip}, Certificates: pair(p.node("n2"))}
		},
		"node and client protocols": func(p *port) *tls.Config {
			return &tls.Config{NextProtos: []string{"h2", ProtoNode}, Certificates: pair(p.node("n2"))}
		},
		"join and client protocols":        func(*port) *tls.Config { return &tls.Config{NextProtos: []string{ProtoJoin, "http/1.1"}} },
		"duplicate protocol":               func(*port) *tls.Config { return &tls.Config{NextProtos: []string{ProtoJoin, ProtoJoin}} },
		"unknown skein protocol":           func(*port) *tls.Config { return &tls.Config{NextProtos: []string{"skein-later"}} },
		"unsupported protocol":             func(*port) *tls.Config { return &tls.Config{NextProtos: []string{"h3"}} },
		"TLS 1.2":                          func(*port) *tls.Config { return &tls.Config{NextProtos: []string{"h2"}, MaxVersion: tls.VersionTLS12} },
		"client listener name as protocol": func(*port) *tls.Config { return &tls.Config{NextProtos: []string{ProtoClient}} },
	} {
		t.Run(name, func(t *testing.T) {
			withMux(t, func(t *testing.T, p *port) {
				for _, proto := range []string{ProtoRaft, ProtoGossip, ProtoNode, ProtoJoin, ProtoClient} {
					p.echo(proto)
				}
				c := config(p)
				c.InsecureSkipVerify = true // the server must be the one to reject
				got, err := p.dialAndRead(c)
				var alert *net.OpError
				if got != "" || !errors.As(err, &alert) || alert.Op != "remote error" {
					t.Errorf("got %q, %v, want a TLS alert", got, err)
				}
			})
		})
	}
}

func TestMuxRepliesToPlainHTTP(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.echo(ProtoClient)
		for first, want := range map[string]string{
			"GET / HTTP/1.1\r\nHost: skein\r\n\r\n":    "this port requires TLS",
			"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n":         "this port requires TLS",
			"SSH-2.0-OpenSSH_9.2\r\n":                  "",
			"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00": "",
		} {
			c, err := p.from("10.0.0.9")(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			go func() { _, _ = io.WriteString(c, first) }()
			got, _ := io.ReadAll(c)
			if (want == "") != (len(got) == 0) || !strings.Contains(string(got), want) {
				t.Errorf("request %q: got %q, want %q", first, got, want)
			}
			_ = c.Close()
		}
	})
}

func TestMuxRejectsClosedProtocol(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		d := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.2"))
		try := func() error {
			c, err := d.Dial(t.Context(), "n1", ProtoRaft, "n1")
			if err != nil {
				return err
			}
			_ = c.Close() // ignore the reply
			return nil
		}
		if try() == nil {
			t.Error("Raft was served without a listener")
		}
		l := p.mux.Listener(ProtoRaft)
		if err := errors.Join(l.Close(), l.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after Close: got %v, want net.ErrClosed", err)
		}
		if try() == nil {
			t.Error("Raft was served after its listener closed")
		}
		p.echo(ProtoRaft)
		if err := try(); err != nil {
			t.Errorf("after listening again: %v", err)
		}
	})
}

func TestRecheckDisconnectsRemovedNodes(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		l := p.mux.Listener(ProtoNode)
		reads := map[string]chan error{}
		for _, name := range []string{"n2", "n3"} {
			local, err := NewDialer(p.node(name), p.verify, p.from("10.0.0.2")).Dial(t.Context(), "n1", ProtoNode, "n1")
			if err != nil {
				t.Fatal(err)
			}
			remote, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = remote.Close(); _ = local.Close() }()
			reads[name] = make(chan error, 1)
			go func() {
				_, err := local.Read(make([]byte, 1))
				reads[name] <- err
			}()
		}
		p.enroll("n2", "")
		p.mux.Recheck()
		synctest.Wait()
		if len(reads["n2"]) != 1 {
			t.Error("removed node's connection is still open")
		}
		if len(reads["n3"]) != 0 {
			t.Errorf("remaining node's connection was closed: %v", <-reads["n3"])
		}
	})
}

func TestMuxStopsOnCancel(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		l := p.mux.Listener(ProtoNode)
		c, err := NewDialer(p.node("n2"), p.verify, p.from("10.0.0.2")).Dial(t.Context(), "n1", ProtoNode, "n1")
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := l.Accept() // never closed by the test
		if err != nil {
			t.Fatal(err)
		}
		pending, err := p.from("10.0.0.8")(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if err := p.stop(); err != nil {
			t.Errorf("Run: %v", err)
		}
		if d := time.Since(start); d > 0 {
			t.Errorf("stopping took %v, want 0", d)
		}
		for name, conn := range map[string]net.Conn{"node connection (client end)": c, "node connection (server end)": accepted, "pending handshake": pending} {
			if _, err := conn.Read(make([]byte, 1)); err == nil {
				t.Errorf("%s is still open", name)
			}
		}
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after stop: got %v, want net.ErrClosed", err)
		}
		if _, err := p.mux.Listener(ProtoRaft).Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept on a listener created after stop: got %v, want net.ErrClosed", err)
		}
		_ = c.Close()
	})
}

// A flakyNet fails Accept a number of times before it succeeds.
type flakyNet struct {
	*memNet
	failures int
}

func (n *flakyNet) Accept() (net.Conn, error) {
	if n.failures > 0 {
		n.failures--
		return nil, errors.New("too many open files")
	}
	return n.memNet.Accept()
}

func TestMuxRetriesAccept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "c1")
		n := &flakyNet{memNet: newMemNet(), failures: 12}
		m := NewMux(n, c.node("n1"), c.verify, slog.New(slog.DiscardHandler))
		start := time.Now()
		done := make(chan error)
		go func() { done <- m.Run(t.Context()) }()
		conn, err := n.from("10.0.0.2")(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		if d := time.Since(start); d < time.Second || d > 10*time.Second {
			t.Errorf("12 failures delayed the connection by %v, want 1s to 10s", d)
		}
		_ = conn.Close()
		_ = n.Close()
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			t.Errorf("Run on a closed port: got %v, want net.ErrClosed", err)
		}
	})
}

func TestDialRefuses(t *testing.T) {
	withMux(t, func(t *testing.T, p *port) {
		p.echo(ProtoNode)
		n2 := p.node("n2")
		dial := func(id *Identity, verify Verify, proto, want string) error {
			c, err := NewDialer(id, verify, p.from("10.0.0.2")).Dial(t.Context(), "n1", proto, want)
			if err == nil {
				_ = c.Close()
			}
			return err
		}
		other := newCluster(t, "c2")
		for name, tt := range map[string]struct {
			err  error
			want string
		}{
			"wrong node":                  {dial(n2, p.verify, ProtoNode, "n3"), `peer is node "n1", expected "n3"`},
			"node of another cluster":     {dial(other.node("n1"), other.verify, ProtoNode, "n1"), "unknown authority"},
			"node not enrolled":           {dial(n2, newCluster(t, "c1").verify, ProtoNode, "n1"), errNotEnrolled.Error()},
			"non-node protocol":           {dial(n2, p.verify, "h2", "n1"), "not a node protocol"},
			"protocol without a listener": {dial(n2, p.verify, ProtoRaft, "n1"), "remote error"},
		} {
			if tt.err == nil || !strings.Contains(tt.err.Error(), tt.want) {
				t.Errorf("%s: got %v, want %q", name, tt.err, tt.want)
			}
		}
	})
}

func TestDialHandshakeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "c1")
		_, remote := net.Pipe()
		defer func() { _ = remote.Close() }()
		silent := func(context.Context, string, string) (net.Conn, error) { return remote, nil }
		start := time.Now()
		if _, err := NewDialer(c.node("n1"), c.verify, silent).Dial(t.Context(), "n2", ProtoRaft, "n2"); err == nil {
			t.Error("dialing a silent peer succeeded")
		}
		if d := time.Since(start); d != handshakeTimeout {
			t.Errorf("Dial took %v, want %v", d, handshakeTimeout)
		}
	})
}

// Nodes open empty connections as liveness probes, many per second if the host is slow. These must
// not be logged.
func TestMuxDoesNotLogProbes(t *testing.T) {
	for first, logged := range map[string]bool{"": false, "SSH-2.0-OpenSSH_9.2\r\n": true} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			n := newMemNet()
			c := newCluster(t, "c1")
			m := NewMux(n, c.node("n1"), c.verify, slog.New(slog.NewTextHandler(&log, nil)))
			done := make(chan error)
			go func() { done <- m.Run(t.Context()) }()
			conn, err := n.from("10.0.0.2")(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			if first != "" {
				go func() { _, _ = io.WriteString(conn, first) }()
				_, _ = io.ReadAll(conn)
			}
			_ = conn.Close()
			synctest.Wait()
			_ = n.Close()
			<-done
			if got := strings.Contains(log.String(), "connection refused"); got != logged {
				t.Errorf("input %q: got log %q, want a logged refusal = %t", first, log.String(), logged)
			}
		})
	}
}
