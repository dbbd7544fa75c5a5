package providers_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
)

func mocks() map[string]*dnsprovidertest.API {
	return map[string]*dnsprovidertest.API{
		dnsprovider.Cloudflare: &dnsprovidertest.NewCloudflare(zone, token).API, dnsprovider.Hetzner: &dnsprovidertest.NewHetzner(zone, token).API,
	}
}

func TestAPIErrors(t *testing.T) {
	t.Parallel()
	for typ, api := range mocks() {
		s := serve(t, typ, api)
		for _, status := range []int{http.StatusTooManyRequests, http.StatusForbidden, http.StatusInternalServerError, http.StatusBadGateway} {
			api.FailAfter(0, status)
			before := api.Requests()
			err := s.Update(t.Context(), add(www, dnsprovider.A, "192.0.2.1"))
			limit, limited := errors.AsType[*dnsprovider.RateLimitError](err)
			if err == nil || limited != (status == http.StatusTooManyRequests) || errors.Is(err, dnsprovider.ErrUnauthorized) != (status == http.StatusForbidden) {
				t.Errorf("%s, status %d: error = %v", typ, status, err)
			}
			if want := map[string]time.Duration{"cloudflare": 42 * time.Second, "hetzner": 15 * time.Second}[typ]; limited && limit.RetryAfter != want {
				t.Errorf("%s: RetryAfter = %s, want %s", typ, limit.RetryAfter, want)
			}
			if n := api.Requests() - before; n != 1 {
				t.Errorf("%s, status %d: %d requests, want 1", typ, status, n)
			}
		}
	}
}

// The API fails at each request of a replacement in turn.
func TestInterruptedUpdateNeverEmptiesSet(t *testing.T) {
	t.Parallel()
	change := dnsprovider.Change{Name: www, Type: dnsprovider.A, TTL: time.Minute, Add: []string{"192.0.2.2"}, Remove: []string{"192.0.2.1"}}
	for _, typ := range []string{dnsprovider.Cloudflare, dnsprovider.Hetzner} {
		for n, done := 0, false; !done; n++ {
			api := mocks()[typ]
			s := serve(t, typ, api)
			s.update(t, add(www, dnsprovider.A, "192.0.2.1"))
			api.FailAfter(n, http.StatusTooManyRequests)
			err := s.Update(t.Context(), change)
			done = err == nil
			if !done && !errors.As(err, new(*dnsprovider.RateLimitError)) {
				t.Fatalf("%s, request %d: %v", typ, n, err)
			}
			api.FailAfter(0, 0)
			if sets, err := s.Get(t.Context(), www); err != nil || len(sets) == 0 {
				t.Errorf("%s, request %d: Get() = %v, %v", typ, n, sets, err)
			}
			if !done {
				s.update(t, change)
			}
			s.expect(t, www, set(dnsprovider.A, "192.0.2.2"))
		}
	}
}

func TestUnexpectedResponses(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }))
	defer other.Close()
	for name, handler := range map[string]http.HandlerFunc{
		"redirect": http.RedirectHandler(other.URL, http.StatusTemporaryRedirect).ServeHTTP,
		"web page": func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("<html>")) },
		"huge":     func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(strings.Repeat(" ", 5<<20) + "{}")) },
	} {
		for typ := range mocks() {
			if sets, err := serve(t, typ, handler).Get(t.Context(), www); err == nil {
				t.Errorf("%s, %s: Get() = %v, want an error", typ, name, sets)
			}
		}
	}
}

func TestCloudflareProxy(t *testing.T) {
	t.Parallel()
	mock := dnsprovidertest.NewCloudflare(zone, token)
	s := serve(t, dnsprovider.Cloudflare, mock)
	mock.Add(dnsprovidertest.CloudflareRecord{Name: www, Type: "A", Content: "192.0.2.1", TTL: 1, Proxied: true})
	s.update(t, add(www, dnsprovider.A, "192.0.2.1", "192.0.2.2"))
	s.update(t, dnsprovider.Change{Name: zone, Type: dnsprovider.A, TTL: time.Second, Add: []string{"192.0.2.1"}})
	for _, r := range mock.Records() {
		if r.Proxied != (r.Name == www) {
			t.Errorf("record %+v: only %s should be proxied", r, www)
		}
	}
	s.expect(t, zone, set(dnsprovider.A, "192.0.2.1")) // with the lowest TTL
	s.expect(t, www, dnsprovider.RecordSet{Type: dnsprovider.A, TTL: 5 * time.Minute, Values: []string{"192.0.2.1", "192.0.2.2"}})
}

func TestCloudflareZoneRecreated(t *testing.T) {
	t.Parallel()
	mock := dnsprovidertest.NewCloudflare(zone, token)
	s := serve(t, dnsprovider.Cloudflare, mock)
	mock.Add(dnsprovidertest.CloudflareRecord{Name: www, Type: "TXT", Content: "not quoted", TTL: 60})
	s.expect(t, www, set(dnsprovider.TXT, "not quoted"))
	mock.RecreateZone()
	if _, err := s.Get(t.Context(), www); !errors.Is(err, dnsprovider.ErrNoZone) {
		t.Errorf("Get() = %v, want ErrNoZone", err)
	}
	s.expect(t, www)
}

func TestHetznerActions(t *testing.T) {
	t.Parallel()
	mock := dnsprovidertest.NewHetzner(zone, token)
	s := serve(t, dnsprovider.Hetzner, mock)
	mock.SetActions(3, false)
	s.update(t, add(www, dnsprovider.A, "192.0.2.1"))
	s.expect(t, www, set(dnsprovider.A, "192.0.2.1"))

	mock.SetActions(1, true)
	change := add(www, dnsprovider.A, "192.0.2.2")
	change.Remove = []string{"192.0.2.1"}
	if err := s.Update(t.Context(), change); err == nil || !strings.Contains(err.Error(), "the action failed") {
		t.Errorf("Update() = %v, want the action's error", err)
	}
	s.expect(t, www, set(dnsprovider.A, "192.0.2.1"))

	mock.Add("old", "CNAME", "www")
	s.expect(t, "old."+zone, dnsprovider.RecordSet{Type: dnsprovider.CNAME, TTL: time.Hour, Values: []string{www}})
}

func TestAPIErrorsAboutOneName(t *testing.T) {
	t.Parallel()
	cloudflare := dnsprovidertest.NewCloudflare(zone, token)
	cloudflare.Protect(www)
	for _, name := range []string{zone, "sub." + zone} {
		cloudflare.Add(dnsprovidertest.CloudflareRecord{Name: name, Type: "NS", Content: "ns.example.org", TTL: 60})
	}

	hetzner := dnsprovidertest.NewHetzner(zone, token)
	hetzner.Protect("www")
	for _, name := range []string{"@", "sub"} {
		hetzner.Add(name, "NS", "ns.example.org.")
	}

	for _, s := range []subject{serve(t, dnsprovider.Cloudflare, cloudflare), serve(t, dnsprovider.Hetzner, hetzner)} {
		s.expectRefused(t, www)
		s.expectDelegated(t, "sub."+zone)
	}
}

func TestParentsAreReadOnce(t *testing.T) {
	t.Parallel()
	for typ, api := range mocks() {
		s := serve(t, typ, api)
		s.expect(t, "a.apps."+zone)

		before := api.Requests()
		s.expect(t, "b.apps."+zone)
		if n := api.Requests() - before; n != 1 {
			t.Errorf("%s: %d requests for a second name with the same parent, want 1", typ, n)
		}
	}
}

func TestCloudflareReplacedAliasStaysProxied(t *testing.T) {
	t.Parallel()
	mock := dnsprovidertest.NewCloudflare(zone, token)
	mock.Add(dnsprovidertest.CloudflareRecord{Name: www, Type: "CNAME", Content: "example.org", TTL: 1, Proxied: true})

	change := add(www, dnsprovider.A, "192.0.2.1")
	change.ReplaceAlias = true
	serve(t, dnsprovider.Cloudflare, mock).update(t, change)
	if records := mock.Records(); len(records) != 1 || records[0].Type != "A" || !records[0].Proxied {
		t.Errorf("records = %+v, want one proxied address", records)
	}
}
