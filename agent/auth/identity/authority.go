package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net/url"
	"regexp"
	"time"
)

// ServerName is a name that every node certificate is valid for. A client can therefore verify any
// node with the cluster's CA alone, without knowing the node's name.
const ServerName = "skein"

const (
	authorityLifetime   = 10 * 365 * 24 * time.Hour
	certificateLifetime = 7 * 24 * time.Hour
	// backdate allows for clock skew between nodes.
	backdate = 5 * time.Minute
)

// Authority is the cluster's CA. Its holder can impersonate any node, so the key is stored sealed
// in the Raft log and is unsealed only in the memory of voters.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	rand io.Reader
}

// settingsURI is the name in the CA certificate whose query holds the cluster's settings.
var settingsURI = url.URL{Scheme: "skein", Opaque: "settings"}

// NewAuthority creates the CA of a new cluster, valid for ten years from now. The settings never
// change. Like the cluster ID, they are part of the certificate. Every node therefore has them
// before it opens its store, and a joining node can verify them with its token before it is
// enrolled.
func NewAuthority(clusterID string, settings url.Values, now time.Time, rand io.Reader) (*Authority, error) {
	if clusterID == "" {
		return nil, errors.New("create certificate authority: no cluster ID")
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand)
	if err != nil {
		return nil, fmt.Errorf("generate certificate authority key: %w", err)
	}
	serial, err := newSerial(rand)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: "skein CA", Organization: []string{clusterID}},
		NotBefore:             now.Add(-backdate).UTC(),
		NotAfter:              now.Add(authorityLifetime).UTC(),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true, // signs only node certificates, never another CA
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	if len(settings) > 0 {
		uri := settingsURI
		uri.RawQuery = settings.Encode()
		template.URIs = []*url.URL{&uri}
	}
	der, err := x509.CreateCertificate(rand, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate authority: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse the new certificate authority: %w", err)
	}
	return &Authority{cert: cert, key: key, rand: rand}, nil
}

// ParseAuthority restores an Authority from the results of Certificate and MarshalKey. Serial
// numbers are read from rand.
func ParseAuthority(cert, key []byte, rand io.Reader) (*Authority, error) {
	c, err := parseCA(cert)
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParsePKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("parse the key of the certificate authority: %w", err)
	}
	private, ok := parsed.(*ecdsa.PrivateKey)
	if !ok || !private.PublicKey.Equal(c.PublicKey) {
		return nil, errors.New("the key does not match the certificate authority")
	}
	return &Authority{cert: c, key: private, rand: rand}, nil
}

func parseCA(der []byte) (*x509.Certificate, error) {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse the certificate authority: %w", err)
	}
	if !c.IsCA || len(c.Subject.Organization) != 1 {
		return nil, errors.New("not a certificate authority certificate")
	}
	return c, nil
}

// settingsOf returns the settings in a CA certificate.
func settingsOf(ca *x509.Certificate) url.Values {
	for _, uri := range ca.URIs {
		if uri.Scheme == settingsURI.Scheme && uri.Opaque == settingsURI.Opaque {
			return uri.Query()
		}
	}
	return nil
}

// Certificate returns the CA certificate in DER form.
func (a *Authority) Certificate() []byte { return a.cert.Raw }

// ClusterID returns the ID of the CA's cluster.
func (a *Authority) ClusterID() string { return a.cert.Subject.Organization[0] }

// MarshalKey returns the private key in PKCS #8 DER form. Seal it before storing or sending it.
func (a *Authority) MarshalKey() ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		return nil, fmt.Errorf("marshal the key of the certificate authority: %w", err)
	}
	return der, nil
}

// Sign issues a node certificate in DER form, valid for one week from now for both server and
// client authentication. The caller must check that the node is entitled to name. Only Ed25519 keys
// are accepted.
func (a *Authority) Sign(pub crypto.PublicKey, name string, now time.Time) ([]byte, error) {
	if _, ok := pub.(ed25519.PublicKey); !ok {
		return nil, fmt.Errorf("sign node %s: key is %T, not Ed25519", name, pub)
	}
	if err := checkName(name); err != nil {
		return nil, fmt.Errorf("sign node %q: %w", name, err)
	}
	serial, err := newSerial(a.rand)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: name, Organization: a.cert.Subject.Organization},
		NotBefore:             now.Add(-backdate).UTC(),
		NotAfter:              now.Add(certificateLifetime).UTC(),
		DNSNames:              []string{ServerName, name},
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if name == ServerName {
		template.DNSNames = template.DNSNames[:1]
	}
	der, err := x509.CreateCertificate(a.rand, template, a.cert, pub, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign node %s: %w", name, err)
	}
	return der, nil
}

// Fingerprint returns the hex SHA-256 of a key's PKIX encoding. If the key cannot be encoded, it
// returns "", which matches no node.
func Fingerprint(pub crypto.PublicKey) string {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// nodeName matches a lower-case DNS name.
var nodeName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)

// checkName rejects names that cannot be used in a certificate. Names are limited to 63 bytes so
// that they fit in a common name and can be displayed by most tools.
func checkName(name string) error {
	if len(name) > 63 || !nodeName.MatchString(name) {
		return errors.New("a node name must be 1 to 63 characters from a-z, 0-9, '-' and '.', and must start and end " +
			"with a letter or digit")
	}
	return nil
}

func newSerial(rand io.Reader) (*big.Int, error) {
	b := make([]byte, 16)
	if _, err := io.ReadFull(rand, b); err != nil {
		return nil, fmt.Errorf("generate serial number: %w", err)
	}
	b[0] &= 0x7f // keep it positive in DER
	b[15] |= 1   // never 0
	return new(big.Int).SetBytes(b), nil
}
