package identity

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
)

// Dialer connects to other nodes.
type Dialer struct {
	id     *Identity
	verify Verify
	base   DialFunc

	// Refused is called with the address of a peer that responds but rejects this node. That
	// happens if the peer is in a different generation, or if this node was removed from the
	// cluster. Refused must not block. Optional.
	Refused func(addr string)
}

// NewDialer returns a Dialer that connects through base and checks each peer with verify.
func NewDialer(id *Identity, verify Verify, base DialFunc) *Dialer {
	return &Dialer{id: id, verify: verify, base: base}
}

// Dial connects to the node wantName at addr, using a node protocol. It fails if a different node
// responds, even with a valid certificate. An empty wantName accepts any node of the cluster. With
// TLS 1.3, a rejection by the peer is reported only by the first Read.
func (d *Dialer) Dial(ctx context.Context, addr, proto, wantName string) (*Conn, error) {
	if !nodeProto(proto) {
		return nil, fmt.Errorf("dial node %s: %q is not a node protocol", wantName, proto)
	}
	connected := false
	base := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := d.base(ctx, network, addr)
		connected = err == nil
		return c, err
	}
	t, err := dialTLS(ctx, base, addr, d.id.clientConfig(proto, wantName, d.verify))
	if err != nil {
		if connected && d.Refused != nil && ctx.Err() == nil {
			d.Refused(addr)
		}
		return nil, fmt.Errorf("dial node %s at %s: %w", wantName, addr, err)
	}
	c := newConn(t, proto, nil)
	if d.Refused != nil {
		c.refused = func() { d.Refused(addr) }
	}
	return c, nil
}

func dialTLS(ctx context.Context, base DialFunc, addr string, config *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	c, err := base(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	t := tls.Client(c, config)
	if err := t.HandshakeContext(ctx); err != nil {
		_ = c.Close() // return the handshake error instead
		return nil, err
	}
	return t, nil
}

var _ net.Conn = (*Conn)(nil)
