package identity

import (
	"context"
	"crypto"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
)

// ALPN names of the protocols served on the agent's port. The client protocols, "h2" and
// "http/1.1", share one listener.
const (
	ProtoRaft   = "skein-raft"
	ProtoGossip = "skein-gossip"
	ProtoNode   = "skein-node" // HTTP/2 with prior knowledge, inside TLS
	ProtoJoin   = "skein-join" // HTTP/1.1 inside TLS
	ProtoClient = "people"     // not an ALPN name; stands for h2, http/1.1 or no ALPN
)

const (
	alpnH2    = "h2"
	alpnHTTP1 = "http/1.1"
)

// nodeProto reports whether a protocol requires a node certificate.
func nodeProto(proto string) bool {
	return proto == ProtoRaft || proto == ProtoGossip || proto == ProtoNode
}

// Conn is a TLS connection on which the peer presented, or was asked for, a certificate. It
// deliberately is not a *tls.Conn and has no ConnectionState method. Otherwise net/http would
// detect TLS and close connections with an ALPN protocol that it does not know.
type Conn struct {
	net.Conn          // a *tls.Conn
	raw      net.Conn // the underlying connection
	proto    string
	peer     string           // the node's name; empty on skein-join
	key      crypto.PublicKey // nil if no certificate was presented

	once    sync.Once
	closed  func()
	refused func() // called if the peer rejects this node; set by the dialer
}

// newConn identifies the peer from a completed handshake. closed, which may be nil, is called once
// when the connection is closed.
func newConn(t *tls.Conn, proto string, closed func()) *Conn {
	c := &Conn{Conn: t, raw: t.NetConn(), proto: proto, closed: closed}
	if g, ok := c.raw.(*limitedConn); ok {
		c.raw = g.Conn
	}
	if certs := t.ConnectionState().PeerCertificates; len(certs) > 0 {
		c.key = certs[0].PublicKey
		if proto != ProtoJoin { // a join certificate's name is not verified
			c.peer = certs[0].Subject.CommonName
		}
	}
	return c
}

// Peer returns the name of the peer node.
func (c *Conn) Peer() string { return c.peer }

// PeerKey returns the public key that the peer authenticated with.
func (c *Conn) PeerKey() crypto.PublicKey { return c.key }

// Protocol returns the negotiated protocol.
func (c *Conn) Protocol() string { return c.proto }

// abort closes the connection without a TLS close_notify, which could block on a peer that has
// stopped reading.
func (c *Conn) abort() {
	_ = c.raw.Close()
	_ = c.Close()
}

// Read calls refused if the peer sends an alert. In TLS 1.3, a client learns that its certificate
// was rejected only after its handshake has completed.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	var op *net.OpError
	if err != nil && c.refused != nil && errors.As(err, &op) && op.Op == "remote error" {
		c.refused()
	}
	return n, err
}

// Close closes the connection. It may be called more than once.
func (c *Conn) Close() error {
	if c.proto == ProtoMirror {
		return c.raw.Close() // fencing must not wait until a close_notify has been sent
	}
	err := c.Conn.Close()
	c.once.Do(func() {
		if c.closed != nil {
			c.closed()
		}
	})
	return err
}

type connKey struct{}

// ConnContext implements http.Server.ConnContext, so that handlers can use PeerName and PeerKey.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if own, ok := c.(*Conn); ok {
		return context.WithValue(ctx, connKey{}, own)
	}
	return ctx
}

// PeerName returns the name in the requesting node's certificate, or "" if there is no verified
// certificate.
func PeerName(ctx context.Context) string {
	if c, ok := ctx.Value(connKey{}).(*Conn); ok {
		return c.peer
	}
	return ""
}

// PeerKey returns the public key that the caller authenticated with on skein-node or skein-join, or
// nil.
func PeerKey(ctx context.Context) crypto.PublicKey {
	if c, ok := ctx.Value(connKey{}).(*Conn); ok {
		return c.key
	}
	return nil
}

// limitKey returns the key for per-host limits: an IPv4 address, an IPv6 /64 prefix, or the address
// string on other networks.
func limitKey(addr net.Addr) string {
	ap, err := netip.ParseAddrPort(addr.String())
	if err != nil {
		return addr.String()
	}
	ip := ap.Addr().Unmap().WithZone("")
	if ip.Is6() {
		if p, err := ip.Prefix(64); err == nil {
			return p.String()
		}
	}
	return ip.String()
}
