package leadertest

import (
	"crypto/rand"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// Sealer seals Secrets with a fixed key.
type Sealer struct{}

var sealingKey = make([]byte, identity.SealingKeySize)

func (Sealer) Seal(secret []byte, purpose string) ([]byte, error) {
	return identity.Seal(sealingKey, secret, purpose, rand.Reader)
}

func (Sealer) Unseal(sealed []byte, purpose string) ([]byte, error) {
	return identity.Unseal(sealingKey, sealed, purpose)
}

func (Sealer) Mark(secret []byte, purpose string) ([]byte, error) {
	return identity.Mark(sealingKey, secret, purpose)
}
