package inspect

import (
	"bytes"
	"compress/gzip"
	"io"
	"mime"
	"net/http"
	"strings"
	"unicode"

	"golang.org/x/net/html"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Limits in bytes. The cluster stores both texts, and shows them in messages.
const (
	maxTitle     = 120
	maxMediaType = 60
)

const htmlType = "text/html"

// summarize reads a response's body, and searches it for text.
func summarize(response *http.Response, text string) *skeinv1.PageSummary {
	body, err := readBody(response)
	summary := &skeinv1.PageSummary{Size: int64(len(body)), Partial: err != nil || len(body) == maxBodyBytes}
	summary.HasText = bytes.Contains(body, []byte(text))
	if len(body) == 0 {
		return summary // its declared type means nothing
	}

	summary.MediaType = mediaType(response.Header.Get("Content-Type"))
	if summary.MediaType == "" {
		summary.MediaType = mediaType(http.DetectContentType(body))
	}
	if summary.MediaType == htmlType {
		summary.Title = printable(titleOf(body), maxTitle)
		summary.HasText = summary.HasText || strings.Contains(html.UnescapeString(string(body)), text)
	}
	return summary
}

// readBody returns up to maxBodyBytes of the uncompressed body, also after an error.
func readBody(response *http.Response) (_ []byte, err error) {
	var body io.Reader = response.Body
	if strings.EqualFold(response.Header.Get("Content-Encoding"), "gzip") {
		body, err = gzip.NewReader(body)
		if err != nil {
			return nil, err
		}
	}
	return io.ReadAll(io.LimitReader(body, maxBodyBytes))
}

// mediaType returns the type in a Content-Type header, or "" if it is invalid.
func mediaType(header string) string {
	name, _, _ := mime.ParseMediaType(header)
	if name == "application/xhtml+xml" {
		return htmlType
	}
	return printable(name, maxMediaType)
}

// titleOf returns the title of a document. As in a browser, markup inside it is text.
func titleOf(document []byte) string {
	tokens := html.NewTokenizer(bytes.NewReader(document))
	openImages := 0 // an inline SVG image has its own title
	for {
		kind := tokens.Next()
		name, _ := tokens.TagName()
		switch {
		case kind == html.ErrorToken:
			return ""
		case kind == html.StartTagToken && string(name) == "svg":
			openImages++
		case kind == html.EndTagToken && string(name) == "svg":
			openImages = max(openImages-1, 0)
		case kind == html.StartTagToken && string(name) == "title" && openImages == 0:
			tokens.Next()
			return string(tokens.Text())
		}
	}
}

// printable returns text as one line of valid UTF-8 without control characters. It replaces everything
// beyond limit with "...".
func printable(text string, limit int) string {
	var line strings.Builder
	isSeparator := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	for word := range strings.FieldsFuncSeq(strings.ToValidUTF8(text, "?"), isSeparator) {
		if line.Len() > 0 {
			line.WriteByte(' ')
		}
		line.WriteString(word)
		if line.Len() > limit {
			return strings.ToValidUTF8(line.String()[:limit], "") + "..."
		}
	}
	return line.String()
}
