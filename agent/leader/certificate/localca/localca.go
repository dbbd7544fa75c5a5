// Package localca implements the cluster's own certificate authority for private names. Users add
// this CA to their browsers. It is unrelated to the CA that identifies nodes.
package localca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"time"
)

const (
	// Lifetime is the lifetime of issued certificates.
	Lifetime = 90 * 24 * time.Hour
	// caLifetime is long because every client must be changed to trust a new CA.
	caLifetime = 25 * 365 * 24 * time.Hour
	// backdate allows for clients whose clocks are behind.
	backdate = time.Hour
)

// A CA issues server certificates.
type CA struct {
	Certificate *x509.Certificate
	key         crypto.Signer
}

// NewKey generates a private key and returns it together with its PEM encoding.
func NewKey() (crypto.Signer, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("encode key: %w", err)
	}
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// Generate returns the PEM certificate and key of a new CA.
func Generate(now time.Time) (certPEM, keyPEM []byte, err error) {
	key, keyPEM, err := NewKey()
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		// The suffix distinguishes the CAs of several clusters in one trust store.
		Subject:   pkix.Name{CommonName: "skein local CA " + rand.Text()[:8]},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(caLifetime),
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, fmt.Errorf("create CA certificate: %w", err)
	}
	return encode(der), keyPEM, nil
}

// Load parses a CA's PEM certificate and key.
func Load(certPEM, keyPEM []byte) (*CA, error) {
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	key, ok := pair.PrivateKey.(crypto.Signer)
	if !ok || !pair.Leaf.IsCA {
		return nil, errors.New("not a CA certificate")
	}
	return &CA{Certificate: pair.Leaf, key: key}, nil
}

// PEM returns the CA's certificate.
func (ca *CA) PEM() []byte { return encode(ca.Certificate.Raw) }

// Issue returns a PEM certificate for a name, which may be a wildcard.
func (ca *CA) Issue(name string, key crypto.PublicKey, now time.Time) ([]byte, error) {
	template := &x509.Certificate{
		Subject: pkix.Name{Organization: []string{"skein"}}, DNSNames: []string{name},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(Lifetime - backdate),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	if len(name) <= 64 { // the limit for a common name
		template.Subject.CommonName = name
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Certificate, key, ca.key)
	if err != nil {
		return nil, fmt.Errorf("create certificate: %w", err)
	}
	return encode(der), nil
}

func encode(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
