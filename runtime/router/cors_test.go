package router

import (
	"net/http"
	"testing"

	"github.com/skein-dev/skein/internal/network/route"
)

func TestCORSWildcards(t *testing.T) {
	t.Parallel()
	const origin = "https://a.b.shop.test"
	for _, tc := range []struct {
		name                   string
		allowed                string
		greedy, credentials    bool
		wantOrigin, wantMethod string
	}{
		{"an Ingress matches one label", "https://*.shop.test", false, false, "", ""},
		{"a route matches several labels", "https://*.shop.test", true, false, origin, "*"},
		{"a route does not match another domain", "https://*.hop.test", true, false, "", ""},
		{"an Ingress never reflects", "*", false, true, "*", "*"},
		{"a route without credentials does not reflect", "*", true, false, "*", "*"},
		{"a route with credentials reflects", "*", true, true, origin, "PUT"},
	} {
		r := &http.Request{Method: http.MethodOptions, Header: http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"PUT"}}}
		h := http.Header{}
		addCORSHeaders(h, r, &route.CORS{Origins: []string{tc.allowed}, Methods: "*", Greedy: tc.greedy, Credentials: tc.credentials})
		if o, m := h.Get("Access-Control-Allow-Origin"), h.Get("Access-Control-Allow-Methods"); o != tc.wantOrigin || m != tc.wantMethod {
			t.Errorf("%s: got origin %q and methods %q, want %q and %q", tc.name, o, m, tc.wantOrigin, tc.wantMethod)
		}
	}
}
