// Package delivery sends notifications to webhooks, Slack-compatible hooks, ntfy and SMTP servers.
//
// A URL is a credential, so no error of this package contains more of it than the host.
package delivery

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/network/outward"
)

// The types of targets.
const (
	Webhook   = "webhook"
	Slack     = "slack"
	Ntfy      = "ntfy"
	Email     = "email"
	Heartbeat = "heartbeat" // receives a GET request without a message
)

// Types lists the types of targets.
var Types = []string{Webhook, Slack, Ntfy, Email, Heartbeat}

// Timeout limits one attempt to deliver a message.
const Timeout = 15 * time.Second

const (
	maxSetting    = 4096 // bytes in a URL, a password or an address
	maxCA         = 256 << 10
	maxRecipients = 20
)

// DialFunc opens connections. Nil means [outward.Dial].
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// A Target is a destination with its credentials.
type Target struct {
	Type     string
	URL      string
	Password string // for the URL's user; without a user, an HTTP bearer token
	CA       string // PEM; replaces the system's certificate authorities
	From     string
	To       []string
}

// Validate checks the settings without connecting.
func (t *Target) Validate() error {
	if !slices.Contains(Types, t.Type) {
		return fmt.Errorf("unknown type %.40q; the types are %s (use slack for Discord and Mattermost)", t.Type, strings.Join(Types, ", "))
	}
	if len(t.URL) > maxSetting || len(t.Password) > maxSetting || len(t.CA) > maxCA {
		return fmt.Errorf("the URL and the password are limited to %d bytes, and the CA file to %d", maxSetting, maxCA)
	}
	if strings.ContainsAny(t.Password, "\r\n\x00") {
		return errors.New("the password must be a single line")
	}
	u, err := url.Parse(t.URL)
	// An unescaped /, ? or # ends the host early, so that a part of the password would be dialed.
	if strings.Contains(t.URL, "@") && (err != nil || t.Type == Email && strings.Contains(u.Path+u.RawQuery+u.Fragment, "@")) {
		return errors.New("the URL is invalid; if its password has special characters, remove the password from the URL and use --password-file")
	}
	if err != nil || u.Hostname() == "" {
		return errors.New("the URL is invalid; it must have the form SCHEME://HOST/PATH")
	}
	if _, err := t.tlsConfig(); err != nil {
		return err
	}
	switch {
	case t.Type == Email:
		return t.validateMail(u)
	case u.Scheme != "http" && u.Scheme != "https":
		return errors.New("the URL must start with https:// or http://")
	case t.From != "" || len(t.To) > 0:
		return errors.New("only email targets have a sender and recipients")
	case t.Type == Ntfy && strings.Trim(u.Path, "/") == "":
		return errors.New("the URL must end with the topic")
	}
	return nil
}

func (t *Target) validateMail(u *url.URL) error {
	switch password := t.password(u); {
	case smtpPorts[u.Scheme] == "":
		return errors.New("the URL must start with smtp:// (STARTTLS), smtps:// (TLS) or smtp+insecure:// (no encryption)")
	case u.Scheme == schemeStartTLS && u.Port() == smtpPorts[schemeTLS]:
		return errors.New("port 465 expects TLS from the start; use smtps://")
	case u.Scheme == schemeTLS && u.Port() == smtpPorts[schemeStartTLS]:
		return errors.New("port 587 expects STARTTLS; use smtp://")
	case t.From == "" || len(t.To) == 0 || len(t.To) > maxRecipients:
		return fmt.Errorf("an email target needs a sender (--from) and 1 to %d recipients (--to)", maxRecipients)
	case (password == "") != (u.User.Username() == ""):
		return errors.New("to authenticate, set both a user in the URL (smtp://USER@HOST) and a password")
	case password != "" && u.Scheme == schemeInsecure:
		return errors.New("a password requires encryption; use smtp:// or smtps://")
	}
	for _, address := range append([]string{t.From}, t.To...) {
		if _, err := mail.ParseAddress(address); err != nil || len(address) > 320 || strings.ContainsAny(address, "\r\n") {
			return fmt.Errorf("%.80q is not an email address", address)
		}
	}
	return nil
}

// Destination describes a valid target without revealing its credentials.
func (t *Target) Destination() string {
	if u, err := url.Parse(t.URL); err == nil && t.Type != Email {
		return u.Host
	}
	return strings.Join(t.To, ",")
}

func (t *Target) password(u *url.URL) string {
	if inURL, ok := u.User.Password(); ok && t.Password == "" {
		return inURL
	}
	return t.Password
}

func (t *Target) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CA != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(t.CA)) {
			return nil, errors.New("the CA file contains no PEM certificate")
		}
	}
	return config, nil
}

// Send makes one attempt to deliver m, and returns nil if the server has accepted it. It returns a
// *PartialError if only some recipients of an email receive it.
func (t *Target) Send(ctx context.Context, dial DialFunc, m *Message) error {
	if err := t.Validate(); err != nil { // the Secret may have been edited
		return err
	}
	u, _ := url.Parse(t.URL)   // validated
	config, _ := t.tlsConfig() // validated
	if dial == nil {
		dial = outward.Dial
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	send := t.sendHTTP
	if t.Type == Email {
		send = t.sendMail
	}
	err := send(ctx, dial, u, config, m)
	if errors.As(err, new(*PartialError)) {
		return err
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%s did not respond within %v", u.Host, Timeout)
	}
	if failed := (*net.OpError)(nil); errors.As(err, &failed) { // omit the local port, which differs in each attempt
		return fmt.Errorf("%s: %w", u.Host, failed.Err)
	}
	return err
}
