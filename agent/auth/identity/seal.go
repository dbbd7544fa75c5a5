package identity

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
)

// SealingKeySize is the length of a sealing key in bytes.
const SealingKeySize = 32

// SealAuthority is the purpose used to seal the cluster's CA key.
const SealAuthority = "authority"

// sealVersion prefixes sealed data, so that the scheme can change.
const sealVersion = 1

// ErrUnseal is returned if data was sealed with another key or for another purpose, or was tampered
// with. These cases are indistinguishable.
var ErrUnseal = errors.New("cannot decrypt with this sealing key")

// Seal encrypts a secret for storage in the Raft log. It can only be unsealed with the same
// purpose, such as [SealAuthority].
func Seal(key, secret []byte, purpose string, rand io.Reader) ([]byte, error) {
	aead, err := newAEAD(key)
	if err != nil {
		return nil, err
	}
	out := make([]byte, 1+aead.NonceSize(), 1+aead.NonceSize()+len(secret)+aead.Overhead())
	out[0] = sealVersion
	if _, err := io.ReadFull(rand, out[1:]); err != nil {
		return nil, fmt.Errorf("generate nonce: %w", err)
	}
	return aead.Seal(out, out[1:], secret, []byte(purpose)), nil //nolint:gosec // G407: the nonce was read from rand
}

// Unseal decrypts the output of Seal. It returns ErrUnseal if that fails.
func Unseal(key, sealed []byte, purpose string) ([]byte, error) {
	aead, err := newAEAD(key)
	if err != nil {
		return nil, err
	}
	if len(sealed) < 1+aead.NonceSize()+aead.Overhead() || sealed[0] != sealVersion {
		return nil, ErrUnseal
	}
	nonce, ciphertext := sealed[1:1+aead.NonceSize()], sealed[1+aead.NonceSize():]
	secret, err := aead.Open(nil, nonce, ciphertext, []byte(purpose))
	if err != nil {
		return nil, ErrUnseal
	}
	return secret, nil
}

// Mark returns a 32-byte keyed hash of a secret. Equal secrets with the same purpose have equal
// marks. Without the key, a mark cannot be used to recover the secret or to check a guess.
func Mark(key, secret []byte, purpose string) ([]byte, error) {
	if len(key) != SealingKeySize {
		return nil, fmt.Errorf("sealing key must be %d bytes, got %d", SealingKeySize, len(key))
	}
	macKey, err := hkdf.Key(sha256.New, key, nil, "mark\x00"+purpose, sha256.Size) // derive a subkey; key is used only for encryption
	if err != nil {
		return nil, fmt.Errorf("derive HMAC key: %w", err)
	}
	mac := hmac.New(sha256.New, macKey)
	_, _ = mac.Write(secret) // never fails
	return mac.Sum(nil), nil
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	if len(key) != SealingKeySize {
		return nil, fmt.Errorf("sealing key must be %d bytes, got %d", SealingKeySize, len(key))
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("invalid sealing key: %w", err)
	}
	return cipher.NewGCM(block)
}
