package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skein-dev/skein/internal/dev/testregistry"
	"github.com/skein-dev/skein/runtime/image"
)

// testRegistry is a real registry with an optional handler in front of it, and a client
// configuration for it.
type testRegistry struct {
	*testing.T
	host   string // as in image references
	img    v1.Image
	digest string // of the index that lists img
	before func(w http.ResponseWriter, r *http.Request) (handled bool)
	opt    Options
	server *httptest.Server
}

// startRegistry starts a registry with one image, web:1, and configures the client for it.
func startRegistry(t *testing.T) *testRegistry {
	t.Helper()
	w := &testRegistry{T: t}
	backend := testregistry.New()
	s := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if w.before == nil || r.Method == http.MethodPut || r.Method == http.MethodPost || !w.before(rw, r) {
			backend.ServeHTTP(rw, r)
		}
	}))
	t.Cleanup(s.Close)
	w.server = s
	w.host = s.Listener.Addr().String()
	var err error
	if w.img, err = random.Image(100_000, 2); err != nil {
		t.Fatal(err)
	}
	w.digest = w.push(testregistry.OCIIndex)
	w.opt = Options{ConfigDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	w.writeHosts(w.host, fmt.Sprintf("server = \"http://%s\"\n", w.host))
	return w
}

// push publishes the image as web:1, and returns the tag's digest.
func (w *testRegistry) push(form testregistry.Form) string {
	w.Helper()
	ref, err := name.ParseReference(w.host+"/web:1", name.Insecure)
	if err != nil {
		w.Fatal(err)
	}
	if err := testregistry.Push(ref.String(), w.img, form); err != nil {
		w.Fatal(err)
	}

	desc, err := remote.Head(ref)
	if err != nil {
		w.Fatal(err)
	}
	return desc.Digest.String()
}

// writeHosts writes the hosts.toml of a registry.
func (w *testRegistry) writeHosts(host, hosts string) {
	w.Helper()
	dir := filepath.Join(w.opt.ConfigDir, strings.Replace(host, ":", "_", 1)+"_")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		w.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(hosts), 0o600); err != nil {
		w.Fatal(err)
	}
}

func (w *testRegistry) open(ref string, keys ...Keys) *Source {
	w.Helper()
	s, err := New(w.opt).Open(w.Context(), ref, keys...)
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(s.Close)
	return s
}

// layer returns the image's first layer.
func (w *testRegistry) layer() image.Descriptor {
	w.Helper()
	layers, err := w.img.Layers()
	if err != nil {
		w.Fatal(err)
	}
	d, err := layers[0].Digest()
	if err != nil {
		w.Fatal(err)
	}
	size, err := layers[0].Size()
	if err != nil {
		w.Fatal(err)
	}
	return image.Descriptor{Digest: d.String(), Size: size, MediaType: "application/vnd.docker.image.rootfs.diff.tar.gzip"}
}

func TestResolveAndRead(t *testing.T) {
	w := startRegistry(t)
	w.push(testregistry.DockerManifest)
	want, err := w.img.Digest()
	if err != nil {
		t.Fatal(err)
	}
	for _, ref := range []string{w.host + "/web:1", w.host + "/web@" + want.String()} {
		s := w.open(ref)
		desc, err := s.Resolve(t.Context())
		if err != nil || desc.Digest != want.String() {
			t.Fatalf("%s: got %v, %v, want %v", ref, desc, err, want)
		}
		r, err := s.Blob(t.Context(), image.Descriptor{Digest: desc.Digest, MediaType: desc.MediaType}, 0)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		manifest, _ := w.img.RawManifest()
		if string(got) != string(manifest) || err != nil {
			t.Errorf("Blob() of the manifest = %q, %v, want the pushed manifest", got, err)
		}
		_ = r.Close()
	}
}

func TestBlobWithOffset(t *testing.T) {
	const from = 40_000
	layers := func(w *testRegistry) []byte {
		l, err := w.img.Layers()
		if err != nil {
			t.Fatal(err)
		}
		r, err := l[0].Compressed()
		if err != nil {
			t.Fatal(err)
		}
		data, _ := io.ReadAll(r)
		return data
	}
	tests := map[string]struct {
		serve func(data []byte, rw http.ResponseWriter, r *http.Request)
		sent  int // bytes of the layer that the registry skips
	}{
		"range supported": {func(data []byte, rw http.ResponseWriter, r *http.Request) {
			http.ServeContent(rw, r, "", time.Time{}, bytes.NewReader(data))
		}, from},
		"range ignored": {func(data []byte, rw http.ResponseWriter, _ *http.Request) {
			_, _ = rw.Write(data)
		}, 0},
		"range rejected": {func(data []byte, rw http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Range") != "" {
				rw.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
				return
			}
			_, _ = rw.Write(data)
		}, 0},
	}
	for desc, tt := range tests {
		t.Run(desc, func(t *testing.T) {
			w := startRegistry(t)
			d := w.layer()
			data := layers(w)
			var sent atomic.Int64
			w.before = func(rw http.ResponseWriter, r *http.Request) bool {
				c := &countingWriter{ResponseWriter: rw}
				tt.serve(data, c, r)
				sent.Store(int64(c.n))
				return true
			}
			r, err := w.open(w.host+"/web:1").Blob(t.Context(), d, from)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			got, err := io.ReadAll(r)
			if !bytes.Equal(got, data[from:]) || err != nil {
				t.Errorf("got %d bytes, %v, want the last %d", len(got), err, len(data)-from)
			}
			w.server.Close() // waits for the handlers
			if got, want := sent.Load(), int64(len(data)-tt.sent); got != want {
				t.Errorf("the registry sent %d bytes, want %d", got, want)
			}
		})
	}
}

// countingWriter counts the bytes of a response.
type countingWriter struct {
	http.ResponseWriter
	n int
}

func (c *countingWriter) Write(p []byte) (int, error) {
	c.n += len(p)
	return c.ResponseWriter.Write(p)
}

func TestErrorResponses(t *testing.T) {
	t.Parallel()
	respond := func(status int, body string) func(http.ResponseWriter, *http.Request) bool {
		return func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Retry-After", "7")
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
			return true
		}
	}
	tests := map[string]struct {
		before      func(http.ResponseWriter, *http.Request) bool
		status      int
		want        string
		denied      bool
		unreachable bool
	}{
		"denied":            {respond(403, `{"errors":[{"code":"DENIED","message":"not for you"}]}`), 403, "403 not for you", true, false},
		"unauthorized":      {respond(401, `{"errors":[{"code":"UNAUTHORIZED","message":"log in first"}]}`), 401, "401", true, false},
		"unknown":           {respond(404, `{"errors":[{"code":"MANIFEST_UNKNOWN"}]}`), 404, "404", false, false},
		"rate limited":      {respond(429, "slow down"), 429, "429", false, true},
		"broken":            {respond(500, "<html>oops</html>"), 500, "500 internal server error", false, true},
		"unavailable":       {respond(503, ""), 503, "503 service unavailable", false, true},
		"connection closed": {hangUp, 0, "EOF", false, true},
		"not HTTP":          {notHTTP, 0, "malformed", false, true},
	}
	for desc, tt := range tests {
		t.Run(desc, func(t *testing.T) {
			w := startRegistry(t)
			var requests atomic.Int32
			w.before = func(rw http.ResponseWriter, r *http.Request) bool {
				requests.Add(1)
				return tt.before(rw, r)
			}
			_, err := w.open(w.host + "/web:1").Resolve(t.Context())
			var e *Error
			if !errors.As(err, &e) {
				t.Fatalf("got error %v, want an *Error", err)
			}
			if e.Status != tt.status || e.Denied() != tt.denied || e.Unreachable() != tt.unreachable || !strings.Contains(e.Error(), tt.want) {
				t.Errorf("got %q, status %d, denied %v, unreachable %v; want %q in it, %d, %v, %v",
					e, e.Status, e.Denied(), e.Unreachable(), tt.want, tt.status, tt.denied, tt.unreachable)
			}
			if after, _ := e.ShouldRetry(); tt.status != 0 && after != 7*time.Second {
				t.Errorf("retry delay = %v, want 7s", after)
			}
			if n := requests.Load(); n > 6 {
				t.Errorf("got %d requests, want at most 6", n)
			}
			if strings.Contains(e.Error(), "\n") {
				t.Errorf("the reason has more than one line: %q", e)
			}
		})
	}
}

func hangUp(w http.ResponseWriter, _ *http.Request) bool {
	c, _, err := w.(http.Hijacker).Hijack()
	if err == nil {
		_ = c.Close()
	}
	return true
}

func notHTTP(w http.ResponseWriter, _ *http.Request) bool {
	c, _, err := w.(http.Hijacker).Hijack()
	if err == nil {
		_, _ = io.WriteString(c, "220 mail.example ESMTP\r\n")
		_ = c.Close()
	}
	return true
}

func TestMirrorsAreTriedFirst(t *testing.T) {
	w := startRegistry(t)
	upstream := "registry.example"
	dir := filepath.Join(w.opt.ConfigDir, upstream)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprintf("server = \"https://%s\"\n[host.\"http://%s\"]\n  capabilities = [\"pull\", \"resolve\"]\n", upstream, w.host)
	if err := os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := w.open(upstream + "/web:1").Resolve(t.Context())
	if err != nil || got.Digest != w.digest {
		t.Errorf("got %v, %v, want %v from the mirror", got, err, w.digest)
	}
}

func TestSlowRegistryTimesOut(t *testing.T) {
	t.Parallel()
	w := startRegistry(t)
	release := make(chan struct{})
	w.before = func(_ http.ResponseWriter, r *http.Request) bool {
		select {
		case <-release:
		case <-r.Context().Done():
		}
		return true
	}
	defer close(release)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := w.open(w.host + "/web:1").Resolve(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want context.DeadlineExceeded", err)
	}
}

// dialTo returns a dial function that always connects to addr.
func dialTo(addr string) func(ctx context.Context, network, _ string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
}
