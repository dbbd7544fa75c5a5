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

// A handler answers a request, unless it leaves that to the registry behind it.
type handler func(http.ResponseWriter, *http.Request) (handled bool)

func status(code int) handler {
	return func(rw http.ResponseWriter, _ *http.Request) bool {
		rw.WriteHeader(code)
		return true
	}
}

// cut promises more than it sends.
func cut(rw http.ResponseWriter, _ *http.Request) bool {
	rw.Header().Set("Content-Length", "1000")
	_, _ = io.WriteString(rw, `{"token":`)
	return true
}

func page(rw http.ResponseWriter, _ *http.Request) bool {
	rw.Header().Set("Content-Type", "text/html")
	_, _ = io.WriteString(rw, "<html>Welcome to the hotel's network</html>")
	return true
}

// A counter of tokens stands before a registry that wants one. Each is good for uses
// requests, if that is not 0.
type tokens struct {
	bad     atomic.Pointer[handler] // answers in place of whoever gives tokens out
	uses    int64
	given   atomic.Int64
	used    atomic.Int64
	accepts func(*http.Request) bool // who gets one; nil: everybody
}

func (k *tokens) before(w *world) handler {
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
			_ = json.NewEncoder(rw).Encode(map[string]any{"token": fmt.Sprint("t", k.given.Add(1))})
			return true
		}
		if r.Header.Get("Authorization") == fmt.Sprint("Bearer t", k.given.Load()) && (k.uses == 0 || k.used.Add(1) <= k.uses) {
			return false
		}
		rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, w.host))
		rw.WriteHeader(http.StatusUnauthorized)
		return true
	}
}

// Docker's hub and most others send everybody for a token first.
func TestTroubleWhereTokensAreGivenOutIsNoRefusal(t *testing.T) {
	t.Parallel()
	for what, bad := range map[string]handler{
		"it hangs up": hangUp, "it speaks something else": rubbish, "it breaks off": cut, "a page for browsers": page,
		"too many": status(http.StatusTooManyRequests), "it is broken": status(http.StatusInternalServerError), "it is away": status(http.StatusBadGateway),
	} {
		for _, who := range []string{"nobody", "ann"} {
			t.Run(what+" to "+who, func(t *testing.T) {
				t.Parallel()
				w := raise(t)
				k := &tokens{}
				w.before = k.before(w)
				var keys []Keys
				if who != "nobody" {
					key, err := ParseKeys(dockerFile(w.host, who, "s3cret"))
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
					t.Errorf("got %v, want an error that may pass", err)
				}
				_, err = s.Blob(t.Context(), w.layer(), 0)
				if !errors.As(err, &e) || !e.Unreachable() {
					t.Errorf("a layer: got %v, want an error that may pass", err)
				}
				k.bad.Store(nil)
				if _, err := s.Resolve(t.Context()); err != nil {
					t.Errorf("once it is over: %v", err)
				}
				if err := w.read(s); err != nil {
					t.Errorf("a layer once it is over: %v", err)
				}
			})
		}
	}
}

// read reads the first layer.
func (w *world) read(s *Source) error {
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

func TestATokenThatExpiresIsReplaced(t *testing.T) {
	w := raise(t)
	k := &tokens{uses: 2}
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
	if got := k.given.Load(); got != 7 {
		t.Errorf("%d tokens were given out, want 7: one for two requests", got)
	}
}

func TestAShortTroubleIsWaitedFor(t *testing.T) {
	t.Parallel()
	for what, bad := range map[string]handler{
		"429": func(rw http.ResponseWriter, r *http.Request) bool {
			rw.Header().Set("Retry-After", "1")
			return status(http.StatusTooManyRequests)(rw, r)
		},
		"503": status(http.StatusServiceUnavailable), "hangs up": hangUp,
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			w := raise(t)
			var asked atomic.Int32
			w.before = func(rw http.ResponseWriter, r *http.Request) bool { return asked.Add(1) == 1 && bad(rw, r) }
			s := w.open(w.host + "/web:1")
			s.retryFor = time.Minute // however long the first request takes on a busy machine
			if _, err := s.Resolve(t.Context()); err != nil {
				t.Errorf("got %v, want the image, asked twice", err)
			}
		})
	}
}

func TestALayerThatBreaksOffGoesOn(t *testing.T) {
	w := raise(t)
	d := w.layer()
	var asked atomic.Int32
	w.before = func(rw http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/blobs/") || asked.Add(1) > 4 {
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
		t.Errorf("got %v after %d bytes, want an error that may pass", err, n)
	}
	if r, err = s.Blob(t.Context(), d, n); err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if rest, err := io.Copy(io.Discard, r); err != nil || n+rest != d.Size {
		t.Errorf("got %d and %d of %d bytes, %v", n, rest, d.Size, err)
	}
}

// A mirror need not have everything, and may be away: what the registry says holds.
func TestTheRegistrysWordCountsNotItsMirrors(t *testing.T) {
	t.Parallel()
	const missing, passing, there = "missing", "passing", "there"
	down := handler(hangUp)
	tests := []struct {
		what             string
		mirror, registry handler // nil: it has the image
		want             string
	}{
		{"neither has it", status(404), status(404), missing},
		{"not in the mirror, too many at the registry", status(404), status(429), passing},
		{"not in the mirror, the registry is broken", status(404), status(503), passing},
		{"not in the mirror, the registry is down", status(404), down, passing},
		{"the mirror is down, not in the registry", down, status(404), missing},
		{"the mirror is broken, not in the registry", status(500), status(404), missing},
		{"the mirror is down", down, nil, there},
		{"the mirror wants a login", status(401), nil, there},
		{"the mirror shows a page", page, nil, there},
		{"not in the mirror", status(404), nil, there},
		{"the registry is down", nil, down, there},
	}
	for _, tt := range tests {
		t.Run(tt.what, func(t *testing.T) {
			t.Parallel()
			w := raise(t)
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
			w.write(w.host, fmt.Sprintf("server = \"http://%s\"\n[host.%q]\n", w.host, mirror.URL))
			s := w.open(w.host + "/web:1")
			s.retryFor = 0
			_, err := s.Resolve(t.Context())
			for _, err := range []error{err, w.read(s)} {
				got := there
				var e *Error
				switch {
				case errors.As(err, &e) && e.Missing():
					got = missing
				case errors.As(err, &e) && e.Unreachable():
					got = passing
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

// What a mirror gives is not always what it should be.
func TestAfterAWrongLayerAnotherHostIsAsked(t *testing.T) {
	w := raise(t)
	var asked atomic.Int32
	mirror := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		_, _ = io.WriteString(rw, "something else")
	}))
	defer mirror.Close()
	w.write(w.host, fmt.Sprintf("server = \"http://%s\"\n[host.%q]\ncapabilities = [\"pull\"]\n", w.host, mirror.URL))
	s := w.open(w.host + "/web:1")
	if err := w.read(s); err == nil {
		t.Fatal("the mirror was not asked")
	}
	s.Avoid()
	if err := w.read(s); err != nil || asked.Load() != 1 {
		t.Errorf("got %v, and the mirror was asked %d times, want once", err, asked.Load())
	}
}

func TestEachCredentialIsTried(t *testing.T) {
	for _, refusal := range []int{401, 403, 404} {
		w := raise(t)
		w.before = func(rw http.ResponseWriter, r *http.Request) bool {
			user, password, ok := r.BasicAuth()
			switch {
			case !ok:
				rw.Header().Set("WWW-Authenticate", `Basic realm="x"`)
				rw.WriteHeader(http.StatusUnauthorized)
			case user != "right" || password != "s3cret":
				rw.WriteHeader(refusal)
			default:
				return false
			}
			return true
		}
		var keys []Keys
		for _, user := range []string{"old", "other", "right"} {
			key, err := ParseKeys(dockerFile(w.host, user, "s3cret"))
			if err != nil {
				t.Fatal(err)
			}
			keys = append(keys, key)
		}
		s := w.open(w.host+"/web:1", keys...)
		if _, err := s.Resolve(t.Context()); err != nil {
			t.Errorf("wrong ones are answered with %d: %v", refusal, err)
		}
		if err := w.read(s); err != nil {
			t.Errorf("wrong ones are answered with %d: a layer: %v", refusal, err)
		}
		_, err := w.open(w.host+"/web:1", keys[:2]...).Resolve(t.Context())
		var e *Error
		if !errors.As(err, &e) || e.Unreachable() {
			t.Errorf("with wrong ones alone: got %v, want a refusal for good", err)
		}
	}
}

// A config.json that was copied from a laptop names a helper that is not on this machine.
func TestAMissingHelperEndsNoPullThatNeedsNoLogin(t *testing.T) {
	t.Parallel()
	w := raise(t)
	k := &tokens{}
	w.before = k.before(w)
	keys, err := ParseKeys([]byte(`{"credsStore": "of-a-laptop"}`))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.open(w.host+"/web:1", keys).Resolve(t.Context()); err != nil {
		t.Errorf("a public image: %v", err)
	}
	k.accepts = func(r *http.Request) bool { _, _, ok := r.BasicAuth(); return ok }
	_, err = w.open(w.host+"/web:1", keys).Resolve(t.Context())
	var e *Error
	if !errors.As(err, &e) || e.Denied() || !e.Unreachable() || !strings.Contains(err.Error(), "credential helper of-a-laptop") {
		t.Errorf("a private one: got %v, want the helper named, and nobody blamed for good", err)
	}
}

func TestARegistryTokenIsShownAsItIs(t *testing.T) {
	w := raise(t)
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

// A registry by plain http, of which settings for TLS are written down, too.
func TestPlainHTTPWithSettingsForTLS(t *testing.T) {
	w := raise(t)
	wantsLogin(t, w, "ann", "s3cret")
	keys, err := ParseKeys(dockerFile("plain.example:5000", "ann", "s3cret"))
	if err != nil {
		t.Fatal(err)
	}
	w.opt.Dial = dialTo(w.host)
	w.write("plain.example:5000", "server = \"http://plain.example:5000\"\nskip_verify = true\n")
	if _, err := w.open("plain.example:5000/web:1", keys).Resolve(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestADialTimeoutThatIsWrittenDownHolds(t *testing.T) {
	t.Parallel()
	w := raise(t)
	full := unanswered(t)
	w.write(full, fmt.Sprintf("server = \"http://%s\"\ndial_timeout = \"50ms\"\n", full))
	s := w.open(full + "/web:1")
	s.retryFor, s.patience = 0, 9*time.Second // Resolve gives up before the default dial timeout
	if _, err := s.Resolve(t.Context()); err == nil || !strings.Contains(err.Error(), "timeout") {
		t.Errorf("got %v, want a dial timeout of 50 ms, not the default of 10 s", err)
	}
}

// unanswered returns an address of this machine where connections are not taken.
func unanswered(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), syscall.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	at, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprintf("127.0.0.1:%d", at.(*syscall.SockaddrInet4).Port) //nolint:forcetypeassert // it was bound so
	for range 4 {                                                         // until the queue is full
		if c, err := net.DialTimeout("tcp", addr, 100*time.Millisecond); err == nil {
			t.Cleanup(func() { _ = c.Close() })
		}
	}
	return addr
}

func TestAProxyNeedsNoScheme(t *testing.T) {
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

var _ image.Refusal = (*Error)(nil)

func TestRetryAfterMayBeADate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tests := map[string]struct{ least, most time.Duration }{
			"7": {7 * time.Second, 7 * time.Second}, "86400": {time.Hour, time.Hour}, "": {}, "soon": {}, "-1": {},
			time.Now().Add(time.Minute).UTC().Format(http.TimeFormat):  {50 * time.Second, time.Minute},
			time.Now().Add(-time.Minute).UTC().Format(http.TimeFormat): {},
		}
		for text, tt := range tests {
			if got := retryAfter(text); got < tt.least || got > tt.most {
				t.Errorf("%q: got %v, want %v to %v", text, got, tt.least, tt.most)
			}
		}
	})
}
