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
	text, err := newIssuer(t, 1).Sign(Account{Namespace: "shop", Account: AccountRef{Name: "web"}, Pod: &AccountRef{Name: "web-1", UID: "u"}}, []string{"vault"}, now, time.Hour)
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

func TestVerifyAccountToken(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_700_000_000, 0)
	issuer := newIssuer(t, 1)
	account := Account{Namespace: "shop", Account: AccountRef{Name: "web"}, Pod: &AccountRef{Name: "web-1", UID: "u"}}
	extended := account
	extended.WarnAfter = jwt.NewNumericDate(now.Add(time.Hour))
	sign := func(i *AccountIssuer, a Account) string {
		text, err := i.Sign(a, nil, now, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	released, err := jwt.Signed(issuer.signer).Claims(AccountClaims{Account: account, Claims: jwt.Claims{
		Issuer: AccountIssuerURL, Subject: account.Username(), Audience: jwt.Audience{AccountIssuerURL},
	}}).Serialize()
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, token string
		age         time.Duration
		wantErr     string
	}{
		{"valid", sign(issuer, account), time.Minute, ""},
		{"expired", sign(issuer, account), 2 * time.Hour, "expired"},
		{"a Pod's default token after its expiry", sign(issuer, extended), 400 * 24 * time.Hour, ""},
		{"issued by an earlier release", released, 0, "issued before"},
		{"issued by another cluster", sign(newIssuer(t, 2), account), 0, "not issued by this cluster"},
		{"truncated", sign(issuer, account)[:100], 0, "not issued by this cluster"},
	} {
		_, err := issuer.Verify(tt.token, now.Add(tt.age))
		if (err == nil) != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
			t.Errorf("%s: Verify() = %v, want %q", tt.name, err, tt.wantErr)
		}
	}
	if sign(issuer, account) != sign(newIssuer(t, 1), account) {
		t.Error("two voters signed different tokens for the same claims")
	}
}
