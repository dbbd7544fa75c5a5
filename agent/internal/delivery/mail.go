package delivery

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	schemeStartTLS = "smtp"
	schemeTLS      = "smtps"
	schemeInsecure = "smtp+insecure"
)

var smtpPorts = map[string]string{schemeStartTLS: "587", schemeTLS: "465", schemeInsecure: "25"}

// limitedConn bounds the responses of a server, which net/smtp would buffer without limit.
type limitedConn struct {
	net.Conn
	r io.Reader
}

func (c limitedConn) Read(b []byte) (int, error) { return c.r.Read(b) }

func (t *Target) sendMail(ctx context.Context, dial DialFunc, u *url.URL, config *tls.Config, m *Message) error {
	var addresses []*mail.Address
	for _, text := range append([]string{t.From}, t.To...) {
		address, err := mail.ParseAddress(text)
		if err != nil {
			return err
		}
		addresses = append(addresses, address)
	}
	from, to := addresses[0], addresses[1:]
	raw, err := dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), smtpPorts[u.Scheme])))
	if err != nil {
		return err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	var conn net.Conn = limitedConn{raw, io.LimitReader(raw, 1<<20)}
	config.ServerName = u.Hostname()
	if u.Scheme == schemeTLS {
		conn = tls.Client(conn, config)
	}
	c, err := smtp.NewClient(conn, u.Hostname())
	if err != nil {
		return fmt.Errorf("connect to %s: %w", u.Host, err)
	}
	if err := t.openSession(c, u, config, domainOf(from)); err != nil {
		return err
	}
	if err := c.Mail(from.Address); err != nil {
		return fmt.Errorf("sender %s: %w", from.Address, err)
	}
	rejected, err := t.addRecipients(c, to)
	if err != nil {
		return err
	}
	w, err := c.Data()
	if err == nil {
		_, err = w.Write(formatMail(from, to, m))
		err = cmp.Or(err, w.Close())
	}
	if err != nil {
		return fmt.Errorf("send message: %w", err)
	}
	_ = c.Quit() // the server has accepted the message
	if len(rejected.reasons) > 0 {
		return rejected
	}
	return nil
}

// A PartialError means that a mail server accepted a message for only some of its recipients.
// Sending the message to the same target again would repeat it for those.
type PartialError struct {
	// Rejected lists the other recipients, as they appear in Target.To.
	Rejected []string
	// Temporary is set if the server asked to retry one of them later.
	Temporary bool
	reasons   []string
}

func (e *PartialError) Error() string {
	return strings.Join(e.reasons, "; ") + "; the other recipients received the message"
}

// addRecipients returns the recipients that the server rejects. It fails if the server rejects all
// of them.
func (t *Target) addRecipients(c *smtp.Client, to []*mail.Address) (*PartialError, error) {
	out := &PartialError{}
	for i, address := range to {
		err := c.Rcpt(address.Address)
		if reply, ok := errors.AsType[*textproto.Error](err); ok {
			out.Rejected = append(out.Rejected, t.To[i])
			out.Temporary = out.Temporary || reply.Code/100 == 4
			out.reasons = append(out.reasons, fmt.Sprintf("recipient %s: %d %s", address.Address, reply.Code, reply.Msg))
		} else if err != nil {
			return nil, fmt.Errorf("recipient %s: %w", address.Address, err)
		}
	}
	if len(out.Rejected) == len(to) {
		return nil, errors.New(strings.Join(out.reasons, "; "))
	}
	return out, nil
}

func (t *Target) openSession(c *smtp.Client, u *url.URL, config *tls.Config, domain string) error {
	if err := c.Hello(domain); err != nil {
		return fmt.Errorf("connect to %s: %w", u.Host, err)
	}
	if u.Scheme == schemeStartTLS {
		if ok, _ := c.Extension("STARTTLS"); !ok {
			return fmt.Errorf("%s does not offer STARTTLS; to send without encryption, use %s://", u.Host, schemeInsecure)
		}
		if err := c.StartTLS(config); err != nil {
			return fmt.Errorf("start TLS: %w", err)
		}
	}
	user := u.User.Username()
	if user == "" {
		return nil
	}
	auth := smtp.PlainAuth("", user, t.password(u), u.Hostname())
	if _, offered := c.Extension("AUTH"); !slices.Contains(strings.Fields(offered), "PLAIN") {
		auth = &loginAuth{user, t.password(u)}
	}
	if err := c.Auth(auth); err != nil {
		return fmt.Errorf("authenticate: %w", err)
	}
	return nil
}

// loginAuth implements the LOGIN mechanism. It holds the responses that remain to be sent.
type loginAuth []string

func (*loginAuth) Start(*smtp.ServerInfo) (string, []byte, error) { return "LOGIN", nil, nil }

func (a *loginAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(*a) == 0 {
		return nil, errors.New("unexpected challenge")
	}
	response := (*a)[0]
	*a = (*a)[1:]
	return []byte(response), nil
}

func domainOf(a *mail.Address) string { return a.Address[strings.LastIndex(a.Address, "@")+1:] }

// formatMail returns the headers and the body. The Message-ID lets clients drop a duplicate, and
// thread a resolution with its incident.
func formatMail(from *mail.Address, to []*mail.Address, m *Message) []byte {
	var b bytes.Buffer
	recipients := make([]string, len(to))
	for i, address := range to {
		recipients[i] = address.String()
	}
	id := func(status string) string { return "<" + m.ID + "." + status + ".skein@" + domainOf(from) + ">" }
	fmt.Fprintf(&b, "From: %s\r\nTo: %s\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: %s\r\n", from, strings.Join(recipients, ",\r\n "),
		mime.QEncoding.Encode("utf-8", m.Title()), time.Now().Format(time.RFC1123Z), id(m.Status))
	if m.Status == Resolved {
		fmt.Fprintf(&b, "In-Reply-To: %[1]s\r\nReferences: %[1]s\r\n", id(Firing))
	}
	b.WriteString("Auto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n" +
		"Content-Transfer-Encoding: quoted-printable\r\n\r\n")
	w := quotedprintable.NewWriter(&b)
	_, _ = io.WriteString(w, m.Text()) // writing to a Buffer cannot fail
	_ = w.Close()
	return b.Bytes()
}
