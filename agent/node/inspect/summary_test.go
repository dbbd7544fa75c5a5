package inspect

import (
	"bufio"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// rawServer is a Pod that writes the response to each request itself.
type rawServer struct {
	Sandboxes
	respond func(io.Writer)
}

func (s rawServer) Dial(context.Context, string, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		http.ReadRequest(bufio.NewReader(server))
		s.respond(server)
	}()
	return client, nil
}

func TestSummary(t *testing.T) {
	const (
		ok    = "HTTP/1.0 200 OK\r\n"
		page  = ok + "Content-Type: Text/HTML; charset=utf-8\r\n\r\n"
		title = "<title>Q&amp;A</title>"
	)
	send := func(response string) func(io.Writer) { return func(w io.Writer) { io.WriteString(w, response) } }
	endless := func(start, chunk string, delay time.Duration) func(io.Writer) {
		return func(w io.Writer) {
			_, err := io.WriteString(w, start)
			for err == nil {
				time.Sleep(delay)
				_, err = io.WriteString(w, chunk)
			}
		}
	}
	compressed := func(body func(io.Writer)) func(io.Writer) {
		return func(w io.Writer) {
			io.WriteString(w, ok+"Content-Encoding: gzip\r\n\r\n")
			z := gzip.NewWriter(w)
			body(z)
			z.Close()
		}
	}
	const slow = 700 * time.Millisecond
	block := strings.Repeat("x", 1<<16)

	for name, tt := range map[string]struct {
		respond func(io.Writer)
		want    string // type, title, size, partial, whether it has the text "Q&A", time
	}{
		"page":             {send(page + title), `text/html "Q&A" 22 false true 0s`},
		"no type":          {send(ok + "\r\n" + title), `text/html "Q&A" 22 false true 0s`},
		"other type":       {send(ok + "Content-Type: text/plain\r\n\r\n" + title), `text/plain "" 22 false false 0s`},
		"empty":            {send(page), ` "" 0 false false 0s`},
		"gzip":             {compressed(send(title)), `text/html "Q&A" 22 false true 0s`},
		"invalid gzip":     {send(ok + "Content-Encoding: gzip\r\n\r\n" + title), ` "" 0 true false 0s`},
		"endless gzip":     {compressed(endless(title, block, 0)), `text/html "Q&A" 4194304 true true 0s`},
		"endless":          {endless(page+title, block, 0), `text/html "Q&A" 4194304 true true 0s`},
		"dripping":         {endless(page+title, "x", slow), `text/html "Q&A" 26 true true 3s`},
		"dripping headers": {endless(ok, "A: b\r\n", slow), ` "" 0 false false 10s`},
		"events":           {endless(ok+"Content-Type: text/event-stream\r\n\r\n:", "x", slow), `text/event-stream "" 1 true false 200ms`},
		"upgrade":          {endless("HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n", "x", slow), ` "" 0 false false 0s`},
		"other protocol":   {endless("SSH-2.0-server\r\n", "x", slow), ` "" 0 false false 0s`},
	} {
		synctest.Test(t, func(t *testing.T) {
			i := &Inspector{Sandboxes: rawServer{respond: tt.respond}, Address: func(string) netip.Addr { return netip.Addr{} }}
			start := time.Now()
			response, err := i.RequestPage(t.Context(), &skeinv1.RequestPageRequest{Port: 80, Uri: "/", TimeoutMs: 10_000, Summarize: true, Text: "Q&A"})

			c := response.GetContent()
			got := fmt.Sprintf("%s %q %d %t %t %s", c.GetMediaType(), c.GetTitle(), c.GetSize(), c.GetPartial(), c.GetHasText(), time.Since(start))
			if got != tt.want || err != nil {
				t.Errorf("%s: got %s, %v, want %s", name, got, err, tt.want)
			}
			time.Sleep(2 * slow) // for the server to see the closed connection
		})
	}
}

var titles = map[string]string{
	"<TITLE lang=en>\n  Main   Page\n</TITLE>":                                                        "Main Page",
	"<title><script>alert(1)</script> &lt;b&gt;</title>":                                              "<script>alert(1)</script> <b>",
	"<title>a\x1b[2J\r\nb&#27;\u202ec\xff</title>":                                                    "a [2J b c?",
	"<!-- <title>a</title> --><script>'<title>b</title>'</script><svg><title>c</title></svg><title>d": "d",
	"<title></title>text":                    "",
	"<title>x" + strings.Repeat("é", 50_000): "x" + strings.Repeat("é", 59) + "...",
}

func TestTitle(t *testing.T) {
	for document, want := range titles {
		if got := printable(titleOf([]byte(document)), maxTitle); got != want {
			t.Errorf("the title of %.80q is %q, want %q", document, got, want)
		}
	}
}

func FuzzSummary(f *testing.F) {
	for document := range titles {
		f.Add("text/html", document[:min(len(document), 500)])
	}
	f.Fuzz(func(t *testing.T, contentType, body string) {
		summary := summarize(&http.Response{Header: http.Header{"Content-Type": {contentType}}, Body: io.NopCloser(strings.NewReader(body))}, "text")
		for _, text := range []string{summary.GetTitle(), summary.GetMediaType()} {
			if len(text) > maxTitle+len("...") || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
				t.Errorf("%q cannot be shown", text)
			}
		}
	})
}
