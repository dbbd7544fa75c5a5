package identity

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// joinTimeout limits the whole exchange, which may include finding the leader.
const joinTimeout = 20 * time.Second

// An AuthorityError reports that the server belongs to a different cluster than the token, or is an
// impostor.
type AuthorityError struct{ Addr string }

func (e *AuthorityError) Error() string {
	return e.Addr + " does not belong to the token's cluster: it has a different certificate authority"
}

// A Joiner is a node that is about to join a cluster.
type Joiner struct {
	Name      string
	Advertise string // ip:port at which peers reach the node
	Key       ed25519.PrivateKey
	Dial      DialFunc
	Now       func() time.Time // wall clock; defaults to time.Now
	Format    uint32           // newest stored format that the node supports
	// Accept, if not nil, is called with the cluster's settings before the node asks to join. An
	// error ends the attempt.
	Accept func(settings url.Values) error
}

// Join uses a token to ask the node at addr to admit this node. Both the server's certificate and
// its response must match the CA named in the token. Join returns ErrTokenMalformed, ErrTokenKind,
// *ExpiredError or *AuthorityError, or a *connect.Error if the cluster rejects the request.
func (n Joiner) Join(ctx context.Context, addr, token string) (*skeinv1.JoinResponse, error) {
	t, err := ParseToken(token)
	if err != nil {
		return nil, err
	}
	if t.User {
		return nil, ErrTokenKind
	}
	if n.Now == nil {
		n.Now = time.Now
	}
	if err := t.Usable(n.Now()); err != nil {
		return nil, err
	}
	cert, err := selfSigned(n.Key, n.Name, n.Now())
	if err != nil {
		return nil, err
	}
	j := joinAttempt{addr: addr, key: n.Key, name: n.Name, advertise: n.Advertise, token: t.String(), cert: cert, ca: t.ca, now: n.Now, format: n.Format, accept: n.Accept}
	return j.exchange(ctx, n.Dial)
}

// Reattest obtains a new certificate for a node whose certificate expired while it was offline. The
// node rejoins without a token, by proving that it holds its enrolled key.
func (id *Identity) Reattest(ctx context.Context, addr, advertise string, base DialFunc) error {
	j := joinAttempt{addr: addr, key: id.key, name: id.name, advertise: advertise, cert: id.cert.Load(), ca: caSum(id.ca.Raw), now: id.now}
	res, err := j.exchange(ctx, base)
	if err != nil {
		return fmt.Errorf("re-attest node %s: %w", id.name, err)
	}
	return id.SetCertificate(res.GetCertificate())
}

// joinAttempt holds the parameters of one join attempt.
type joinAttempt struct {
	addr, name, advertise, token string

	key  ed25519.PrivateKey
	cert *tls.Certificate // proves possession of key
	ca   [32]byte         // SHA-256 of the trusted CA
	now  func() time.Time

	format uint32
	accept func(settings url.Values) error // may be nil
}

func (j joinAttempt) exchange(ctx context.Context, base DialFunc) (*skeinv1.JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	conn, err := dialTLS(ctx, base, j.addr, j.config())
	if err != nil {
		return nil, fmt.Errorf("join via %s: %w", j.addr, err)
	}
	wrapped := newConn(conn, ProtoJoin, nil)
	defer wrapped.abort() // the response is fully read or no longer needed
	ca := conn.ConnectionState().PeerCertificates[1]
	if j.accept != nil {
		if err := j.accept(settingsOf(ca)); err != nil {
			return nil, err
		}
	}
	pub, err := x509.MarshalPKIXPublicKey(j.key.Public())
	if err != nil {
		return nil, fmt.Errorf("marshal the node's key: %w", err)
	}
	transport := singleConnTransport(wrapped)
	defer transport.CloseIdleConnections()
	client := skeinv1connect.NewJoinServiceClient(connect.NewClient(connecthttp.NewTransport(
		newHTTPClient(transport), "http://"+ServerName, connecthttp.WithReadMaxBytes(1<<20))))
	res, err := client.Join(ctx, &skeinv1.JoinRequest{Token: j.token, Name: j.name, PublicKey: pub, Advertise: j.advertise, FormatVersion: strconv.FormatUint(uint64(j.format), 10)})
	if err != nil {
		return nil, fmt.Errorf("join via %s: %w", j.addr, err)
	}
	if err := j.check(res, ca); err != nil {
		return nil, fmt.Errorf("join via %s: %w", j.addr, err)
	}
	return res, nil
}

func (j joinAttempt) config() *tls.Config {
	c := baseTLSConfig()
	c.ServerName = ServerName
	c.NextProtos = []string{ProtoJoin}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return j.cert, nil }
	// Skip the default verification, because only the CA's fingerprint is known at this point.
	// VerifyConnection performs the checks instead.
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol != ProtoJoin {
			return fmt.Errorf("peer negotiated protocol %q, expected %q", s.NegotiatedProtocol, ProtoJoin)
		}
		if n := len(s.PeerCertificates); n != 2 {
			return &AuthorityError{Addr: j.addr} // not a skein node
		}
		sum := caSum(s.PeerCertificates[1].Raw)
		if subtle.ConstantTimeCompare(sum[:], j.ca[:]) != 1 {
			return &AuthorityError{Addr: j.addr}
		}
		_, err := checkChain(s.PeerCertificates, j.now())
		return err
	}
	return c
}

// check rejects a response that would not yield a valid identity.
func (j joinAttempt) check(res *skeinv1.JoinResponse, ca *x509.Certificate) error {
	if !bytes.Equal(res.GetCa(), ca.Raw) {
		return errors.New("CA in the response differs from the CA that the server presented")
	}
	m, err := FromJoin(j.name, j.key, res)
	if err != nil {
		return err
	}
	if _, err = New(m); err != nil {
		return fmt.Errorf("invalid response: %w", err)
	}
	return nil
}

func newHTTPClient(t *http.Transport) *http.Client { return &http.Client{Transport: t} }

// singleConnTransport returns an HTTP/1.1 transport over one existing connection.
func singleConnTransport(c net.Conn) *http.Transport {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	conns := make(chan net.Conn, 1)
	conns <- c
	return &http.Transport{
		Protocols: p, DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			select {
			case c := <-conns:
				return c, nil
			default:
				return nil, errors.New("connection lost")
			}
		},
	}
}

// selfSigned returns a certificate that only proves possession of key.
func selfSigned(key ed25519.PrivateKey, name string, now time.Time) (*tls.Certificate, error) {
	if err := checkName(name); err != nil {
		return nil, fmt.Errorf("node name %q: %w", name, err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: now.Add(-backdate), NotAfter: now.Add(time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	template.Subject.CommonName = name
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("create self-signed certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}
