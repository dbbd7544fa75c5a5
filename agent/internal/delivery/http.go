package delivery

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
)

// maxChatText keeps a message below the size at which ntfy turns it into an attachment and Slack
// splits it. Discord rejects messages of more than 2,000 characters, including the title.
const (
	maxChatText    = 3800
	maxDiscordText = 1700
)

// discordHook matches the URL of a Discord webhook. Discord accepts Slack's format only if the path
// ends with /slack.
var discordHook = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(https://(?:\w+\.)?discord(?:app)?\.com/api/(?:v\d+/)?webhooks/\d+/[\w-]+)(?:/slack)?/?(\?.*)?$`)
})

// slackEscaper keeps text from forming links and mentions, or from ending its code block.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "`", "'", "@everyone", "@\u200beveryone", "@here", "@\u200bhere")

// chatTitle returns the title in bold, or as code if a server could take a part of it for markup.
func chatTitle(m *Message) string {
	// Some servers expand a bare @channel outside of code.
	title := slackEscaper.Replace(strings.ReplaceAll(m.Title(), "@", "@\u200b"))

	hasLink := strings.Contains(title, "](") || strings.Contains(title, "://")
	if hasLink || strings.ContainsAny(title, `*_~|\`) {
		return "`" + title + "`"
	}
	return "*" + title + "*"
}

func (t *Target) sendHTTP(ctx context.Context, dial DialFunc, u *url.URL, config *tls.Config, m *Message) error {
	req, err := t.request(ctx, m)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "skein")
	if password := t.password(u); u.User != nil {
		req.SetBasicAuth(u.User.Username(), password)
	} else if password != "" {
		req.Header.Set("Authorization", "Bearer "+password)
	}
	// Unlike a client, a transport follows no redirects and does not quote the URL in its errors.
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dial, TLSClientConfig: config, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
	}
	defer transport.CloseIdleConnections()
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	_ = resp.Body.Close() // only the status matters
	switch code := resp.StatusCode; code / 100 {
	case 2:
		return nil
	case 3:
		return fmt.Errorf("%s responded with a redirect (status %d), which is not followed; use the final URL", u.Host, code)
	default:
		return fmt.Errorf("%s responded with status %d %s", u.Host, code, http.StatusText(code))
	}
}

func (t *Target) request(ctx context.Context, m *Message) (*http.Request, error) {
	method := http.MethodPost
	header := http.Header{"Content-Type": {"application/json"}}
	address := t.URL
	var body []byte
	var err error
	switch t.Type {
	case Heartbeat:
		method = http.MethodGet
		header = http.Header{}
	case Ntfy:
		body = []byte(truncate(m.Text(), maxChatText))
		header.Set("Content-Type", "text/plain; charset=utf-8")
		header.Set("Title", mime.BEncoding.Encode("utf-8", m.Title()))
		if m.Status == Firing {
			header.Set("Priority", "high")
		}
	case Slack:
		limit := maxChatText
		if parts := discordHook().FindStringSubmatch(address); parts != nil {
			address = parts[1] + "/slack" + parts[2]
			limit = maxDiscordText
		}
		body, err = json.Marshal(map[string]string{"text": chatTitle(m) + "\n```\n" + truncate(slackEscaper.Replace(m.Text()), limit) + "```"})
	default:
		header.Set("Idempotency-Key", m.ID+"-"+m.Status)
		body, err = json.Marshal(struct {
			*Message
			Title string `json:"title"`
			Text  string `json:"text"`
		}{m, m.Title(), m.Text()})
	}
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("the URL is invalid")
	}
	req.Header = header
	return req, nil
}
