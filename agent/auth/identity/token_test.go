package identity

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func newToken(t *testing.T, user bool, expires time.Time, ca []byte) Token {
	t.Helper()
	token, err := NewToken(user, expires, ca, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func TestTokenRoundTrip(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		want, err := NewToken(rapid.Bool().Draw(t, "user"), time.Unix(rapid.Int64Range(0, 1<<40-1).Draw(t, "expires"), 0),
			rapid.SliceOf(rapid.Byte()).Draw(t, "ca"), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		text := want.String()
		for _, form := range []string{text, " " + text + "\n", strings.ToUpper(text)} {
			got, err := ParseToken(form)
			if err != nil || got != want {
				t.Fatalf("ParseToken(%q) = %+v, %v, want %+v", form, got, err, want)
			}
		}
		if !SecretMatches(want, want.Hash()) {
			t.Error("the token does not match its own hash")
		}
	})
}

func TestTokenPrefix(t *testing.T) {
	if got := newToken(t, false, time.Now(), nil).String(); !strings.HasPrefix(got, "skein1-") {
		t.Errorf("join token %q has the wrong prefix", got)
	}
	if got := newToken(t, true, time.Now(), nil).String(); !strings.HasPrefix(got, "skeinp1-") {
		t.Errorf("user token %q has the wrong prefix", got)
	}
}

func TestParseTokenRefuses(t *testing.T) {
	good := newToken(t, false, time.Now(), []byte("ca")).String()
	swap := []byte(good)
	swap[20]++
	if swap[20] > 'z' {
		swap[20] = 'a'
	}
	for name, text := range map[string]string{
		"empty":             "",
		"prefix only":       "skein1-",
		"not a token":       "hello",
		"truncated":         good[:len(good)-1],
		"too long":          good + "a",
		"typo":              string(swap),
		"wrong kind":        strings.Replace(good, "skein1-", "skeinp1-", 1),
		"invalid character": good[:30] + "!" + good[31:],
		"embedded newline":  good[:30] + "\n" + good[30:],
		"oversized":         "skein1-" + strings.Repeat("a", 1<<20),
	} {
		if _, err := ParseToken(text); !errors.Is(err, ErrTokenMalformed) {
			t.Errorf("%s: got %v, want ErrTokenMalformed", name, err)
		}
	}
}

func TestTokenExpires(t *testing.T) {
	at := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	token := newToken(t, false, at, nil)
	if err := token.Usable(at); err != nil {
		t.Errorf("Usable() at the expiry time = %v, want nil", err)
	}
	var expired *ExpiredError
	if err := token.Usable(at.Add(time.Second)); !errors.As(err, &expired) || !expired.At.Equal(at) {
		t.Errorf("a second later: got %v, want *ExpiredError at %v", err, at)
	}
	if _, err := NewToken(false, time.Unix(-1, 0), nil, rand.Reader); err == nil {
		t.Error("NewToken accepted an expiry before 1970")
	}
}

func TestSecretMatches(t *testing.T) {
	a, b := newToken(t, false, time.Now(), nil), newToken(t, false, time.Now(), nil)
	if a.ID == b.ID || a.Hash() == b.Hash() {
		t.Error("two tokens have the same ID or hash")
	}
	for name, hash := range map[string]string{"other": b.Hash(), "empty": "", "truncated": a.Hash()[:32]} {
		if SecretMatches(a, hash) {
			t.Errorf("%s hash matches", name)
		}
	}
}

func TestTokenIsRedacted(t *testing.T) {
	token := newToken(t, true, time.Now(), nil)
	var out bytes.Buffer
	slog.New(slog.NewTextHandler(&out, nil)).Info("created", "token", token)
	if strings.Contains(out.String(), token.String()) || !strings.Contains(out.String(), token.ID) {
		t.Errorf("log should contain the ID but not the token: %q", out.String())
	}
	if _, err := json.Marshal(token); err == nil {
		t.Error("json.Marshal succeeded, want an error")
	}
}

func FuzzParseToken(f *testing.F) {
	token, err := NewToken(false, time.Unix(1e9, 0), []byte("ca"), rand.Reader)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(token.String())
	f.Add("skein1-")
	f.Add("skeinp1-" + strings.Repeat("7", 96))
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if got := token.String(); got != strings.ToLower(strings.TrimSpace(text)) {
			t.Errorf("ParseToken(%q).String() = %q, want the normalized input", text, got)
		}
	})
}
