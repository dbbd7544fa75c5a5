package registry

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// requireBasicAuth makes the registry require a user name and password.
func requireBasicAuth(t *testing.T, w *testRegistry, user, password string) {
	t.Helper()
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if u, p, ok := r.BasicAuth(); ok && u == user && p == password {
			return false
		}
		rw.Header().Set("WWW-Authenticate", `Basic realm="x"`)
		rw.WriteHeader(http.StatusUnauthorized)
		_, _ = io.WriteString(rw, `{"errors":[{"code":"UNAUTHORIZED","message":"log in first"}]}`)
		return true
	}
}

func dockerConfig(host, user, password string) []byte {
	return fmt.Appendf(nil, `{"auths":{%q:{"auth":%q}}}`, host, base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
}

func TestBasicAuth(t *testing.T) {
	w := startRegistry(t)
	requireBasicAuth(t, w, "ann", "s3cret")
	right, err := ParseKeys(dockerConfig("http://"+w.host+"/v2/", "ann", "s3cret"))
	if err != nil {
		t.Fatal(err)
	}
	wrong, err := ParseKeys(dockerConfig(w.host, "ann", "guess"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.open(w.host+"/web:1", right).Resolve(t.Context()); err != nil {
		t.Errorf("with credentials: %v", err)
	}
	for desc, keys := range map[string][]Keys{"without": nil, "wrong": {wrong}} {
		_, err := w.open(w.host+"/web:1", keys...).Resolve(t.Context())
		var e *Error
		if !errors.As(err, &e) || !e.Denied() {
			t.Errorf("%s credentials: got %v, want it denied", desc, err)
		}
		if err != nil && strings.Contains(err.Error(), "guess") {
			t.Errorf("the error contains a password: %v", err)
		}
	}
	// The node's credentials file may be created later.
	path := filepath.Join(t.TempDir(), "config.json")
	w.opt.Keys = NewFile(path)
	if _, err := w.open(w.host + "/web:1").Resolve(t.Context()); err == nil {
		t.Error("Resolve() succeeded without a credentials file")
	}
	if err := os.WriteFile(path, dockerConfig(w.host, "ann", "s3cret"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := w.open(w.host + "/web:1").Resolve(t.Context()); err != nil {
		t.Errorf("with the node's credentials: %v", err)
	}
}

// A registry can name any token realm. Credentials must not be sent to it unencrypted.
func TestCredentialsAreNotSentUnencrypted(t *testing.T) {
	w := startRegistry(t)
	var requests atomic.Int32
	tokens, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }), ReadHeaderTimeout: time.Second}
	go func() { _ = s.Serve(tokens) }()
	defer s.Close()
	w.opt.Dial = new(net.Dialer).DialContext // disable the address check, to test the realm check alone
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") != "" {
			return false
		}
		rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, tokens.Addr()))
		rw.WriteHeader(http.StatusUnauthorized)
		return true
	}
	keys, err := ParseKeys(dockerConfig(w.host, "ann", "s3cret"))
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.open(w.host+"/web:1", keys).Resolve(t.Context())
	if err == nil || !strings.Contains(err.Error(), "unencrypted") || requests.Load() > 0 {
		t.Errorf("got %v and %d requests to the realm, want an error and none", err, requests.Load())
	}
}

func TestTokensAreFetched(t *testing.T) {
	w := startRegistry(t)
	var tokens atomic.Int32
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/token" {
			if u, p, ok := r.BasicAuth(); !ok || u != "ann" || p != "s3cret" {
				rw.WriteHeader(http.StatusUnauthorized)
				return true
			}
			tokens.Add(1)
			_ = json.NewEncoder(rw).Encode(map[string]any{"token": "t0ken", "expires_in": 300})
			return true
		}
		if r.Header.Get("Authorization") == "Bearer t0ken" {
			return false
		}
		rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, w.host))
		rw.WriteHeader(http.StatusUnauthorized)
		return true
	}
	keys, err := ParseKeys(dockerConfig(w.host, "ann", "s3cret"))
	if err != nil {
		t.Fatal(err)
	}
	// Like some real ones, this token server accepts only GET.
	old := w.before
	s := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			rw.WriteHeader(http.StatusNotFound)
			return
		}
		old(rw, r)
	}))
	defer s.Close()
	source := w.open(w.host+"/web:1", keys)
	w.before = func(rw http.ResponseWriter, r *http.Request) bool { return old(rw, r) }
	if _, err := source.Resolve(t.Context()); err != nil {
		t.Fatal(err)
	}
	r, err := source.Blob(t.Context(), w.layer(), 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, r); err != nil {
		t.Error(err)
	}
	_ = r.Close()
	if n := tokens.Load(); n != 1 {
		t.Errorf("%d tokens were fetched, want 1", n)
	}
}
