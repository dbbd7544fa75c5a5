package client

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base32"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A user token pins its cluster's CA, so a user needs only an address and a token. These constants
// give the token's layout.
const (
	userTokenPrefix = "skeinp1-"
	pinStart        = 5 + 16 // after the ID and secret
	pinEnd          = pinStart + sha256.Size
	tokenBytes      = pinEnd + 5 + 2 // expiry, checksum
)

var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// CAPin is the SHA-256 hash of a DER-encoded CA certificate.
type CAPin [sha256.Size]byte

// ParseCAPin extracts the CA pin from a user token. It returns false if the token is invalid or
// truncated.
func ParseCAPin(token string) (CAPin, bool) {
	body, ok := strings.CutPrefix(strings.ToLower(strings.TrimSpace(token)), userTokenPrefix)
	if !ok {
		return CAPin{}, false
	}
	raw, err := tokenEncoding.DecodeString(body)
	if err != nil || len(raw) != tokenBytes {
		return CAPin{}, false
	}
	sum := sha256.Sum256(append([]byte(userTokenPrefix), raw[:tokenBytes-2]...))
	if !bytes.Equal(sum[:2], raw[tokenBytes-2:]) {
		return CAPin{}, false
	}
	return CAPin(raw[pinStart:pinEnd]), true
}

// Matches reports whether c is the pinned certificate.
func (p CAPin) Matches(c *x509.Certificate) bool { return sha256.Sum256(c.Raw) == p }

// verify accepts a server that presents the pinned CA and a certificate signed by it.
func (p CAPin) verify(state tls.ConnectionState) error {
	i := slices.IndexFunc(state.PeerCertificates, p.Matches)
	if i < 0 {
		return &tls.CertificateVerificationError{
			UnverifiedCertificates: state.PeerCertificates, Err: errors.New("the server does not belong to the cluster that issued the token"),
		}
	}
	roots := x509.NewCertPool()
	roots.AddCert(state.PeerCertificates[i])
	_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{DNSName: ServerName, Roots: roots})
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
	}
	return nil
}

// TLSConfig returns a configuration that trusts caPEM or, if that is empty, the CA that the token
// pins.
func TLSConfig(server, caPEM, token string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS13, ServerName: ServerName}
	if caPEM != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(caPEM)) {
			return nil, clierr.Failed("", "the CA stored for %s is not a PEM certificate", server)
		}
		return config, nil
	}
	if token == "" {
		return nil, clierr.Failed(`set SKEIN_TOKEN or --token to a token from "skein token create --role"`,
			"cannot verify %s: no token is set, so the cluster's CA is unknown", server)
	}
	pinned, ok := ParseCAPin(token)
	if !ok {
		hint := fmt.Sprintf("a user token starts with %q and identifies the CA; copy the whole token, or add --ca FILE", userTokenPrefix)
		return nil, clierr.Failed(hint, "cannot verify %s: the cluster's CA is unknown", server)
	}
	config.InsecureSkipVerify = true
	config.VerifyConnection = pinned.verify
	return config, nil
}
