package identity

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"
)

// A node presents a serving certificate to API clients. Its node certificate does not suit them:
// many TLS libraries lack Ed25519, and Kubernetes clients verify the address that they dialed.

// SignServing issues a serving certificate in DER form, valid for one week from now for ServerName
// and hosts, which are DNS names and IP addresses. Only ECDSA P-256 keys are accepted. The
// certificate names no cluster and does not allow client authentication, so peers never accept it
// as a node certificate.
func (a *Authority) SignServing(pub crypto.PublicKey, node string, hosts []string, now time.Time) ([]byte, error) {
	if key, ok := pub.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P256() {
		return nil, fmt.Errorf("sign serving certificate of node %s: key is not ECDSA P-256", node)
	}
	serial, err := newSerial(a.rand)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: node},
		NotBefore:             now.Add(-backdate).UTC(),
		NotAfter:              now.Add(certificateLifetime).UTC(),
		DNSNames:              []string{ServerName},
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		if addr, err := netip.ParseAddr(host); err == nil {
			template.IPAddresses = append(template.IPAddresses, addr.AsSlice())
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(a.rand, template, a.cert, pub, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign serving certificate of node %s: %w", node, err)
	}
	return der, nil
}

const (
	// servingWait limits how long a handshake waits for the first serving certificate.
	servingWait       = 2 * time.Second
	firstServingRetry = 100 * time.Millisecond
	maxServingRetry   = 5 * time.Second
)

// ServingConfig configures a ServingRenewer.
type ServingConfig struct {
	// Hosts returns the names and addresses that the certificate must be valid for.
	Hosts func() []string
	// Changed signals that the result of Hosts may have changed.
	Changed <-chan struct{}
	// Sign requests a serving certificate.
	Sign   RenewFunc
	Logger *slog.Logger
}

// A ServingRenewer keeps a node's serving certificate current. The certificate and its key exist
// only in memory.
type ServingRenewer struct {
	id     *Identity
	cfg    ServingConfig
	issued func() // releases the handshakes that wait for the first certificate
}

// NewServingRenewer returns a ServingRenewer for id.
func NewServingRenewer(id *Identity, cfg ServingConfig) *ServingRenewer {
	pending := make(chan struct{})
	id.servingPending.Store(&pending)
	return &ServingRenewer{id: id, cfg: cfg, issued: sync.OnceFunc(func() { close(pending) })}
}

// Run obtains a certificate, and replaces it after a third of its lifetime or when it lacks one of
// the hosts. It returns when ctx is done.
func (r *ServingRenewer) Run(ctx context.Context) error {
	defer r.issued()
	retry := firstServingRetry
	timer := time.NewTimer(maxSleep)
	defer timer.Stop()
	for {
		var err error
		current := r.current()
		if !current {
			err = r.renew(ctx)
			current = r.current()
		}
		var changed <-chan struct{} // nil while backing off
		if current {
			retry = firstServingRetry
			changed = r.cfg.Changed
			timer.Reset(maxSleep)
		} else {
			// This is normal while the cluster has no leader.
			r.cfg.Logger.Debug("serving certificate is not current", "err", err, "retry", retry)
			timer.Reset(retry)
			retry = min(2*retry, maxServingRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-timer.C:
		}
	}
}

// current reports whether the certificate needs no renewal.
func (r *ServingRenewer) current() bool {
	cert := r.id.serving.Load()
	if cert == nil || cert.Leaf.NotAfter.Sub(r.id.now()) < certificateLifetime-certificateLifetime/renewAfter {
		return false
	}
	for _, host := range r.cfg.Hosts() {
		if cert.Leaf.VerifyHostname(host) != nil {
			return false
		}
	}
	return true
}

func (r *ServingRenewer) renew(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return fmt.Errorf("generate serving key: %w", err)
	}
	der, err := r.cfg.Sign(ctx, key.Public())
	if err != nil {
		return err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("parse serving certificate: %w", err)
	}
	r.id.serving.Store(&tls.Certificate{Certificate: [][]byte{der, r.id.ca.Raw}, PrivateKey: key, Leaf: leaf})
	r.issued()
	return nil
}

// clientFacingCertificate returns the certificate for an API client. Without a valid serving
// certificate, it falls back to the node certificate, which the skein CLI accepts. Other clients
// would reject that certificate, so they wait briefly while the agent is starting.
func (id *Identity) clientFacingCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if pending := id.servingPending.Load(); pending != nil && id.serving.Load() == nil && hello.ServerName != ServerName {
		ctx, cancel := context.WithTimeout(hello.Context(), servingWait)
		defer cancel()
		select {
		case <-*pending:
		case <-ctx.Done():
		}
	}
	if cert := id.serving.Load(); cert != nil && id.now().Before(cert.Leaf.NotAfter) {
		return cert, nil
	}
	return id.cert.Load(), nil
}
