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

func TestAddressesOfThisMachineAreNoRegistries(t *testing.T) {
	w := raise(t)
	w.opt.ConfigDir = t.TempDir() // nothing is written down any more
	var asked atomic.Int32
	w.before = func(http.ResponseWriter, *http.Request) bool { asked.Add(1); return false }
	_, err := w.open(w.host + "/web:1").Resolve(t.Context())
	var e *Error
	if !errors.As(err, &e) || !strings.Contains(err.Error(), "written down") || e.Unreachable() {
		t.Errorf("got %v, want a permanent refusal", err)
	}
	if asked.Load() > 0 {
		t.Errorf("a server of this machine was asked %d times", asked.Load())
	}
}

func TestARedirectDoesNotLeadToThisMachine(t *testing.T) {
	w := raise(t)
	var asked atomic.Int32
	inside := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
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
	if err == nil || asked.Load() > 0 {
		t.Errorf("got %v, and what is behind the redirect was asked %d times", err, asked.Load())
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
