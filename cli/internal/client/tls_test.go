package client

import (
	"crypto/sha256"
	"encoding/pem"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestParseCAPin(t *testing.T) {
	_, ca, err := clitest.NewCertificate()
	if err != nil {
		t.Fatal(err)
	}
	token := clitest.UserToken(ca)
	block, _ := pem.Decode([]byte(ca))
	if got, ok := ParseCAPin(" " + token + "\n"); !ok || got != sha256.Sum256(block.Bytes) {
		t.Errorf("ParseCAPin(%q) = %x, %t; want the hash of the CA", token, got, ok)
	}
	testtier.Check(t, func(t *rapid.T) {
		if short := token[:rapid.IntRange(0, len(token)-1).Draw(t, "cut at")]; short != token {
			if got, ok := ParseCAPin(short); ok {
				t.Errorf("truncated token was accepted with pin %x", got)
			}
		}
	})
}

func FuzzPinOf(f *testing.F) {
	f.Add("skeinp1-aaaa")
	f.Fuzz(func(_ *testing.T, token string) { ParseCAPin(token) })
}
