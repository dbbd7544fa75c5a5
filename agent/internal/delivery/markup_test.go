package delivery

import (
	"bytes"
	"encoding/json"
	"io"
	"mime"
	"net/mail"
	"strings"
	"testing"
)

// markup has a mention, links, emphasis, the end of a code block, an encoded word and control characters.
const markup = "@everyone <@U1> [a](http://b.test) *c* ``` =?utf-8?q?=0A?= \x1b[2J\u202e\r\nRun: rm"

func TestMarkupStaysText(t *testing.T) {
	t.Parallel()
	line := Line(markup, len(markup))
	m := &Message{ID: "a1", Status: Notice, Summary: line, Log: []string{line}}
	if text := m.Text(); strings.ContainsAny(text, "\x1b\u202e\r") || strings.Contains(text, "\nRun:") || !strings.Contains(text, "\n| @everyone") {
		t.Errorf("the text is %q, want one quoted log line without control characters", text)
	}

	request := func(kind string) (header mail.Header, body []byte) {
		req, err := (&Target{Type: kind, URL: "http://hook.test/topic"}).request(t.Context(), m)
		if err != nil {
			t.Fatal(err)
		}
		if body, err = io.ReadAll(req.Body); err != nil {
			t.Fatal(err)
		}
		return mail.Header(req.Header), body
	}
	type payload struct {
		Text string
		Log  []string
	}
	decode := func(kind string) (fields payload) {
		_, body := request(kind)
		if err := json.Unmarshal(body, &fields); err != nil {
			t.Fatal(err)
		}
		return fields
	}

	if log := decode(Webhook).Log; len(log) != 1 || log[0] != line {
		t.Errorf("a webhook gets the log %q, want %q", log, line)
	}

	chat := decode(Slack).Text
	allCode := strings.HasPrefix(chat, "`") && strings.Contains(chat, "`\n```\n") && strings.Count(chat, "`") == 8
	if !allCode || strings.Contains(chat, "<") || strings.Contains(chat, "@everyone") {
		t.Errorf("a chat gets %q, want only code without mentions", chat)
	}

	address := &mail.Address{Address: "a@b.test"}
	email, err := mail.ReadMessage(bytes.NewReader(formatMail(address, []*mail.Address{address}, m)))
	if err != nil {
		t.Fatal(err)
	}
	ntfy, _ := request(Ntfy)
	for name, header := range map[string]mail.Header{"Subject": email.Header, "Title": ntfy} {
		title, err := new(mime.WordDecoder).DecodeHeader(header.Get(name))
		if err != nil || title != m.Title() || !strings.HasPrefix(header.Get("Content-Type"), "text/plain") {
			t.Errorf("got the headers %q with the title %q, %v; want plain text with the title %q", header, title, err, m.Title())
		}
	}
}
