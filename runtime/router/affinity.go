package router

import (
	"net/http"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/route"
)

// maxAffinityCookies limits how many cookies with the same name are checked. A browser sends
// several if nested paths have their own backends.
const maxAffinityCookies = 8

// affineEndpoint returns the endpoint that the request's affinity cookie names, or nil.
func affineEndpoint(r *http.Request, a *route.Affinity, endpoints []*endpoint) *endpoint {
	cookies := r.CookiesNamed(a.Cookie)
	for _, c := range cookies[:min(len(cookies), maxAffinityCookies)] {
		if i := slices.IndexFunc(endpoints, func(e *endpoint) bool { return e.id == c.Value }); i >= 0 {
			return endpoints[i]
		}
	}
	return nil
}

func (x *exchange) setAffinityCookie(h http.Header, a *route.Affinity) {
	if affineEndpoint(x.in, a, []*endpoint{x.endpoint}) != nil {
		return
	}
	c := http.Cookie{ //nolint:gosec // G124: the Ingress determines the attributes
		Name: a.Cookie, Value: x.endpoint.id, Path: a.Path, Domain: a.Domain,
		MaxAge: int(a.MaxAge.Seconds()), Secure: a.Secure || x.secure, HttpOnly: true,
	}
	if c.Path == "" {
		c.Path = "/"
		if x.rule.Type != route.Regexp && len(x.rule.Path) > 1 {
			c.Path = escape(strings.TrimSuffix(x.rule.Path, "/"), " ")
		}
	}
	switch strings.ToLower(a.SameSite) {
	case "strict":
		c.SameSite = http.SameSiteStrictMode
	case "lax":
		c.SameSite = http.SameSiteLaxMode
	case "none":
		c.SameSite = http.SameSiteNoneMode
	}
	if v := c.String(); v != "" {
		h.Add("Set-Cookie", v)
	}
}
