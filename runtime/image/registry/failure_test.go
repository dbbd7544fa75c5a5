package registry

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/image"
)

// handler handles a request, or returns false to pass it to the registry.
type handler func(http.ResponseWriter, *http.Request) (handled bool)

func status(code int) handler {
	return func(rw http.ResponseWriter, _ *http.Request) bool {
		rw.WriteHeader(code)
		return true
	}
}

// truncated sends fewer bytes than its Content-Length.
func truncated(rw http.ResponseWriter, _ *http.Request) bool {
	rw.Header().Set("Content-Length", "1000")
	_, _ = io.WriteString(rw, `{"token":`)
	return true
}

func htmlPage(rw http.ResponseWriter, _ *http.Request) bool {
	rw.Header().Set("Content-Type", "text/html")
	_, _ = io.WriteString(rw, "<html>Welcome to the hotel's network</html>")
	return true
}

// tokenServer makes a registry require bearer tokens. If uses is not 0, each token is valid for
// that many requests.
type tokenServer struct {
	bad     atomic.Pointer[handler] // if set, handles token requests instead
	uses    int64
	issued  atomic.Int64
	used    atomic.Int64
	accepts func(*http.Request) bool // nil issues a token to every client
}

func (k *tokenServer) before(w *testRegistry) handler {
	return func(rw http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/token" {
			if bad := k.bad.Load(); bad != nil {
				return (*bad)(rw, r)
			}
			if r.Method == http.MethodPost || k.accepts != nil && !k.accepts(r) {
				rw.WriteHeader(http.StatusUnauthorized)
				return true
			}
			k.used.Store(0)
			_ = json.NewEncoder(rw).Encode(map[string]any{"token": fmt.Sprint("t", k.issued.Add(1))})
			return true
		}
		if r.Header.Get("Authorization") == fmt.Sprint("Bearer t", k.issued.Load()) && (k.uses == 0 || k.used.Add(1) <= k.uses) {
			return false
		}
		rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, w.host))
		rw.WriteHeader(http.StatusUnauthorized)
		return true
	}
}

// Docker Hub and most other registries require a token from every client.
func TestTokenServerFailureIsTemporary(t *testing.T) {
	t.Parallel()
	for desc, bad := range map[string]handler{
		"connection closed": hangUp, "not HTTP": notHTTP, "truncated": truncated, "HTML page": htmlPage,
		"rate limited": status(http.StatusTooManyRequests), "server error": status(http.StatusInternalServerError), "bad gateway": status(http.StatusBadGateway),
	} {
		for _, user := range []string{"nobody", "ann"} {
			t.Run(desc+" as "+user, func(t *testing.T) {
				t.Parallel()
				w := startRegistry(t)
				k := &tokenServer{}
				w.before = k.before(w)
				var keys []Keys
				if user != "nobody" {
					key, err := ParseKeys(dockerConfig(w.host, user, "s3cret"))
					if err != nil {
						t.Fatal(err)
					}
					keys = append(keys, key)
				}
				k.bad.Store(&bad)
				s := w.open(w.host+"/web:1", keys...)
				s.retryFor = 0
				_, err := s.Resolve(t.Context())
				var e *Error
				if !errors.As(err, &e) || !e.Unreachable() || e.Denied() || e.Missing() {
					t.Errorf("got %v, want a temporary error", err)
				}
				_, err = s.Blob(t.Context(), w.layer(), 0)
				if !errors.As(err, &e) || !e.Unreachable() {
					t.Errorf("layer: got %v, want a temporary error", err)
				}
				k.bad.Store(nil)
				if _, err := s.Resolve(t.Context()); err != nil {
					t.Errorf("after recovery: %v", err)
				}
				if err := w.read(s); err != nil {
					t.Errorf("layer after recovery: %v", err)
				}
			})
		}
	}
}

// read reads the first layer.
func (w *testRegistry) read(s *Source) error {
	w.Helper()
	d := w.layer()
	r, err := s.Blob(w.Context(), d, 0)
	if err != nil {
		return err
	}
	defer r.Close()
	if n, err := io.Copy(io.Discard, r); err != nil || n != d.Size {
		return fmt.Errorf("%d of %d bytes: %w", n, d.Size, err)
	}
	return nil
}

func TestExpiredTokenIsReplaced(t *testing.T) {
	w := startRegistry(t)
	k := &tokenServer{uses: 2}
	w.before = k.before(w)
	s := w.open(w.host + "/web:1")
	for i := range 7 {
		if _, err := s.Resolve(t.Context()); err != nil {
			t.Fatalf("request %d: %v", i, err)
		}
		if err := w.read(s); err != nil {
			t.Fatalf("layer %d: %v", i, err)
		}
	}
	if got := k.issued.Load(); got != 7 {
		t.Errorf("issued %d tokens, want 7 (one per two requests)", got)
	}
}

func TestResolveRetriesTemporaryError(t *testing.T) {
	t.Parallel()
	for desc, bad := range map[string]handler{
		"429": func(rw http.ResponseWriter, r *http.Request) bool {
			rw.Header().Set("Retry-After", "1")
			return status(http.StatusTooManyRequests)(rw, r)
		},
		"503": status(http.StatusServiceUnavailable), "connection closed": hangUp,
	} {
		t.Run(desc, func(t *testing.T) {
			t.Parallel()
			w := startRegistry(t)
			var requests atomic.Int32
			w.before = func(rw http.ResponseWriter, r *http.Request) bool { return requests.Add(1) == 1 && bad(rw, r) }
			s := w.open(w.host + "/web:1")
			s.retryFor = time.Minute // the first request may be slow on a busy host
			if _, err := s.Resolve(t.Context()); err != nil {
				t.Errorf("got %v, want success on the second request", err)
			}
		})
	}
}

func TestInterruptedLayerIsRetryable(t *testing.T) {
	w := startRegistry(t)
	d := w.layer()
	var requests atomic.Int32
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/blobs/") || requests.Add(1) > 4 {
			return false
		}
		rw.Header().Set("Content-Length", strconv.FormatInt(d.Size, 10))
		_, _ = rw.Write(make([]byte, 1000))
		rw.(http.Flusher).Flush()
		return hangUp(rw, r)
	}
	s := w.open(w.host + "/web:1")
	r, err := s.Blob(t.Context(), d, 0)
	if err != nil {
		t.Fatal(err)
	}
	n, err := io.Copy(io.Discard, r)
	_ = r.Close()
	var e *Error
	if err != nil && (!errors.As(err, &e) || !e.Unreachable()) {
		t.Errorf("got %v after %d bytes, want a temporary error", err, n)
	}
	if r, err = s.Blob(t.Context(), d, n); err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if rest, err := io.Copy(io.Discard, r); err != nil || n+rest != d.Size {
		t.Errorf("read %d bytes and then %d bytes (want %d in total), error %v", n, rest, d.Size, err)
	}
}

// A mirror may be incomplete or down, so the registry's error takes precedence.
func TestRegistryErrorOverridesMirror(t *testing.T) {
	t.Parallel()
	const missing, temporary, found = "missing", "temporary", "found"
	down := handler(hangUp)
	tests := []struct {
		desc             string
		mirror, registry handler // nil serves the image
		want             string
	}{
		{"both 404", status(404), status(404), missing},
		{"mirror 404, registry 429", status(404), status(429), temporary},
		{"mirror 404, registry 503", status(404), status(503), temporary},
		{"mirror 404, registry down", status(404), down, temporary},
		{"mirror down, registry 404", down, status(404), missing},
		{"mirror 500, registry 404", status(500), status(404), missing},
		{"mirror down", down, nil, found},
		{"mirror 401", status(401), nil, found},
		{"mirror returns HTML", htmlPage, nil, found},
		{"mirror 404", status(404), nil, found},
		{"registry down", nil, down, found},
	}
	for _, tt := range tests {
		t.Run(tt.desc, func(t *testing.T) {
			t.Parallel()
			w := startRegistry(t)
			mirror := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
				if tt.mirror == nil || !tt.mirror(rw, r) {
					r.Header.Set("Mirror", "true")
					w.server.Config.Handler.ServeHTTP(rw, r)
				}
			}))
			defer mirror.Close()
			w.before = func(rw http.ResponseWriter, r *http.Request) bool {
				return tt.registry != nil && r.Header.Get("Mirror") == "" && tt.registry(rw, r)
			}
			w.writeHosts(w.host, fmt.Sprintf("server = \"http://%s\"\n[host.%q]\n", w.host, mirror.URL))
			s := w.open(w.host + "/web:1")
			s.retryFor = 0
			_, err := s.Resolve(t.Context())
			for _, err := range []error{err, w.read(s)} {
				got := found
				var e *Error
				switch {
				case errors.As(err, &e) && e.Missing():
					got = missing
				case errors.As(err, &e) && e.Unreachable():
					got = temporary
				case err != nil:
					got = err.Error()
				}
				if got != tt.want {
					t.Errorf("got %s (%v), want %s", got, err, tt.want)
				}
			}
		})
	}
}

// A mirror may serve corrupt data. After Avoid, the next request must go to another host.
func TestAvoidSwitchesHost(t *testing.T) {
	w := startRegistry(t)
	var requests atomic.Int32
	mirror := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		_, _ = io.WriteString(rw, "something else")
	}))
	defer mirror.Close()
	w.writeHosts(w.host, fmt.Sprintf("server = \"http://%s\"\n[host.%q]\ncapabilities = [\"pull\"]\n", w.host, mirror.URL))
	s := w.open(w.host + "/web:1")
	if err := w.read(s); err == nil {
		t.Fatal("the mirror was not tried first")
	}
	s.Avoid()
	if err := w.read(s); err != nil || requests.Load() != 1 {
		t.Errorf("got %v and %d requests to the mirror, want success and 1", err, requests.Load())
	}
}

func TestEachCredentialIsTried(t *testing.T) {
	for _, code := range []int{401, 403, 404} {
		w := startRegistry(t)
		w.before = func(rw http.ResponseWriter, r *http.Request) bool {
			user, password, ok := r.BasicAuth()
			switch {
			case !ok:
				rw.Header().Set("WWW-Authenticate", `Basic realm="x"`)
				rw.WriteHeader(http.StatusUnauthorized)
			case user != "right" || password != "s3cret":
				rw.WriteHeader(code)
			default:
				return false
			}
			return true
		}
		var keys []Keys
		for _, user := range []string{"old", "other", "right"} {
			key, err := ParseKeys(dockerConfig(w.host, user, "s3cret"))
			if err != nil {
				t.Fatal(err)
			}
			keys = append(keys, key)
		}
		s := w.open(w.host+"/web:1", keys...)
		if _, err := s.Resolve(t.Context()); err != nil {
			t.Errorf("registry returns %d for wrong credentials: Resolve() = %v, want nil", code, err)
		}
		if err := w.read(s); err != nil {
			t.Errorf("registry returns %d for wrong credentials: reading a layer failed: %v", code, err)
		}
		_, err := w.open(w.host+"/web:1", keys[:2]...).Resolve(t.Context())
		var e *Error
		if !errors.As(err, &e) || e.Unreachable() {
			t.Errorf("only wrong credentials: got %v, want a permanent error", err)
		}
	}
}

// A config.json copied from a laptop may name a helper that is not installed on the node.
func TestMissingHelperAllowsPublicPull(t *testing.T) {
	t.Parallel()
	w := startRegistry(t)
	k := &tokenServer{}
	w.before = k.before(w)
	keys, err := ParseKeys([]byte(`{"credsStore": "of-a-laptop"}`))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.open(w.host+"/web:1", keys).Resolve(t.Context()); err != nil {
		t.Errorf("public image: %v", err)
	}
	k.accepts = func(r *http.Request) bool { _, _, ok := r.BasicAuth(); return ok }
	_, err = w.open(w.host+"/web:1", keys).Resolve(t.Context())
	var e *Error
	if !errors.As(err, &e) || e.Denied() || !e.Unreachable() || !strings.Contains(err.Error(), "credential helper of-a-laptop") {
		t.Errorf("private image: got %v, want a temporary error that names the helper", err)
	}
}

func TestRegistryTokenIsSentAsIs(t *testing.T) {
	w := startRegistry(t)
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") == "Bearer ready-made" {
			return false
		}
		rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, w.host))
		rw.WriteHeader(http.StatusUnauthorized)
		return true
	}
	keys, err := ParseKeys(fmt.Appendf(nil, `{"auths":{%q:{"registrytoken":"ready-made"}}}`, w.host))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.open(w.host+"/web:1", keys).Resolve(t.Context()); err != nil {
		t.Error(err)
	}
}

// The registry uses plain HTTP, but its configuration also has TLS settings.
func TestPlainHTTPWithTLSSettings(t *testing.T) {
	w := startRegistry(t)
	requireBasicAuth(t, w, "ann", "s3cret")
	keys, err := ParseKeys(dockerConfig("plain.example:5000", "ann", "s3cret"))
	if err != nil {
		t.Fatal(err)
	}
	w.opt.Dial = dialTo(w.host)
	w.writeHosts("plain.example:5000", "server = \"http://plain.example:5000\"\nskip_verify = true\n")
	if _, err := w.open("plain.example:5000/web:1", keys).Resolve(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestConfiguredDialTimeout(t *testing.T) {
	t.Parallel()
	w := startRegistry(t)
	full := blackholeAddr(t)
	w.writeHosts(full, fmt.Sprintf("server = \"http://%s\"\ndial_timeout = \"50ms\"\n", full))
	s := w.open(full + "/web:1")
	s.retryFor = 0
	s.resolveTimeout = 9 * time.Second // Resolve gives up before the default dial timeout
	if _, err := s.Resolve(t.Context()); err == nil || !strings.Contains(err.Error(), "timeout") {
		t.Errorf("got %v, want a dial timeout of 50 ms, not the default of 10 s", err)
	}
}

// blackholeAddr returns a loopback address at which connection attempts hang.
func blackholeAddr(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), syscall.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	sa, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprintf("127.0.0.1:%d", sa.(*syscall.SockaddrInet4).Port)
	for range 4 { // fill the listen backlog
		if c, err := net.DialTimeout("tcp", addr, 100*time.Millisecond); err == nil {
			t.Cleanup(func() { _ = c.Close() })
		}
	}
	return addr
}

func TestProxyWithoutScheme(t *testing.T) {
	for value, want := range map[string]string{
		"proxy.example:3128": "proxy.example:3128", "http://proxy.example:3128": "proxy.example:3128", "127.0.0.1:3128": "127.0.0.1:3128",
		"https://proxy.example": "proxy.example:443", "proxy.example": "proxy.example:80",
	} {
		t.Setenv("HTTP_PROXY", value)
		if !proxies()[want] {
			t.Errorf("%s: got %v, want %s", value, proxies(), want)
		}
	}
}

var _ image.RetryError = (*Error)(nil)

func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tests := map[string]struct{ lo, hi time.Duration }{
			"7": {7 * time.Second, 7 * time.Second}, "864000": {24 * time.Hour, 24 * time.Hour}, "": {}, "soon": {}, "-1": {},
			time.Now().Add(time.Minute).UTC().Format(http.TimeFormat):  {50 * time.Second, time.Minute},
			time.Now().Add(-time.Minute).UTC().Format(http.TimeFormat): {},
		}
		for text, tt := range tests {
			if got := retryAfter(text); got < tt.lo || got > tt.hi {
				t.Errorf("%q: got %v, want %v to %v", text, got, tt.lo, tt.hi)
			}
		}
	})
}
