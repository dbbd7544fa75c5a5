package router

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/network/route"
)

// filters returns the filters of the rule and of the selected backend, in the order in which they
// apply.
func (x *exchange) filters() [2]*route.Filters {
	return [...]*route.Filters{&x.rule.Filters, &x.share.Filters}
}

// changeHeaders applies c, which may be nil, to h.
func changeHeaders(h http.Header, c *route.HeaderChanges) {
	if c == nil {
		return
	}
	for _, field := range c.Set {
		if !isFraming(field.Name) {
			h.Set(field.Name, field.Value)
		}
	}
	for _, field := range c.Add {
		if !isFraming(field.Name) {
			h.Add(field.Name, field.Value)
		}
	}
	for _, name := range c.Remove {
		if !isFraming(name) {
			h[http.CanonicalHeaderKey(name)] = nil // unlike deletion, this suppresses net/http's defaults
		}
	}
}

// changesHeader reports whether c, which may be nil, changes the header with the given name.
func changesHeader(c *route.HeaderChanges, name string) bool {
	if c == nil {
		return false
	}
	same := func(other string) bool { return strings.EqualFold(other, name) }
	return slices.ContainsFunc(c.Remove, same) ||
		slices.ContainsFunc(slices.Concat(c.Set, c.Add), func(h route.Header) bool { return same(h.Name) })
}

// isFraming reports whether a header describes the connection or where a message ends. Filters must
// not change those, because a client's connection also carries requests for other routes.
func isFraming(name string) bool {
	switch http.CanonicalHeaderKey(name) {
	case "Connection", "Content-Length", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		return true
	}
	return false
}

// filterRequest applies the filters to the headers of the request to the backend.
func (x *exchange) filterRequest(out *http.Request) {
	for _, f := range x.filters() {
		if f.RequestHeaders != nil {
			changeHeaders(out.Header, f.RequestHeaders)
			out.Host = cmp.Or(out.Header.Get("Host"), out.Host)
			delete(out.Header, "Host")
		}
		if f.Rewrite != nil {
			out.Host = cmp.Or(f.Rewrite.Host, out.Host)
		}
	}
}

// outboundTarget returns the target to send to the backend. See rule.rewrite for why it can fail.
func (x *exchange) outboundTarget() (target, bool) {
	for _, c := range [...]*route.URLChange{x.share.Filters.Rewrite, x.rule.Filters.Rewrite} {
		if c != nil && (c.Path != nil || c.Prefix != nil) {
			return x.changePath(c)
		}
	}
	return x.rule.rewrite(x.target, x.in.URL.Path)
}

// changePath returns the request's target with the path that c asks for. It fails if the rest of
// the client's path could escape the new prefix.
func (x *exchange) changePath(c *route.URLChange) (t target, ok bool) {
	t = x.target
	switch {
	case c.Path != nil:
		t.path = escape(*c.Path, " #?")
	case c.Prefix != nil && x.rule.Type == route.Prefix:
		rest := afterPrefix(t.path, x.in.URL.Path, strings.TrimSuffix(route.Clean(x.rule.Path), "/"))
		if decoded, err := url.PathUnescape(rest); err != nil || hasDotDot(lenientPath(decoded)) {
			return t, false
		}
		t.path = strings.TrimSuffix(escape(*c.Prefix, " #?"), "/") + rest
	}
	if !strings.HasPrefix(t.path, "/") {
		t.path = "/" + t.path
	}
	_, err := url.PathUnescape(t.path)
	return t, err == nil
}

// afterPrefix returns the escaped rest of a path whose cleaned form starts with prefix. It keeps the
// client's encoding unless the path matched only after it was cleaned.
func afterPrefix(raw, decoded, prefix string) string {
	segments := strings.SplitAfterN(raw+"/", "/", strings.Count(prefix, "/")+2)
	head := raw[:len(raw)-len(segments[len(segments)-1])]
	if s, err := url.PathUnescape(head); err == nil && s == prefix && !hasDotDot(decoded) {
		return raw[len(head):]
	}
	return (&url.URL{Path: strings.TrimPrefix(route.Clean(decoded), prefix)}).EscapedPath()
}

// redirectFilter returns the filter that redirects the request, or nil.
func (x *exchange) redirectFilter() *route.URLChange {
	return cmp.Or(x.rule.Filters.Redirect, x.share.Filters.Redirect)
}

func (x *exchange) redirectTo(c *route.URLChange) {
	t, ok := x.changePath(c)
	host := cmp.Or(c.Host, x.hostName)
	if !ok || host == "" {
		x.refuse(http.StatusBadRequest)
		return
	}
	scheme := c.Scheme
	port := ""
	if scheme == "" {
		scheme = "http"
		if x.secure {
			scheme = "https"
		}
		if !x.protoKnown { // behind a proxy, the client does not use the listener's port
			port = route.ScopePort(x.conn.scope)
		}
	}
	if c.Port != 0 {
		port = strconv.Itoa(int(c.Port))
	}
	if port != "" && (scheme != "http" || port != "80") && (scheme != "https" || port != "443") {
		host += ":" + port
	}
	if scheme == "https" && !x.secure && !x.protoKnown && host == x.hostName && t == x.target {
		x.server.loops.observe(x.hostName, x.peer, x.target.String(), x.start)
	}
	x.redirect(c.Code, scheme+"://"+host+t.String())
}
