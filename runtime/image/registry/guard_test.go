package registry

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestUnconfiguredLocalRegistryIsRejected(t *testing.T) {
	w := startRegistry(t)
	w.opt.ConfigDir = t.TempDir() // the registry is no longer configured
	var requests atomic.Int32
	w.before = func(http.ResponseWriter, *http.Request) bool { requests.Add(1); return false }
	_, err := w.open(w.host + "/web:1").Resolve(t.Context())
	var e *Error
	if !errors.As(err, &e) || !strings.Contains(err.Error(), "allowed only for a configured registry") || e.Unreachable() {
		t.Errorf("got %v, want a permanent error", err)
	}
	if requests.Load() > 0 {
		t.Errorf("the local server got %d requests, want 0", requests.Load())
	}
}

func TestRedirectToLocalAddressIsRejected(t *testing.T) {
	w := startRegistry(t)
	var requests atomic.Int32
	inside := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer inside.Close()
	d := w.layer()
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/blobs/") {
			return false
		}
		http.Redirect(rw, r, inside.URL+"/secret", http.StatusTemporaryRedirect)
		return true
	}
	r, err := w.open(w.host+"/web:1").Blob(t.Context(), d, 0)
	if err == nil {
		_, err = io.ReadAll(r)
		_ = r.Close()
	}
	if err == nil || requests.Load() > 0 {
		t.Errorf("got %v and %d requests to the redirect target, want an error and none", err, requests.Load())
	}
}

// The filter is called directly, so that a regression cannot make the test dial these addresses.
func TestOnlyGlobalUnicastAddressesAreAllowed(t *testing.T) {
	for addr, allowed := range map[string]bool{
		"192.0.2.1:443": true, "10.0.0.7:5000": true,
		"169.254.1.1:443": false, "[fe80::1]:443": false, "0.0.0.0:1": false, "[::ffff:127.0.0.1]:443": false,
	} {
		if err := forbidden("registry.test", addr); (err == nil) != allowed {
			t.Errorf("forbidden(%s) = %v, want allowed = %v", addr, err, allowed)
		}
	}
}
