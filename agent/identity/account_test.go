package identity

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

func newIssuer(t *testing.T, key byte) *AccountIssuer {
	t.Helper()
	i, err := NewAccountIssuer(func(secret []byte, purpose string) ([]byte, error) {
		return Mark(bytes.Repeat([]byte{key}, SealingKeySize), secret, purpose)
	})
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// A token signed by one voter verifies with the keys published by another.
func TestAccountTokenVerifiesAcrossVoters(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	text, err := newIssuer(t, 1).Sign(Account{Namespace: "shop", Account: AccountRef{Name: "web"}, Pod: &AccountRef{Name: "web-1", UID: "u"}}, "vault", now, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		t.Fatal(err)
	}
	var claims jwt.Claims
	var extra map[string]any
	if err := token.Claims(newIssuer(t, 1).Keys(), &claims, &extra); err != nil {
		t.Fatal(err)
	}
	want := jwt.Expected{Issuer: AccountIssuerURL, Subject: "system:serviceaccount:shop:web", AnyAudience: jwt.Audience{"vault"}}
	for after, valid := range map[time.Duration]bool{0: true, time.Minute: true, 2 * time.Hour: false} {
		if err := claims.ValidateWithLeeway(want.WithTime(now.Add(after)), 0); (err == nil) != valid {
			t.Errorf("validate after %s: got %v, want valid = %t", after, err, valid)
		}
	}
	if pod, _ := extra["kubernetes.io"].(map[string]any)["pod"].(map[string]any); pod["name"] != "web-1" || strings.Contains(fmt.Sprint(extra), "secret") {
		t.Errorf("unexpected claims: %v", extra)
	}
	if token.Claims(newIssuer(t, 2).Keys(), &claims) == nil {
		t.Error("token verified with another cluster's keys")
	}
}
