// Package idn converts the domain names that users type to the form that DNS and Ingresses use.
package idn

import (
	"fmt"
	"strings"
	"unicode"

	"golang.org/x/net/idna"
)

// maxInput is more than any spelling of a name of 253 bytes needs.
const maxInput = 2000

// ToASCII returns a name in lowercase and without a trailing dot. It converts an international name
// to Punycode as browsers do. It does not validate a name that is already ASCII.
func ToASCII(name string) (string, error) {
	if !strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }) {
		return strings.ToLower(strings.TrimSuffix(name, ".")), nil
	}
	if len(name) > maxInput {
		return "", fmt.Errorf("the name %.80q is too long", name)
	}
	rest := strings.TrimPrefix(name, "*.")
	ascii, err := idna.Lookup.ToASCII(rest)
	if err != nil {
		return "", fmt.Errorf("invalid name %.80q: %w", name, err)
	}
	return name[:len(name)-len(rest)] + strings.TrimSuffix(ascii, "."), nil
}
