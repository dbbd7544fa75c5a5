// Package addressprovider asks a hosting provider to route a floating IP address to a server. It
// supports Hetzner Cloud, a webhook and a program. Callers retry failures.
package addressprovider

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"
	"unicode"
)

// A Provider routes addresses.
type Provider interface {
	// Route returns once the address is routed to the requested node. It is idempotent. The Result is
	// valid even if there is an error. Errors contain neither the token nor the URL.
	Route(ctx context.Context, req Request) (Result, error)
}

// A Request asks for an address to be routed to a node. Its JSON form is the body of a webhook call.
type Request struct {
	Address netip.Addr `json:"address"`
	Pool    string     `json:"pool"`
	Node    Node       `json:"node"`
	// Generation increases with each new holder. It is comparable only within one Cluster.
	Generation uint64 `json:"generation"`
	Cluster    string `json:"cluster"`
	// Nodes lists all nodes of the cluster, so that a provider can report those that it lacks.
	Nodes []Node `json:"-"`
}

// A Node identifies a server.
type Node struct {
	Name    string     `json:"name"`
	Address netip.Addr `json:"address"`          // at which other nodes reach it
	Server  string     `json:"server,omitempty"` // the server's name or ID, if the user has given one
	// OtherAddresses are the addresses of the node's other interfaces.
	OtherAddresses []netip.Addr `json:"-"`
}

// A Result is what a provider has reported about its state. Only Hetzner reports any.
type Result struct {
	Elsewhere  bool     // the address was not routed to the node when the call began
	Listed     bool     // Unroutable is known
	Unroutable []string // the nodes that have no server
}

// A RateLimitError asks the caller not to call again for some time.
type RateLimitError struct{ RetryAfter time.Duration }

func (*RateLimitError) Error() string { return "the provider's rate limit is exceeded" }

// A RefusedError is a failure that may concern only the requested node, such as a locked server. A
// webhook and a program do not report what a failure concerns, so most of their failures count.
type RefusedError struct{ Err error }

func (e *RefusedError) Error() string { return e.Err.Error() }

func (e *RefusedError) Unwrap() error { return e.Err }

// A DialFunc connects to a provider.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Credentials are the settings of a provider that are kept in a Secret.
type Credentials struct {
	Token string
	URL   string
	CA    []byte // PEM certificates that replace the system's; optional
}

// check validates the settings of a provider that is reached over HTTP.
func (c Credentials) check() error {
	if c.Token == "" || strings.ContainsFunc(c.Token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("the key token must hold one word of ASCII characters")
	}
	u, err := url.Parse(c.URL)
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" {
		return errors.New("the key url must hold an https URL")
	}
	if addr, _ := netip.ParseAddr(u.Hostname()); u.Scheme == "http" && !addr.IsPrivate() {
		return errors.New("the key url must hold an https URL; http is allowed only for a private IP address")
	}
	return nil
}

// client returns a client that does not follow redirects, which would send the token elsewhere.
func (c Credentials) client(dial DialFunc) (*http.Client, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if len(c.CA) > 0 {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(c.CA) {
			return nil, errors.New("the key ca.crt holds no PEM certificate")
		}
	}
	return &http.Client{
		Transport:     limitedTransport{&http.Transport{DialContext: dial, TLSClientConfig: config}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// maxResponse limits the size of a response. A page of 50 servers has about 200 kB.
const maxResponse = 4 << 20

type limitedTransport struct{ *http.Transport }

func (t limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	}
	return resp, err
}

// withoutURL removes the URL from an error of an HTTP client, and the port numbers that would make
// each failure look new.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		err = e.Err
	}
	if e, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("look up the provider: %s", e.Err)
	}
	return err
}

// maxQuote is the number of characters of a provider's message that an error includes.
const maxQuote = 200

// quote returns ": " and a provider's message as one short line without secrets, or "" if the message
// is empty.
func (c Credentials) quote(message string) string {
	secrets := []string{c.Token, c.URL}
	if u, err := url.Parse(c.URL); err == nil && len(u.RequestURI()) > 1 {
		secrets = append(secrets, u.RequestURI())
	}
	for _, secret := range secrets {
		if secret != "" {
			message = strings.ReplaceAll(message, secret, "[hidden]")
		}
	}
	words := strings.FieldsFunc(message, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	if len(words) == 0 {
		return ""
	}
	line := []rune(strings.Join(words, " "))
	if len(line) > maxQuote {
		line = append(line[:maxQuote], '…')
	}
	return ": " + string(line)
}
