package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeNetwork routes requests to in-process handlers by host name.
type fakeNetwork struct {
	mu       sync.Mutex
	handlers map[string]http.Handler
}

func (t *fakeNetwork) put(name string, handler http.Handler) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.handlers == nil {
		t.handlers = map[string]http.Handler{}
	}
	t.handlers[name] = handler
}

func (t *fakeNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	t.mu.Lock()
	h := t.handlers[r.URL.Hostname()]
	t.mu.Unlock()
	if h == nil {
		return nil, errors.New("connection refused")
	}
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, r)
	return rec.Result(), nil
}

func (t *fakeNetwork) client() *http.Client { return &http.Client{Transport: t} }

func handler(r *role) http.Handler {
	return (&server{role: r, version: "v1", log: log.New(io.Discard, "", 0)}).handler()
}

// request sends a request over the fake network and returns the status and body.
func (t *fakeNetwork) request(test *testing.T, method, url, body string) (int, string) {
	test.Helper()
	req, err := http.NewRequestWithContext(test.Context(), method, url, strings.NewReader(body))
	if err != nil {
		test.Fatal(err)
	}
	res, err := t.client().Do(req)
	if err != nil {
		test.Fatalf("%s %s: %v", method, url, err)
	}
	defer res.Body.Close()
	data, err := io.ReadAll(res.Body)
	if err != nil {
		test.Fatal(err)
	}
	return res.StatusCode, string(data)
}

func TestAskCountsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net fakeNetwork
		net.put("good", handler(&role{name: "good"}))
		net.put("ill", http.NotFoundHandler())
		ctx, cancel := context.WithTimeout(t.Context(), 995*time.Millisecond)
		defer cancel()
		got := generateLoad(ctx, net.client(), 100, []string{"http://good/", "http://ill/", "http://good/", "http://nobody/"})
		if got.Requests != 100 || got.Failed != 50 || got.Servers["good/v1"] != 50 || len(got.Failures) != maxFailures {
			t.Errorf("got %+v, want 100 requests, 50 failed and 10 listed", got)
		}
		if first := cmp.Or(got.Failures[0], "none"); first != "after 0.0 s: http://ill/: status 404" {
			t.Errorf("first failure = %q, want the 404 from the second URL", first)
		}
	})
}
