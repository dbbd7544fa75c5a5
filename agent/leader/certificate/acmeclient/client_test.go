package acmeclient

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// order places an order with a fake CA. The CA serves the given paths, and has default handlers for
// creating an order. BASE in a response stands for the CA's URL.
func order(t *testing.T, paths map[string]http.HandlerFunc) error {
	t.Helper()
	defaults := map[string]http.HandlerFunc{
		"/dir":     reply(200, `{"newNonce":"BASE/nonce","newAccount":"BASE/account","newOrder":"BASE/order"}`),
		"/nonce":   reply(200, ""),
		"/account": reply(201, "{}"),
		"/order":   reply(201, `{"authorizations":["BASE/authz"]}`),
	}
	ca := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Replay-Nonce", "nonce")
		path := "/" + strings.Split(r.URL.Path, "/")[1]
		if h := paths[path]; h != nil {
			h(w, r)
			return
		}
		defaults[path](w, r)
	}))
	defer ca.Close()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	bundle := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Certificate().Raw})
	_, err := Client{}.Order(t.Context(), &Request{
		// acmez caches directories by URL, and ports are reused.
		Server: Server{Directory: ca.URL + "/dir/" + rand.Text(), CABundle: string(bundle)}, AccountKey: key, Key: key, Host: "shop.test",
		BeforeOrder:    func(context.Context) error { return nil },
		BeforeValidate: func(context.Context, string, string) error { return nil },
	})
	return err
}

func reply(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if status >= 400 {
			w.Header().Set("Content-Type", "application/problem+json")
			w.Header().Set("Retry-After", "7200")
		}
		w.WriteHeader(status)
		io.WriteString(w, strings.ReplaceAll(body, "BASE", "https://"+r.Host))
	}
}

func TestRateLimited(t *testing.T) {
	t.Parallel()
	start := time.Now()
	err := order(t, map[string]http.HandlerFunc{"/order": reply(429, `{"type":"urn:ietf:params:acme:error:rateLimited","detail":"slow down"}`)})
	var got *Error
	if !errors.As(err, &got) || got.Type != TypeRateLimited || got.Detail != "slow down" || got.RetryAfter.Before(start.Add(2*time.Hour)) {
		t.Errorf("Order() error = %#v, want a rate limit error with the CA's detail and Retry-After", err)
	}
}

func TestValidationErrorHasAddress(t *testing.T) {
	t.Parallel()
	const authz = `{"status":%q,"challenges":[{"type":"http-01","status":"processing"%s}]}`
	responses := make(chan string, 2)
	responses <- fmt.Sprintf(authz, "pending", "")
	responses <- fmt.Sprintf(authz, "invalid", `,"error":{"type":"urn:ietf:params:acme:error:connection","detail":"timeout"},`+
		`"validationRecord":[{"addressUsed":"2001:db8::9"}]`)
	err := order(t, map[string]http.HandlerFunc{"/authz": func(w http.ResponseWriter, r *http.Request) { reply(200, <-responses)(w, r) }})
	if want := "http-01 validation at 2001:db8::9 failed; the CA reports: timeout (connection)"; err == nil || err.Error() != want {
		t.Errorf("error = %v, want %s", err, want)
	}
}

func TestUntrustworthyResponses(t *testing.T) {
	t.Parallel()
	other := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("another server received a request") })
	secure := httptest.NewTLSServer(other)
	plain := httptest.NewServer(other)
	t.Cleanup(secure.Close)
	t.Cleanup(plain.Close)
	for want, directory := range map[string]http.HandlerFunc{
		"refusing a redirect": http.RedirectHandler(secure.URL, http.StatusTemporaryRedirect).ServeHTTP,
		"requires https":      reply(200, fmt.Sprintf(`{"newNonce":%q,"newAccount":%[1]q,"newOrder":%[1]q}`, plain.URL)),
		"larger than 1 MiB":   reply(200, strings.Repeat(" ", 2<<20)),
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			if err := order(t, map[string]http.HandlerFunc{"/dir": directory}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Order() error = %v, want it to contain %q", err, want)
			}
		})
	}
}
