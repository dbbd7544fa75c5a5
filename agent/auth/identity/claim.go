package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"slices"
)

// claimDomain separates claim signatures from all other signatures.
const claimDomain = "skein claim v1\x00"

// Claim signs a gossip claim of this node. The result includes the node's public key, so that
// verifying it requires only the key's fingerprint.
func (id *Identity) Claim(message []byte) []byte {
	der, err := x509.MarshalPKIXPublicKey(id.Public())
	if err != nil {
		return nil // cannot happen for an Ed25519 key
	}
	sig := ed25519.Sign(id.key, append([]byte(claimDomain), message...))
	return slices.Concat([]byte{byte(len(der))}, der, sig)
}

// ClaimedBy reports whether claim is a signature of message by the key with the given fingerprint.
func ClaimedBy(fingerprint string, message, claim []byte) bool {
	if len(claim) < 1 || len(claim) < 1+int(claim[0]) {
		return false
	}
	n := 1 + int(claim[0]) // convert first: a byte would overflow at 255
	der, sig := claim[1:n], claim[n:]
	key, err := x509.ParsePKIXPublicKey(der)
	if err != nil {
		return false
	}
	public, ok := key.(ed25519.PublicKey)
	return ok && fingerprint != "" && Fingerprint(public) == fingerprint &&
		ed25519.Verify(public, append([]byte(claimDomain), message...), sig)
}
