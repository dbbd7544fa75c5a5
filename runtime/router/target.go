package router

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/skein-dev/skein/internal/network/route"
)

// A target is the path and query of a request, exactly as the client encoded them.
type target struct {
	path, query string
	hasQuery    bool // true even if nothing follows the question mark
}

func parseTarget(uri string) (t target, ok bool) {
	t.path, t.query, t.hasQuery = strings.Cut(uri, "?")
	if !strings.HasPrefix(t.path, "/") {
		// Check the scheme: net/http also accepts "a:/b://c/d", and does not parse its path as
		// "/d".
		scheme, rest, absolute := strings.Cut(t.path, "://")
		if !absolute || !strings.EqualFold(scheme, "http") && !strings.EqualFold(scheme, "https") {
			return t, false
		}
		_, rest, _ = strings.Cut(rest, "/")
		t.path = "/" + rest
	}
	// Many servers truncate the path at a "#", and would then serve a different path from the one
	// that was matched.
	return t, !strings.Contains(uri, " ") && !strings.Contains(t.path, "#")
}

func (t target) String() string {
	if t.hasQuery {
		return t.path + "?" + t.query
	}
	return t.path
}

// url returns a URL that makes net/http send t as the request target.
func (t target) url() *url.URL {
	u := &url.URL{RawQuery: t.query, ForceQuery: t.hasQuery}
	if !strings.HasPrefix(t.path, "//") {
		u.Opaque = t.path
		return u
	}
	// net/http would send an Opaque that starts with "//" as an absolute URL, so use RawPath. That
	// field is ignored unless it is validly escaped.
	u.RawPath = escape(t.path, "\"<>\\^`{|}")
	u.Path, _ = url.PathUnescape(u.RawPath) // net/http and rewrite have checked the escapes
	return u
}

// escape percent-encodes the bytes of s that are not printable ASCII or that occur in extra.
func escape(s, extra string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || strings.IndexByte(extra, c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// rewrite returns the target to send to the backend. It fails if text from the client could make
// the result escape the directory that the rule names. For example, rewriting "/api(.*)" to
// "/v1/$1" would turn "/api.." into "/v1/..".
func (r *rule) rewrite(t target, decodedPath string) (target, bool) {
	if r.Options.Rewrite == "" {
		return t, true
	}
	var decoded, raw []string
	if r.groups != nil {
		decoded, raw = r.groups.FindStringSubmatch(route.Clean(decodedPath)), r.groups.FindStringSubmatch(t.path)
	}
	path, query, hasQuery := strings.Cut(escape(r.Options.Rewrite, " #"), "?")
	t.path = expand(path, len(decoded), func(i int) string {
		// Keep the client's encoding, such as %2F, if the group matches the same text in the raw
		// and the decoded path.
		if raw != nil {
			s, err := url.PathUnescape(raw[i])
			if err == nil && (s == decoded[i] || decoded[i] != "" && !hasDotDot(s) && route.Clean(s) == route.Clean(decoded[i])) {
				return raw[i]
			}
		}
		return (&url.URL{Path: decoded[i]}).EscapedPath()
	})
	if !strings.HasPrefix(t.path, "/") {
		t.path = "/" + t.path
	}
	if hasQuery {
		query = expand(query, len(decoded), func(i int) string { return url.QueryEscape(decoded[i]) })
		if query != "" && t.query != "" {
			query += "&"
		}
		t.query = query + t.query
		t.hasQuery = t.query != ""
	}
	result, err := url.PathUnescape(t.path)
	return t, err == nil && !hasDotDot(lenientPath(result))
}

func hasDotDot(path string) bool { return strings.Contains("/"+path+"/", "/../") }

// expand replaces $1 to $9 in template with the result of group. References to group n or higher
// expand to nothing.
func expand(template string, n int, group func(int) string) string {
	var b strings.Builder
	for i := 0; i < len(template); i++ {
		if template[i] != '$' || i+1 == len(template) || template[i+1] < '1' || template[i+1] > '9' {
			b.WriteByte(template[i])
			continue
		}
		i++
		if g := int(template[i] - '0'); g < n {
			b.WriteString(group(g))
		}
	}
	return b.String()
}
