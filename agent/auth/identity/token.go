package identity

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"
)

// Token prefixes, which identify the kind and the format version.
const (
	joinPrefix = "skein1-"
	userPrefix = "skeinp1-"
)

// A token consists of an ID, a secret, the CA hash, an expiry and a checksum. Its 60 bytes encode
// to 96 characters without padding.
const (
	tokenIDLen     = 5
	tokenSecretLen = 16
	tokenExpiryLen = 5 // Unix seconds; sufficient until the year 36812
	tokenSumLen    = 2 // detects typos, not forgery
	tokenLen       = tokenIDLen + tokenSecretLen + sha256.Size + tokenExpiryLen + tokenSumLen
)

// tokenEncoding is case-insensitive and has no punctuation, so a double click selects the whole
// encoded text and converting it to uppercase does no harm.
var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

var (
	// ErrTokenMalformed is returned for text that is not a complete token.
	ErrTokenMalformed = errors.New(`malformed token: copy the whole token, starting with "skein"`)
	// ErrTokenKind is returned if a node tries to join with a user token.
	ErrTokenKind = errors.New("this is a user token, not a join token")
)

// An ExpiredError reports an expired token.
type ExpiredError struct{ At time.Time }

func (e *ExpiredError) Error() string {
	return "token expired at " + e.At.UTC().Format(time.RFC3339)
}

// A Token lets a node join a cluster or a user access it. It pins the cluster's CA, so its holder
// can detect an impostor. The Raft log stores its ID and Hash, never its secret.
type Token struct {
	ID      string // 8 characters; also the object's name
	User    bool   // false for a join token
	Expires time.Time

	secret [tokenSecretLen]byte
	ca     [sha256.Size]byte
}

// NewToken creates a token for the cluster with the given DER-encoded CA. The expiry is truncated
// to seconds.
func NewToken(user bool, expires time.Time, ca []byte, rand io.Reader) (Token, error) {
	t := Token{User: user, Expires: expires.UTC().Truncate(time.Second), ca: sha256.Sum256(ca)}
	if s := t.Expires.Unix(); s < 0 || s >= 1<<(8*tokenExpiryLen) {
		return Token{}, fmt.Errorf("token expiry %s is out of range", t.Expires)
	}
	var id [tokenIDLen]byte
	for _, b := range [][]byte{id[:], t.secret[:]} {
		if _, err := io.ReadFull(rand, b); err != nil {
			return Token{}, fmt.Errorf("generate token: %w", err)
		}
	}
	t.ID = tokenEncoding.EncodeToString(id[:])
	return t, nil
}

// ParseToken parses the output of String. It returns ErrTokenMalformed for any other text.
func ParseToken(text string) (Token, error) {
	var t Token
	text = strings.ToLower(strings.TrimSpace(text))
	body, ok := strings.CutPrefix(text, joinPrefix)
	if !ok {
		body, t.User = strings.CutPrefix(text, userPrefix)
		if !t.User {
			return Token{}, ErrTokenMalformed
		}
	}
	if len(body) != tokenEncoding.EncodedLen(tokenLen) {
		return Token{}, ErrTokenMalformed
	}
	raw, err := tokenEncoding.DecodeString(body)
	if err != nil || len(raw) != tokenLen {
		return Token{}, ErrTokenMalformed
	}
	data, sum := raw[:tokenLen-tokenSumLen], raw[tokenLen-tokenSumLen:]
	if !bytes.Equal(sum, t.sum(data)) {
		return Token{}, ErrTokenMalformed
	}
	t.ID = tokenEncoding.EncodeToString(data[:tokenIDLen])
	data = data[tokenIDLen:]
	data = data[copy(t.secret[:], data):]
	data = data[copy(t.ca[:], data):]
	t.Expires = time.Unix(int64(binary.BigEndian.Uint64(append(make([]byte, 8-tokenExpiryLen), data...))), 0).UTC()
	return t, nil
}

// String returns the full token as given to users, including the secret and the CA hash.
func (t Token) String() string {
	id, err := tokenEncoding.DecodeString(t.ID)
	if err != nil || len(id) != tokenIDLen {
		return "" // not created by NewToken or ParseToken
	}
	raw := make([]byte, 0, tokenLen)
	raw = append(raw, id...)
	raw = append(raw, t.secret[:]...)
	raw = append(raw, t.ca[:]...)
	raw = append(raw, binary.BigEndian.AppendUint64(nil, uint64(t.Expires.Unix()))[8-tokenExpiryLen:]...)
	raw = append(raw, t.sum(raw)...)
	return t.prefix() + tokenEncoding.EncodeToString(raw)
}

func (t Token) prefix() string {
	if t.User {
		return userPrefix
	}
	return joinPrefix
}

func (t Token) sum(data []byte) []byte {
	sum := sha256.Sum256(append([]byte(t.prefix()), data...))
	return sum[:tokenSumLen]
}

// LogValue keeps the secret out of logs.
func (t Token) LogValue() slog.Value { return slog.StringValue(t.prefix() + t.ID + "…") }

// MarshalText always fails, so that a token is never serialized by accident.
func (t Token) MarshalText() ([]byte, error) {
	return nil, errors.New("tokens must not be serialized")
}

// Usable returns an *ExpiredError if the token has expired.
func (t Token) Usable(now time.Time) error {
	if now.After(t.Expires) {
		return &ExpiredError{At: t.Expires}
	}
	return nil
}

// Hash returns the hex-encoded SHA-256 of the secret, for storage in the Raft log. The secret is
// long and random, so a plain hash is sufficient.
func (t Token) Hash() string {
	sum := sha256.Sum256(t.secret[:])
	return hex.EncodeToString(sum[:])
}

// SecretMatches reports, in constant time, whether the token's secret has the given hash.
func SecretMatches(token Token, hash string) bool {
	return subtle.ConstantTimeCompare([]byte(token.Hash()), []byte(hash)) == 1
}
