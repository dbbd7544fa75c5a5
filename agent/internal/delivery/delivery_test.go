package delivery

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/internal/network/outward"
)

var (
	dialLocal = (&net.Dialer{}).DialContext
	untidy    = &Message{ID: "a1", Status: Firing, Summary: "web is down <!channel>\r\nBcc: x@example.com\r\n.\r\n", Remedy: "skein explain deployment/web"}
)

func TestHTTP(t *testing.T) {
	t.Parallel()
	for kind, want := range map[string][]string{
		Webhook:   {"POST", "Idempotency-Key: a1-firing", `"id":"a1","status":"firing"`, `"remedy":"skein explain deployment/web"`},
		Slack:     {"POST", `{"text":"*web is down \u0026lt;!channel\u0026gt;`},
		Ntfy:      {"POST", "Title: web is down <!channel> Bcc", "Priority: high", "Run: skein explain"},
		Heartbeat: {"GET"},
	} {
		requests := make(chan string, 1)
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			var b bytes.Buffer
			_ = r.Write(&b)
			requests <- b.String()
		}))
		t.Cleanup(server.Close)
		if err := (&Target{Type: kind, URL: server.URL + "/topic", Password: "key"}).Send(t.Context(), dialLocal, untidy); err != nil {
			t.Fatalf("%s: %v", kind, err)
		}
		got := <-requests
		for _, text := range append(want, "Authorization: Bearer key") {
			if !strings.Contains(got, text) {
				t.Errorf("%s: the request lacks %q:\n%s", kind, text, got)
			}
		}
	}
}

func TestRedirectsAndLocalAddressesAreRefused(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/secret" {
			http.Redirect(w, r, "/next", http.StatusTemporaryRedirect)
		}
	}))
	defer server.Close()
	target := &Target{Type: Webhook, URL: server.URL + "/secret"}
	if err := target.Send(t.Context(), dialLocal, untidy); err == nil || !strings.Contains(err.Error(), "redirect") || strings.Contains(err.Error(), "secret") {
		t.Errorf("Send() = %v, want an error about the redirect without the path", err)
	}
	if err := target.Send(t.Context(), nil, untidy); !errors.Is(err, outward.ErrLocalAddress) {
		t.Errorf("Send() = %v, want %v", err, outward.ErrLocalAddress)
	}
}

func TestHangingServer(t *testing.T) {
	t.Parallel()
	for _, target := range []Target{{Type: Webhook, URL: "http://hook.test/"}, {Type: Email, URL: "smtp://mail.test", From: "a@b.test", To: []string{"c@b.test"}}} {
		synctest.Test(t, func(t *testing.T) {
			client, server := net.Pipe()
			defer server.Close()
			err := target.Send(t.Context(), func(context.Context, string, string) (net.Conn, error) { return client, nil }, untidy)
			if err == nil || !strings.Contains(err.Error(), "did not respond within") {
				t.Errorf("%s: Send() = %v, want a timeout", target.Type, err)
			}
		})
	}
}

// serveSMTP serves one session and returns what the client sent. It offers STARTTLS if config is
// not nil.
func serveSMTP(conn net.Conn, config *tls.Config) string {
	defer conn.Close()
	var session strings.Builder
	c := textproto.NewConn(conn)
	for reply := "220 ready"; c.PrintfLine("%s", reply) == nil; {
		if reply == "220 go ahead" {
			c = textproto.NewConn(tls.Server(conn, config))
			config = nil
		} else if reply == "354 continue" {
			body, _ := io.ReadAll(c.DotReader())
			session.Write(body)
			reply = "250 queued"
			continue
		}
		line, err := c.ReadLine()
		if err != nil {
			break
		}
		session.WriteString(line + "\n")
		switch verb, _, _ := strings.Cut(line, " "); {
		case verb == "RCPT" && strings.Contains(line, "closed@"):
			reply = "550 no such user"
		case verb == "RCPT" && strings.Contains(line, "busy@"):
			reply = "450 try again later"
		case verb == "EHLO" && config != nil:
			reply = "250-hello\r\n250 STARTTLS"
		case verb == "EHLO":
			reply = "250-hello\r\n250 AUTH PLAIN"
		default:
			reply = map[string]string{"STARTTLS": "220 go ahead", "AUTH": "235 ok", "DATA": "354 continue", "QUIT": "221 bye"}[verb]
			if reply == "" {
				reply = "250 ok"
			}
		}
	}
	return session.String()
}

func TestMail(t *testing.T) {
	t.Parallel()
	listener := httptest.NewTLSServer(nil) // only for its certificate
	listener.Close()
	config := &tls.Config{Certificates: listener.TLS.Certificates}
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: listener.Certificate().Raw}))
	for _, tt := range []struct {
		scheme, ca string
		startTLS   *tls.Config
		err        string
	}{{"smtp", ca, config, ""}, {"smtps", ca, nil, ""}, {"smtp", ca, nil, "does not offer STARTTLS"}, {"smtp", "", config, "certificate"}} {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		sessions := make(chan string, 1)
		go func() {
			defer close(sessions)
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if tt.scheme == schemeTLS {
				conn = tls.Server(conn, config)
			}
			sessions <- serveSMTP(conn, tt.startTLS)
		}()
		target := &Target{Type: Email, URL: tt.scheme + "://me@" + l.Addr().String(), Password: "pw", CA: tt.ca, From: "a@b.test", To: []string{"Ops <c@b.test>"}}
		err = target.Send(t.Context(), dialLocal, untidy)
		_ = l.Close()
		session := <-sessions
		loggedIn := strings.Contains(session, base64.StdEncoding.EncodeToString([]byte("\x00me\x00pw")))
		if tt.err != "" && (err == nil || !strings.Contains(err.Error(), tt.err) || loggedIn) {
			t.Errorf("%s: Send() = %v, want %q before the password is sent:\n%s", tt.scheme, err, tt.err, session)
		}
		if tt.err == "" && (err != nil || !loggedIn || !strings.Contains(session, "RCPT TO:<c@b.test>") || !strings.Contains(session, "Run: skein explain")) {
			t.Errorf("%s: Send() = %v, with the session:\n%s", tt.scheme, err, session)
		}
	}
}

func TestRejectedRecipientDoesNotStopMail(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		to, rejected []string // rejected is nil if no recipient receives the message
		temporary    bool
	}{
		{to: []string{"Old <closed@b.test>", "c@b.test"}, rejected: []string{"Old <closed@b.test>"}},
		{to: []string{"c@b.test", "busy@b.test", "closed@b.test"}, rejected: []string{"busy@b.test", "closed@b.test"}, temporary: true},
		{to: []string{"closed@b.test", "busy@b.test"}},
	} {
		client, server := net.Pipe()
		sessions := make(chan string, 1)
		go func() { sessions <- serveSMTP(server, nil) }()
		target := &Target{Type: Email, URL: "smtp+insecure://mail.test", From: "a@b.test", To: tt.to}
		err := target.Send(t.Context(), func(context.Context, string, string) (net.Conn, error) { return client, nil }, untidy)
		if err == nil || !strings.Contains(err.Error(), "closed@b.test: 550 no such user") {
			t.Errorf("%q: Send() = %v, want the server's reason", tt.to, err)
		}
		partial, ok := errors.AsType[*PartialError](err)
		if sent := strings.Contains(<-sessions, "Subject:"); sent != (tt.rejected != nil) || ok != sent ||
			ok && (!slices.Equal(partial.Rejected, tt.rejected) || partial.Temporary != tt.temporary) {
			t.Errorf("Send() = %#v and sent the message: %t, want %+v", err, sent, tt)
		}
	}
}

func FuzzMailHeaders(f *testing.F) {
	f.Add(untidy.Summary, "prod\nBcc: x@example.com")
	f.Add("\xff\u2028é"+strings.Repeat("é", 500), "")
	f.Fuzz(func(t *testing.T, summary, label string) {
		address := &mail.Address{Address: "a@b.test"}
		raw := formatMail(address, []*mail.Address{address}, &Message{ID: "a1", Status: Firing, Summary: summary, Cluster: label})
		m, err := mail.ReadMessage(bytes.NewReader(raw))
		if err != nil || len(m.Header) != 9 || len(m.Header["To"]) != 1 || m.Header.Get("MIME-Version") != "1.0" {
			t.Errorf("the headers are not the usual ones (%v):\n%s", err, raw)
		}
	})
}

func TestValidate(t *testing.T) {
	t.Parallel()
	to := []string{"c@b.test"}
	for want, target := range map[string]Target{
		"unknown type":         {Type: "pager", URL: "https://h.test"},
		"URL is invalid":       {Type: Webhook, URL: "h.test/secret"},
		"start with https":     {Type: Slack, URL: "ftp://h.test/secret"},
		"topic":                {Type: Ntfy, URL: "https://h.test/"},
		"limited to":           {Type: Webhook, URL: "https://h.test/" + strings.Repeat("x", maxSetting)},
		"single line":          {Type: Webhook, URL: "https://h.test", Password: "a\nb"},
		"no PEM":               {Type: Webhook, URL: "https://h.test", CA: "x"},
		"needs a sender":       {Type: Email, URL: "smtp://h.test", To: to},
		"not an email address": {Type: Email, URL: "smtp://h.test", From: "a@b.test\r\nBcc: x@b.test", To: to},
		"special characters":   {Type: Email, URL: "smtp://me:12#secret@h.test", From: "a@b.test", To: to},
		"use --password-file":  {Type: Email, URL: "smtp://me:secret%/@h.test", From: "a@b.test", To: to},
		"use smtps://":         {Type: Email, URL: "smtp://h.test:465", From: "a@b.test", To: to},
		"expects STARTTLS":     {Type: Email, URL: "smtps://h.test:587", From: "a@b.test", To: to},
		"requires encryption":  {Type: Email, URL: "smtp+insecure://me:secret@h.test", From: "a@b.test", To: to},
	} {
		if err := target.Validate(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("Validate() = %v, want an error with %q and without credentials", err, want)
		}
	}
}

func TestDiscordGetsSlackFormat(t *testing.T) {
	t.Parallel()
	const hook = "https://discord.com/api/webhooks/12/a-B_c"
	for address, want := range map[string]string{
		hook:                  hook + "/slack",
		hook + "/slack":       hook + "/slack",
		hook + "?thread_id=3": hook + "/slack?thread_id=3",
	} {
		req, err := (&Target{Type: Slack, URL: address}).request(t.Context(), &Message{Summary: strings.Repeat("x", 5000)})
		if err != nil {
			t.Fatal(err)
		}
		if req.URL.String() != want || req.ContentLength > 2000 {
			t.Errorf("%s: the request has %d bytes for %s, want at most 2000 for %s", address, req.ContentLength, req.URL, want)
		}
	}
}
