package identity

import (
	"crypto/hkdf"
	"crypto/sha256"
)

// LocalKey returns a key for [Seal] that only this node has. It is derived from the node's private
// key, so data sealed with it is exactly as safe as the identity directory.
func (id *Identity) LocalKey() ([]byte, error) {
	return hkdf.Key(sha256.New, id.key.Seed(), nil, "skein local key v1", SealingKeySize)
}
