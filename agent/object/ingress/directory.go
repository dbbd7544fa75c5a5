package ingress

import (
	"slices"
	"strings"
	"time"
	"unicode"
)

// LetsEncrypt is the default ACME directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// IsStaging reports whether an ACME directory issues certificates for testing, which clients do not
// trust. ACME has no field for this, so the URL must contain the word "staging".
func IsStaging(directory string) bool {
	words := strings.FieldsFunc(strings.ToLower(directory), func(r rune) bool { return !unicode.IsLetter(r) })
	return slices.Contains(words, "staging")
}

// ValidFromProduction reports whether the certificate is valid and from an ACME CA other than a
// staging CA.
func (c *TLSCertificate) ValidFromProduction(now time.Time) bool {
	return c.Valid(now) && c.Status.Directory != "" && !IsStaging(c.Status.Directory)
}

// KeptFromStaging reports whether the certificate must stay in use although the Router names
// another CA, because that CA is a staging CA.
func (c *TLSCertificate) KeptFromStaging(now time.Time) bool {
	return IsStaging(c.Spec.Directory) && c.ValidFromProduction(now)
}
