package dnsprovider

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The supported values of Config.Type.
const (
	Cloudflare = "cloudflare"
	Hetzner    = "hetzner"
	RFC2136    = "rfc2136"
)

// Types returns the supported values of Config.Type.
func Types() []string { return []string{Cloudflare, Hetzner, RFC2136} }

// DefaultKeyAlgorithm is used if Config.KeyAlgorithm is empty.
const DefaultKeyAlgorithm = "hmac-sha256"

// KeyAlgorithms returns the supported values of Config.KeyAlgorithm.
func KeyAlgorithms() []string {
	return []string{"hmac-sha1", "hmac-sha224", DefaultKeyAlgorithm, "hmac-sha384", "hmac-sha512"}
}

const maxToken = 1024

// A Config describes how to reach one zone. Package providers turns it into a Provider.
type Config struct {
	Type string
	Zone string // in the form that Provider requires of names
	// Endpoint is the URL of the API, or empty for the provider's public one. For RFC2136, it is the
	// primary name server's HOST or HOST:PORT, and is required.
	Endpoint string
	// Token is the API token. For RFC2136, it is the TSIG secret in base64. Surrounding white space
	// is ignored.
	Token                 string
	KeyName, KeyAlgorithm string // of the TSIG key; only for RFC2136
	// Dial defaults to outward.Dial.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// MinTTL returns the lowest TTL that a type of provider accepts. Update raises a lower one.
func MinTTL(providerType string) time.Duration {
	if providerType == RFC2136 {
		return time.Second
	}
	return time.Minute
}

// Validate checks all fields. The error never contains the token.
func (c Config) Validate() error {
	if err := c.ValidateSettings(); err != nil {
		return err
	}
	token := strings.TrimSpace(c.Token)
	switch {
	case token == "":
		return errors.New("the token is empty")
	case len(token) > maxToken:
		return fmt.Errorf("the token is longer than %d bytes", maxToken)
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return errors.New("the token must be one word of ASCII characters")
	}
	if _, err := base64.StdEncoding.DecodeString(token); err != nil && c.Type == RFC2136 {
		return errors.New("the TSIG secret must be in base64, as in the name server's configuration")
	}
	return nil
}

// ValidateSettings checks all fields except Token.
func (c Config) ValidateSettings() error {
	switch {
	case !slices.Contains(Types(), c.Type):
		return fmt.Errorf("unknown provider %q; use one of %s", c.Type, strings.Join(Types(), ", "))
	case !validName(c.Zone):
		return fmt.Errorf("invalid zone %q: must be a lowercase ASCII domain name without a trailing dot", c.Zone)
	case c.Type != RFC2136 && (c.KeyName != "" || c.KeyAlgorithm != ""):
		return fmt.Errorf("a key name and algorithm apply only to %s", RFC2136)
	case c.Type != RFC2136:
		return validateURL(c.Endpoint)
	case c.Endpoint == "":
		return fmt.Errorf("%s requires the address of the primary name server", RFC2136)
	case !validServer(c.NameServer()):
		return fmt.Errorf("invalid name server %q: must be HOST or HOST:PORT", c.Endpoint)
	case c.KeyName == "":
		return fmt.Errorf("%s requires the name of a TSIG key", RFC2136)
	case !validName(strings.ToLower(strings.TrimSuffix(c.KeyName, "."))):
		return fmt.Errorf("invalid key name %q: must be a domain name", c.KeyName)
	case c.KeyAlgorithm != "" && !slices.Contains(KeyAlgorithms(), c.KeyAlgorithm):
		return fmt.Errorf("unknown key algorithm %q; use one of %s", c.KeyAlgorithm, strings.Join(KeyAlgorithms(), ", "))
	}
	return nil
}

// NameServer returns the Endpoint of an RFC2136 provider as HOST:PORT.
func (c Config) NameServer() string {
	if _, _, err := net.SplitHostPort(c.Endpoint); err == nil {
		return c.Endpoint
	}
	return net.JoinHostPort(strings.Trim(c.Endpoint, "[]"), "53")
}

func validServer(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil || n == 0 {
		return false
	}
	_, err = netip.ParseAddr(host)
	return err == nil || validName(strings.ToLower(strings.TrimSuffix(host, ".")))
}

// validateURL allows plain HTTP only where the token does not cross the internet.
func validateURL(endpoint string) error {
	if endpoint == "" {
		return nil
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return errors.New("invalid endpoint: must be a URL without a user, query or fragment")
	}
	ip, _ := netip.ParseAddr(u.Hostname()) // the zero value is not private
	if u.Scheme == "https" || u.Scheme == "http" && (ip.IsPrivate() || ip.IsLoopback()) {
		return nil
	}
	return fmt.Errorf("invalid endpoint %q: must use https, unless its host is a private IP address", endpoint)
}

func validName(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return false
		}
	}
	return len(name) <= 253
}

// CheckName returns an error unless name is well-formed and is zone or a name below it.
func CheckName(zone, name string) error {
	if !validName(strings.TrimPrefix(name, "*.")) || len(name) > 253 {
		return fmt.Errorf("invalid name %q", name)
	}
	if name != zone && !strings.HasSuffix(name, "."+zone) {
		return fmt.Errorf("%s is not in zone %s", name, zone)
	}
	return nil
}

// Check returns an error unless a Provider for zone can apply the change.
func (c Change) Check(zone string) error {
	if c.Type != A && c.Type != AAAA && c.Type != TXT {
		return fmt.Errorf("cannot change records of type %q", c.Type)
	}
	if c.ReplaceAlias && len(c.Add) == 0 {
		return errors.New("cannot replace a CNAME record with an empty set")
	}
	for _, value := range slices.Concat(c.Add, c.Remove) {
		ip, err := netip.ParseAddr(value)
		if value == "" || c.Type != TXT && (err != nil || ip.Is4() != (c.Type == A) || ip.WithZone("").String() != value) {
			return fmt.Errorf("invalid value %q for a record of type %s", value, c.Type)
		}
	}
	return CheckName(zone, c.Name)
}
