package router

import (
	"net/http"
	"testing"

	"github.com/skein-dev/skein/internal/network/route"
)

func TestUnderscoresInHeaders(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	rule := httpRule("/", f.service("a", echo("a")))
	rule.Filters.RequestHeaders = &route.HeaderChanges{Set: []route.Header{{Name: "x-tenant", Value: "shop"}}, Remove: []string{"x-admin"}}
	f.setRules(rule)
	sent := []string{"Api_key: 1", "X_Forwarded_For: 1.1.1.1", "Content_Length: 9", "X-User: ann", "X_User: root", "X_Tenant: other", "X_Admin: yes"}
	f.want(f.get("/", sent...), 200, "Got-Api_key: ")

	for _, proxies := range [][]string{nil, {"127.0.0.0/8"}} {
		f.apply(Update{Settings: &Settings{UnderscoresInHeaders: true, TrustedProxies: prefixes(proxies...)}})
		f.want(f.get("/", sent...), 200, "Got-Api_key: 1", "Got-X-User: ann",
			"Got-X_Forwarded_For: ", "Got-Content_Length: ", "Got-X_User: ", "Got-X_Tenant: ", "Got-X_Admin: ")
	}
}

func TestHSTS(t *testing.T) {
	t.Parallel()
	const header = "Strict-Transport-Security"
	f := newFixture(t, Config{})
	f.setDefaultCertificate()
	f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/own" {
			w.Header().Set(header, "max-age=5")
		}
	}))
	f.want(f.get("https://"+site+"/"), 200, header+": ")

	settings := *f.settings.Load()
	settings.HSTS = "max-age=600"
	f.apply(Update{Settings: &settings})
	f.want(f.get("https://"+site+"/"), 200, header+": max-age=600")
	f.want(f.get("https://"+site+"/own"), 200, header+": max-age=5")
	f.want(f.get("/"), 200, header+": ")
}
