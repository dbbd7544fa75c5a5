package router

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/network/route"
)

func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Origin") != "" && r.Header.Get("Access-Control-Request-Method") != ""
}

// addCORSHeaders replaces the backend's CORS policy with the rule's.
func addCORSHeaders(h http.Header, r *http.Request, c *route.CORS) {
	h.Del("Access-Control-Allow-Origin")
	h.Del("Access-Control-Allow-Credentials")
	// Browsers ignore "*" in a request with credentials. Reflecting the origin instead lets any site
	// act as the user, so it is only done where Gateway API requires it.
	echo := c.Greedy && c.Credentials
	origin := "*"
	if echo || !slices.Contains(c.Origins, "*") {
		h.Add("Vary", "Origin")
		origin = r.Header.Get("Origin")
		if !slices.ContainsFunc(c.Origins, func(allowed string) bool { return originMatches(allowed, origin, c.Greedy) }) {
			return
		}
	}
	set := func(name, value string) {
		if value != "" {
			h.Set(name, value)
		}
	}
	set("Access-Control-Allow-Origin", origin)
	set("Access-Control-Expose-Headers", c.ExposeHeaders)
	if c.Credentials {
		set("Access-Control-Allow-Credentials", "true")
	}
	if isPreflight(r) {
		methods := c.Methods
		headers := c.Headers
		if echo && methods == "*" {
			methods = r.Header.Get("Access-Control-Request-Method")
		}
		if echo && headers == "*" {
			headers = ""
		}
		set("Access-Control-Allow-Methods", cmp.Or(methods, "GET, PUT, POST, DELETE, PATCH, OPTIONS"))
		set("Access-Control-Allow-Headers", cmp.Or(headers, r.Header.Get("Access-Control-Request-Headers")))
		if c.MaxAge > 0 {
			set("Access-Control-Max-Age", strconv.Itoa(int(c.MaxAge.Seconds())))
		}
	}
}

func originMatches(allowed, origin string, greedy bool) bool {
	if allowed == "*" {
		return origin != ""
	}
	allowed, origin = strings.ToLower(allowed), strings.ToLower(origin)
	scheme, domain, wildcard := strings.Cut(allowed, "*")
	if !wildcard {
		return allowed == origin
	}
	rest, hasScheme := strings.CutPrefix(origin, scheme)
	label, hasDomain := strings.CutSuffix(rest, domain)
	if greedy {
		label = strings.ReplaceAll(label, ".", "")
	}
	return hasScheme && hasDomain && label != "" && strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}
