package identity

import (
	"crypto/ed25519"
	"slices"
	"testing"
)

func TestClaimedBy(t *testing.T) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	id := &Identity{key: key}
	other, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	message := []byte("n2 is silent")
	claim := id.Claim(message)
	if !ClaimedBy(Fingerprint(public), message, claim) {
		t.Fatal("valid claim was rejected")
	}
	flipped := slices.Clone(claim)
	flipped[len(flipped)-1] ^= 1
	for name, ok := range map[string]bool{
		"wrong signer":        ClaimedBy(Fingerprint(other), message, claim),
		"no signer":           ClaimedBy("", message, claim),
		"different message":   ClaimedBy(Fingerprint(public), []byte("n3 is silent"), claim),
		"flipped bit":         ClaimedBy(Fingerprint(public), message, flipped),
		"empty claim":         ClaimedBy(Fingerprint(public), message, nil),
		"length out of range": ClaimedBy(Fingerprint(public), message, []byte{200, 1}),
		"maximum length":      ClaimedBy(Fingerprint(public), message, slices.Repeat([]byte{255}, 400)),
	} {
		if ok {
			t.Errorf("%s: claim was accepted", name)
		}
	}
}
