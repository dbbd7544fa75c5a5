package ingress

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/network/route"
)

// A TLSReason identifies what is wrong with a TLS Secret.
type TLSReason string

// The reasons for a TLSProblem. The first four are fatal.
const (
	TLSMissingField        TLSReason = "MissingField"
	TLSInvalidCertificate  TLSReason = "InvalidCertificate"
	TLSInvalidKey          TLSReason = "InvalidKey"
	TLSKeyMismatch         TLSReason = "KeyMismatch"
	TLSExpired             TLSReason = "Expired"
	TLSNotYetValid         TLSReason = "NotYetValid"
	TLSNameNotCovered      TLSReason = "NameNotCovered"
	TLSMissingIntermediate TLSReason = "MissingIntermediate"
)

// A TLSProblem is a defect in a TLS Secret.
type TLSProblem struct {
	Reason  TLSReason
	Field   string // tls.crt or tls.key
	Message string // starts with Field, and contains nothing secret
	// Fatal means that the router cannot serve the Secret. With other problems, the router serves
	// the certificate, but some or all clients reject it.
	Fatal bool
}

// maxKeyBytes is large enough for a 16,384-bit RSA key. Validating a much larger key takes minutes.
const maxKeyBytes = 10 << 10

// CheckTLSSecret checks that the plaintext data of a Secret is a valid key pair for hosts. The
// hosts may include wildcards. It returns the server's certificate, or nil if there is a fatal
// problem.
func CheckTLSSecret(data map[string][]byte, hosts []string, now time.Time) (*x509.Certificate, []TLSProblem) {
	chain, fatal := parseKeyPair(data)
	if fatal != nil {
		return nil, []TLSProblem{*fatal}
	}
	leaf := chain[0]
	var problems []TLSProblem
	add := func(reason TLSReason, format string, args ...any) {
		message := corev1.TLSCertKey + " " + fmt.Sprintf(format, args...)
		problems = append(problems, TLSProblem{Reason: reason, Field: corev1.TLSCertKey, Message: message})
	}
	switch {
	case now.After(leaf.NotAfter):
		add(TLSExpired, "expired on %s", formatTime(leaf.NotAfter))
	case now.Before(leaf.NotBefore):
		add(TLSNotYetValid, "is not valid before %s", formatTime(leaf.NotBefore))
	}
	if missing := uncovered(leaf, hosts); len(missing) > 0 {
		if len(leaf.DNSNames) == 0 {
			add(TLSNameNotCovered, "does not cover %s: it has no subject alternative names", listNames(missing))
		} else {
			add(TLSNameNotCovered, "does not cover %s: it is only valid for %s", listNames(missing), listNames(leaf.DNSNames))
		}
	}
	if !hasIssuer(chain, data[corev1.ServiceAccountRootCAKey]) {
		add(TLSMissingIntermediate, "lacks the certificate of its issuer %q: append the intermediate certificate, "+
			"or put the issuer in ca.crt if it is a root", kind.ClipTo(leaf.Issuer.String(), 100))
	}
	return leaf, problems
}

// KeyMismatch reports whether data holds a valid certificate and a valid key that do not belong
// together. It returns false for placeholders, such as empty values.
func KeyMismatch(data map[string][]byte) bool {
	_, fatal := parseKeyPair(data)
	return fatal != nil && fatal.Reason == TLSKeyMismatch
}

func parseKeyPair(data map[string][]byte) ([]*x509.Certificate, *TLSProblem) {
	fatal := func(reason TLSReason, field, text string) *TLSProblem {
		return &TLSProblem{Reason: reason, Field: field, Message: field + " " + text, Fatal: true}
	}
	for _, field := range []string{corev1.TLSCertKey, corev1.TLSPrivateKeyKey} {
		if value, ok := data[field]; !ok {
			return nil, fatal(TLSMissingField, field, "is missing")
		} else if len(bytes.TrimSpace(value)) == 0 {
			return nil, fatal(TLSMissingField, field, "is empty")
		}
	}
	chain, err := parseCertificates(data[corev1.TLSCertKey])
	if err != nil {
		return nil, fatal(TLSInvalidCertificate, corev1.TLSCertKey, err.Error())
	}
	key, err := ParseKey(data[corev1.TLSPrivateKeyKey])
	if err != nil {
		return nil, fatal(TLSInvalidKey, corev1.TLSPrivateKeyKey, err.Error())
	}
	matches := func(c *x509.Certificate) bool {
		public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
		return ok && public.Equal(c.PublicKey)
	}
	switch slices.IndexFunc(chain, matches) {
	case 0:
		return chain, nil
	case -1:
		return nil, fatal(TLSKeyMismatch, corev1.TLSPrivateKeyKey, "does not match the certificate in tls.crt")
	}
	return nil, fatal(TLSKeyMismatch, corev1.TLSCertKey, "must start with the certificate that matches tls.key, followed by its issuers")
}

// parseCertificates returns at least one certificate, or an error. The error's text is meant to
// follow a field name, as in "tls.crt contains no PEM certificate".
func parseCertificates(text []byte) ([]*x509.Certificate, error) {
	var chain []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, errors.New("contains an invalid certificate")
		}
		chain = append(chain, c)
	}
	if len(chain) == 0 {
		return nil, errors.New("contains no PEM certificate")
	}
	return chain, nil
}

// ParseKey returns the first private key in PEM text. An error's text is meant to follow a field
// name, as in "tls.key contains no PEM private key", and never quotes the input.
func ParseKey(text []byte) (crypto.Signer, error) {
	block, rest := pem.Decode(text)
	for block != nil && block.Type != "PRIVATE KEY" && !strings.HasSuffix(block.Type, " PRIVATE KEY") {
		block, rest = pem.Decode(rest)
	}
	switch {
	case block == nil:
		return nil, errors.New("contains no PEM private key")
	case block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "":
		return nil, errors.New("is protected by a passphrase")
	case len(block.Bytes) > maxKeyBytes:
		return nil, errors.New("contains a key of more than 16,384 bits")
	}
	if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(block.Bytes); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
		if signer, ok := key.(crypto.Signer); ok {
			return signer, nil
		}
	}
	return nil, errors.New("contains no valid RSA, ECDSA or Ed25519 key")
}

// uncovered returns the hosts that leaf is not valid for. A wildcard host is covered only if the
// certificate has the same wildcard.
func uncovered(leaf *x509.Certificate, hosts []string) []string {
	names := make(map[string]bool, len(leaf.DNSNames))
	for _, name := range leaf.DNSNames {
		names[strings.ToLower(name)] = true
	}
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
		_, parent, _ := strings.Cut(host, ".")
		return host == route.AnyHost || names[host] || names["*."+parent]
	})
}

// hasIssuer reports whether the server's certificate is self-signed, is followed by its issuer, or
// was issued by a root in the PEM text roots.
func hasIssuer(chain []*x509.Certificate, roots []byte) bool {
	issued := func(c *x509.Certificate) bool { return bytes.Equal(c.RawSubject, chain[0].RawIssuer) }
	if slices.ContainsFunc(chain, issued) {
		return true
	}
	known, _ := parseCertificates(roots) // ca.crt is optional
	return slices.ContainsFunc(known, func(c *x509.Certificate) bool { return issued(c) && bytes.Equal(c.RawSubject, c.RawIssuer) })
}

func listNames(names []string) string {
	return kind.ClipTo(kind.OneLine(strings.Join(names, ", ")), 300)
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// ExpiresSoon reports whether a certificate, which may be nil, is past the time by which its issuer
// would have renewed it.
func ExpiresSoon(c *x509.Certificate, now time.Time) bool {
	return c != nil && c.NotAfter.Sub(now) < c.NotAfter.Sub(c.NotBefore)/6 && c.NotAfter.Before(now.AddDate(0, 0, 30))
}
