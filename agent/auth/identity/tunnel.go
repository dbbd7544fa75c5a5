package identity

import (
	"crypto/ecdh"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
)

const (
	tunnelFile = "wireguard.pem"
	tunnelKind = "PRIVATE KEY"
)

// TunnelKey returns the key that encrypts this node's traffic to Pods on other nodes. It is
// generated on first use, stored in the identity directory dir and never changed.
func TunnelKey(dir string) (*ecdh.PrivateKey, error) {
	der, err := readPEM(dir, tunnelFile, tunnelKind)
	if errors.Is(err, fs.ErrNotExist) {
		return newTunnelKey(dir)
	}
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", tunnelFile, err)
	}
	key, ok := parsed.(*ecdh.PrivateKey)
	if !ok || key.Curve() != ecdh.X25519() {
		return nil, fmt.Errorf("%s does not contain an X25519 key", tunnelFile)
	}
	return key, nil
}

func newTunnelKey(dir string) (*ecdh.PrivateKey, error) {
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, writePEM(dir, tunnelFile, tunnelKind, der)
}
