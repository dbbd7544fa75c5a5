package identity

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Verify checks against the current cluster state that the node with this name and key may use a
// protocol: the key must match its Node object, and only Raft members may use Raft. Both ends call
// Verify in every handshake between nodes, after verifying the certificate. It must not block.
type Verify func(name string, key crypto.PublicKey, proto string) error

var (
	errMultipleProtocols = errors.New("a skein protocol cannot be offered together with other protocols")
	errUnknownProtocol   = errors.New("no supported protocol offered")
	errNotServed         = errors.New("protocol is not currently served")
	errWrongGeneration   = errors.New("peer belongs to a different generation of this cluster")
	errTooManyConns      = errors.New("too many open connections")
	errJoinRateLimited   = errors.New("too many join attempts from this address")
)

// negotiate selects a connection's protocol. It returns the listener to use and the ALPN name to
// reply with, which is empty if the client offered none. Node protocol names must end in the
// generation suffix.
func negotiate(offered []string, suffix string) (proto, alpn string, err error) {
	for _, p := range offered {
		bare, _, _ := strings.Cut(p, "@")
		switch {
		case !strings.HasPrefix(p, "skein-"):
		case len(offered) > 1:
			return "", "", errMultipleProtocols
		case nodeProto(bare) && p != bare+suffix:
			return "", "", errWrongGeneration
		case nodeProto(bare), p == ProtoJoin:
			return bare, p, nil
		default:
			return "", "", errUnknownProtocol
		}
	}
	for _, p := range []string{alpnH2, alpnHTTP1} {
		if slices.Contains(offered, p) {
			return ProtoClient, p, nil
		}
	}
	if len(offered) == 0 {
		return ProtoClient, "", nil // clients without ALPN use HTTP/1.1
	}
	return "", "", errUnknownProtocol
}

// baseTLSConfig returns the settings shared by all TLS connections.
func baseTLSConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		// A resumed session would keep a certificate in use that has since
		// been renewed, or whose node has been removed.
		SessionTicketsDisabled: true,
	}
}

// serverConfig returns the TLS configuration for a negotiated protocol.
func (id *Identity) serverConfig(proto, alpn string, verify Verify) *tls.Config {
	c := baseTLSConfig()
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return id.cert.Load(), nil }
	if alpn != "" {
		c.NextProtos = []string{alpn}
	}
	switch {
	case nodeProto(proto):
		c.ClientAuth = tls.RequireAnyClientCert // checkPeer verifies the certificate
		c.VerifyConnection = func(s tls.ConnectionState) error {
			_, err := id.checkPeer(s, x509.ExtKeyUsageClientAuth, proto, verify)
			return err
		}
	case proto == ProtoJoin:
		// The certificate only proves which key the joining node holds.
		c.ClientAuth = tls.RequestClientCert
	default:
		c.GetCertificate = id.clientFacingCertificate
	}
	return c
}

// checkPeer verifies that the cluster's CA signed the peer's certificate, calls verify, and returns
// the peer's name.
func (id *Identity) checkPeer(s tls.ConnectionState, usage x509.ExtKeyUsage, proto string, verify Verify) (string, error) {
	if len(s.PeerCertificates) == 0 {
		return "", errors.New("peer presented no certificate")
	}
	leaf := s.PeerCertificates[0]
	if err := checkCertificate(leaf, id.ca, usage, id.now()); err != nil {
		return "", err
	}
	name := leaf.Subject.CommonName
	if !slices.Equal(leaf.Subject.Organization, id.ca.Subject.Organization) {
		return "", errors.New("certificate belongs to another cluster")
	}
	if err := verify(name, leaf.PublicKey, proto); err != nil {
		return "", fmt.Errorf("node %q: %w", name, err)
	}
	return name, nil
}

// clientConfig returns the TLS configuration for dialing another node.
func (id *Identity) clientConfig(proto, want string, verify Verify) *tls.Config {
	c := baseTLSConfig()
	c.ServerName = ServerName
	c.InsecureSkipVerify = true // checkPeer verifies the certificate
	alpn := proto + id.Generation().suffix()
	c.NextProtos = []string{alpn}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return id.cert.Load(), nil }
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol != alpn {
			return fmt.Errorf("peer negotiated protocol %q, expected %q", s.NegotiatedProtocol, alpn)
		}
		name, err := id.checkPeer(s, x509.ExtKeyUsageServerAuth, proto, verify)
		if err == nil && want != "" && name != want {
			err = fmt.Errorf("peer is node %q, expected %q", name, want)
		}
		return err
	}
	return c
}

// checkChain verifies a server chain that consists of a leaf and its CA, both of which must be
// valid at now. It returns the CA.
func checkChain(certs []*x509.Certificate, now time.Time) (*x509.Certificate, error) {
	if len(certs) != 2 {
		return nil, fmt.Errorf("peer presented %d certificates, expected its own and the cluster CA", len(certs))
	}
	return certs[1], checkCertificate(certs[0], certs[1], x509.ExtKeyUsageServerAuth, now)
}

// checkCertificate verifies a node's certificate against the cluster's CA. It accepts certificates
// that are not yet valid, because they indicate that the local clock is behind. That happens on
// hosts that have no battery-backed clock.
func checkCertificate(leaf, ca *x509.Certificate, usage x509.ExtKeyUsage, now time.Time) error {
	for _, c := range []*x509.Certificate{leaf, ca} {
		if now.Before(c.NotBefore) {
			now = c.NotBefore
		}
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	_, err := leaf.Verify(x509.VerifyOptions{
		DNSName: ServerName, Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return fmt.Errorf("verify peer certificate: %w", err)
	}
	return nil
}
