package identity

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"
)

// ProtoMirror is the protocol of mirrored volumes. The Mux passes its connections to another
// process before the handshake, so that they outlive the agent.
const ProtoMirror = "skein-mirror"

// A Delegation lets another process on this node use ProtoMirror as the node. It contains the
// node's private key.
type Delegation struct {
	Key         ed25519.PrivateKey `json:"key"`
	Certificate [][]byte           `json:"certificate"`
	CA          []byte             `json:"ca"`
	ALPN        string             `json:"alpn"`
}

// Delegation returns a Delegation that is valid as long as the current certificate.
func (id *Identity) Delegation() Delegation {
	return Delegation{Key: id.key, Certificate: id.cert.Load().Certificate, CA: id.ca.Raw, ALPN: ProtoMirror + id.Generation().suffix()}
}

func (d Delegation) config(peerUsage x509.ExtKeyUsage, verify Verify) *tls.Config {
	c := baseTLSConfig()
	c.ServerName = ServerName
	c.NextProtos = []string{d.ALPN}
	// checkPeer verifies the certificate.
	c.InsecureSkipVerify = true
	c.ClientAuth = tls.RequireAnyClientCert
	c.DynamicRecordSizingDisabled = true
	c.Certificates = []tls.Certificate{{Certificate: d.Certificate, PrivateKey: d.Key}}
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol != d.ALPN {
			return fmt.Errorf("peer negotiated protocol %q, expected %q", s.NegotiatedProtocol, d.ALPN)
		}
		ca, err := x509.ParseCertificate(d.CA)
		if err == nil {
			_, err = (&Identity{ca: ca, now: time.Now}).checkPeer(s, peerUsage, ProtoMirror, verify)
		}
		return err
	}
	return c
}

// Dial connects to the node at addr. verify must check that it is the intended node.
func (d Delegation) Dial(ctx context.Context, addr string, verify Verify) (*Conn, error) {
	t, err := dialTLS(ctx, TCPDialer(), addr, d.config(x509.ExtKeyUsageServerAuth, verify))
	if err != nil {
		return nil, err
	}
	return newConn(t, ProtoMirror, nil), nil
}

// Accept performs the handshake on a connection that a Mux has handed off.
func (d Delegation) Accept(ctx context.Context, conn net.Conn, received []byte, verify Verify) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	t := tls.Server(&replayedConn{conn, received}, d.config(x509.ExtKeyUsageClientAuth, verify))
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return newConn(t, ProtoMirror, nil), nil
}

// A replayedConn returns bytes that were already read before it reads more.
type replayedConn struct {
	net.Conn
	received []byte
}

func (c *replayedConn) Read(p []byte) (int, error) {
	if len(c.received) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.received)
	c.received = c.received[n:]
	return n, nil
}

// A HandOff passes a connection to another process, together with the bytes that were read from it.
// The peer has not been authenticated. The caller closes conn.
type HandOff func(conn net.Conn, received []byte) error

// SetHandOff sets the receiver of ProtoMirror connections. Without one, they are refused.
func (m *Mux) SetHandOff(h HandOff) { m.handOff.Store(&h) }

var errHandedOff = errors.New("another process performs the handshake")

func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.recording {
		c.received = append(c.received, p[:n]...)
	}
	return n, err
}

func (c *limitedConn) Write(p []byte) (int, error) {
	if c.muted {
		return 0, errHandedOff
	}
	return c.Conn.Write(p)
}
