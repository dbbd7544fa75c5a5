// Package passwords parses the password hashes for HTTP basic authentication. The router checks
// passwords against them, and the agent reports Secrets that have no usable hash.
package passwords

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/tg123/go-htpasswd"
	"golang.org/x/crypto/bcrypt"
)

// Limits on the cost of checking a password.
const (
	maxBcryptCost  = 14
	maxCryptRounds = 1_000_000
)

// A Hash checks passwords.
type Hash = htpasswd.EncodedPasswd

// Split returns the hashes in an htpasswd file, by user.
func Split(file []byte) map[string][]byte {
	hashes := map[string][]byte{}
	for line := range bytes.Lines(file) {
		name, rest, ok := bytes.Cut(bytes.TrimSpace(line), []byte(":"))
		if ok && !bytes.HasPrefix(name, []byte("#")) && hashes[string(name)] == nil {
			hashes[string(name)], _, _ = bytes.Cut(rest, []byte(":")) // a comment may follow
		}
	}
	return hashes
}

var shaCrypt = regexp.MustCompile(`^\$[56]\$(?:rounds=([1-9][0-9]{3,8})\$)?[^$=]{1,16}\$[^$]+$`)

// ParseHash rejects hashes that are too expensive to check. Its errors never contain the hash.
func ParseHash(data []byte) (Hash, error) {
	text := string(bytes.TrimSpace(data))
	// Unmarked text is not accepted as a plain password, or an unsupported hash would be one.
	parsers := []htpasswd.PasswdParser{htpasswd.AcceptMd5, htpasswd.AcceptSha, htpasswd.AcceptSsha}
	if cost, err := bcrypt.Cost([]byte(text)); err == nil {
		if cost > maxBcryptCost {
			return nil, fmt.Errorf("bcrypt cost %d exceeds the limit of %d", cost, maxBcryptCost)
		}
		parsers = append(parsers, htpasswd.AcceptBcrypt)
	} else if m := shaCrypt.FindStringSubmatch(text); m != nil {
		if rounds, _ := strconv.Atoi(m[1]); rounds > maxCryptRounds {
			return nil, fmt.Errorf("%d rounds exceed the limit of %d", rounds, maxCryptRounds)
		}
		parsers = append(parsers, htpasswd.AcceptCryptSha)
	} else if password, ok := strings.CutPrefix(text, "{PLAIN}"); ok && password != "" {
		return htpasswd.AcceptPlain(text)
	}
	for _, parse := range parsers {
		if hash, err := parse(text); err == nil && hash != nil {
			return hash, nil
		}
	}
	return nil, errors.New("unsupported format; use htpasswd -B")
}
