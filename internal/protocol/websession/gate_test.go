package websession

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// fakeAPI responds with the request's URL and headers. Some paths fail or hang instead.
var fakeAPI = roundTripFunc(func(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch r.URL.Path {
	case "/dashboard/revoked":
		w.WriteHeader(http.StatusUnauthorized)
	case "/dashboard/isolated":
		w.WriteHeader(http.StatusServiceUnavailable)
	case "/dashboard/down":
		return nil, errors.New("connection refused")
	case "/dashboard/stream":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case "/dashboard/moved":
		http.Redirect(w, r, "/apps", http.StatusSeeOther)
	default:
		_, _ = io.WriteString(w, r.URL.String()+"\n")
		_ = r.Header.Write(w)
	}
	return w.Result(), nil
})

// A browser holds the secrets of one session.
type browser struct {
	gate   *Gate
	base   string
	cookie *http.Cookie
}

func (b browser) do(method, path, body string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(context.Background(), method, "https://node:7373"+b.base+path, strings.NewReader(body))
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	if b.cookie != nil {
		r.AddCookie(b.cookie)
	}
	w := httptest.NewRecorder()
	b.gate.ServeHTTP(w, r)
	return w
}

func (b browser) want(t *testing.T, path string, status int) {
	t.Helper()
	if got := b.do(http.MethodGet, path, "").Code; got != status {
		t.Errorf("GET %q: status %d, want %d", path, got, status)
	}
}

func redeem(g *Gate, link string) (b browser, ok bool) {
	path, ticket, _ := strings.Cut(link, "#")
	w := browser{gate: g}.do(http.MethodPost, path, ticket)
	cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie"))
	return browser{g, w.Body.String(), cookie}, err == nil
}

func signIn(t *testing.T, g *Gate, owner string) browser {
	t.Helper()
	b, ok := redeem(g, g.NewLink(owner, fakeAPI))
	if !ok {
		t.Fatal("a new link was refused")
	}
	return b
}

func TestLinkIsSingleUseAndExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := new(Gate)
		used, late := g.NewLink("a", fakeAPI), g.NewLink("a", fakeAPI)
		browser{gate: g}.want(t, "/ui/signin", http.StatusOK) // as a link preview does
		time.Sleep(LinkLifetime - time.Second)
		if _, ok := redeem(g, used); !ok {
			t.Error("a link was refused within its lifetime")
		}
		time.Sleep(2 * time.Second)
		for name, link := range map[string]string{"used": used, "expired": late, "empty": "/ui/signin#"} {
			if _, ok := redeem(g, link); ok {
				t.Errorf("the %s link was accepted", name)
			}
		}
		link := g.NewLink("a", fakeAPI)
		redeem(g, link)
		if _, ok := redeem(g, link); ok {
			t.Error("a link was accepted twice")
		}
	})
}

func TestSessionNeedsCookieAndPath(t *testing.T) {
	t.Parallel()
	g := new(Gate)
	a, b := signIn(t, g, "a"), signIn(t, g, "b")
	if c := a.cookie; !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Path != a.base || c.MaxAge != 0 {
		t.Errorf("cookie: %v", c)
	}
	browser{g, a.base, nil}.want(t, "", http.StatusUnauthorized)
	browser{g, a.base, b.cookie}.want(t, "", http.StatusUnauthorized)
	browser{g, "/ui/", a.cookie}.want(t, "", http.StatusUnauthorized)
	browser{g, "/ui/" + a.cookie.Value + "/", a.cookie}.want(t, "", http.StatusUnauthorized)
	if w := a.do(http.MethodGet, "", "", "Cookie", a.cookie.Name+"=from-another-port"); w.Code != http.StatusOK {
		t.Errorf("with a second cookie of the same name: status %d", w.Code)
	}
}

func TestCrossOriginRequests(t *testing.T) {
	t.Parallel()
	b := signIn(t, new(Gate), "a")
	for _, tt := range []struct {
		method, site, dest, origin, upgrade string
		want                                int
	}{
		{"POST", "same-origin", "empty", "https://node:7373", "", 200},
		{"POST", "same-site", "document", "https://node", "", 403},
		{"POST", "cross-site", "empty", "https://other.test", "", 403},
		{"POST", "", "", "https://node:7373", "", 200},
		{"POST", "", "", "https://node:8443", "", 403},
		{"POST", "", "", "http://node:7373", "", 403},
		{"POST", "", "", "null", "", 403},
		{"POST", "", "", "", "", 403},
		{"GET", "cross-site", "document", "", "", 200},
		{"GET", "same-site", "iframe", "", "", 403},
		{"GET", "same-site", "script", "", "", 403},
		{"GET", "", "", "https://node:8443", "websocket", 403},
		{"GET", "", "", "", "websocket", 403},
	} {
		w := b.do(tt.method, "", "", "Sec-Fetch-Site", tt.site, "Sec-Fetch-Dest", tt.dest, "Origin", tt.origin, "Upgrade", tt.upgrade)
		if w.Code != tt.want {
			t.Errorf("%+v: status %d", tt, w.Code)
		}
		if h := w.Header(); !strings.Contains(h.Get("Content-Security-Policy"), "frame-ancestors 'none'") || h.Get("Cache-Control") != "no-store" {
			t.Errorf("%+v: headers %v", tt, h)
		}
	}
}

func TestSessionReachesOnlyTheDashboard(t *testing.T) {
	t.Parallel()
	b := signIn(t, new(Gate), "a")
	for path, want := range map[string]string{
		"": "/dashboard/", "apps/web?tab=logs": "/dashboard/apps/web?tab=logs", "../../session": "/dashboard/session", "%2e%2e/api/v1": "/dashboard/api/v1",
	} {
		got := b.do(http.MethodGet, path, "", "Authorization", "secret", "Impersonate-User", "secret", "Referer", "secret").Body.String()
		if !strings.HasPrefix(got, want+"\n") || strings.Contains(got, "secret") || strings.Contains(got, b.cookie.Value) {
			t.Errorf("GET %q reached the API as %q, want %q without secrets", path, got, want)
		}
	}
	if got := b.do(http.MethodGet, "moved", "").Header().Get("Location"); got != b.base+"apps" {
		t.Errorf("redirected to %q", got)
	}
}

func TestSessionEnds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testing.T, browser){
		"sign out":       func(_ *testing.T, b browser) { b.do(http.MethodPost, "signout", "") },
		"token rejected": func(t *testing.T, b browser) { b.want(t, "revoked", http.StatusUnauthorized) },
		"maximum age":    func(*testing.T, browser) { time.Sleep(11 * time.Hour) },
		"too many": func(t *testing.T, b browser) {
			for range maxPerOwner {
				signIn(t, b.gate, "a")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := &Gate{MaxAge: 12 * time.Hour, MaxIdle: time.Hour}
				b := signIn(t, g, "a")
				stream := make(chan int, 1)
				go func() { stream <- b.do(http.MethodGet, "stream", "").Code }()
				time.Sleep(2 * time.Hour) // a session with an open stream is not idle
				b.want(t, "down", http.StatusBadGateway)
				b.want(t, "", http.StatusOK)
				end(t, b)
				synctest.Wait()
				if len(stream) == 0 {
					t.Error("the stream is still open")
				}
				b.want(t, "", http.StatusUnauthorized)
			})
		})
	}
}

func TestIdleSessionEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := signIn(t, &Gate{MaxIdle: time.Hour}, "a")
		for range 3 {
			time.Sleep(59 * time.Minute)
			b.want(t, "", http.StatusOK)
		}
		time.Sleep(61 * time.Minute)
		b.want(t, "", http.StatusUnauthorized)
	})
}

func TestOwnerCannotDisplaceOthers(t *testing.T) {
	t.Parallel()
	g := new(Gate)
	b := signIn(t, g, "a")
	for range 2 * maxPerOwner {
		signIn(t, g, "b")
	}
	b.want(t, "", http.StatusOK)
}

func TestOutagePagesReload(t *testing.T) {
	t.Parallel()
	g := new(Gate)
	b := signIn(t, g, "a")
	for want, w := range map[page]*httptest.ResponseRecorder{
		pageUnreachable: b.do(http.MethodGet, "down", ""), pageNoVoter: b.do(http.MethodGet, "isolated", ""),
	} {
		if !strings.Contains(w.Body.String(), want.title) || w.Header().Get("Refresh") == "" {
			t.Errorf("got %v %s, want a page %q that reloads", w.Header(), w.Body, want.title)
		}
	}
}

func TestLoopbackOnly(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]int{"127.0.0.1:8373": 404, "localhost": 404, "rebound.test:8373": 421, "localhost.rebound.test": 421} {
		w := httptest.NewRecorder()
		LoopbackOnly(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+host, http.NoBody))
		if w.Code != want {
			t.Errorf("host %s: status %d, want %d", host, w.Code, want)
		}
	}
}
