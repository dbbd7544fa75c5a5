//go:build kernel

package registry

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/image"
)

const unpackSubcommand = "unpack-a-layer"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == unpackSubcommand {
		os.Exit(image.UnpackMain(os.Args[2:]))
	}
	os.Exit(m.Run())
}

// pull resolves and fetches the image as an agent does. A response that stalls is abandoned after
// timeout.
func (w *testRegistry) pull(timeout time.Duration) error {
	w.Helper()
	self, err := os.Executable()
	if err != nil {
		w.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "pull") // test names contain characters that overlayfs rejects
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { _ = os.RemoveAll(dir) })
	store, err := image.Open(image.Options{
		Dir: filepath.Join(dir, "images"), UnpackCommand: []string{"/usr/bin/env", "GORACE=atexit_sleep_ms=0", self, unpackSubcommand},
		Stall: timeout, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		w.Fatal(err)
	}
	defer store.Close()
	s := w.open(w.host + "/web:1")
	s.resolveTimeout = timeout
	desc, err := s.Resolve(w.Context())
	var e *Error
	for try := 1; errors.As(err, &e) && e.Unreachable() && try < 3; try++ { // the agent retries too, after a backoff
		desc, err = s.Resolve(w.Context())
	}
	if err != nil {
		return fmt.Errorf("resolve: %w", err)
	}
	if err := store.Fetch(w.Context(), "web:1", desc, s, nil); err != nil {
		return err
	}
	if !store.Has(w.Context(), desc.Digest) {
		return errors.New("image is incomplete")
	}
	return nil
}

// slow sends the start of a response and then stalls.
func slow(rw http.ResponseWriter, r *http.Request) bool {
	if r.Method == http.MethodHead {
		return false
	}
	rw.Header().Set("Content-Length", "100000")
	_, _ = io.WriteString(rw, "{")
	rw.(http.Flusher).Flush()
	<-r.Context().Done()
	return true
}

// A pull must succeed if any one of its requests gets a bad response.
func TestPullSurvivesOneBadResponse(t *testing.T) {
	t.Parallel()
	bad := map[string]handler{
		"429": func(rw http.ResponseWriter, r *http.Request) bool {
			rw.Header().Set("Retry-After", "1")
			return status(http.StatusTooManyRequests)(rw, r)
		},
		"500": status(500), "503": status(503),
		"reset": hangUp, "HTML page": htmlPage, "truncated response": truncated, "stalled response": slow,
		"new challenge": func(rw http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/token" {
				return false // from the token server, 401 is a permanent denial
			}
			rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, r.Host))
			rw.WriteHeader(http.StatusUnauthorized)
			return true
		},
	}
	// once passes request number at to the handler bad. It returns a function that lists the
	// requests.
	once := func(w *testRegistry, at int, bad handler) func() []string {
		var mu sync.Mutex
		var requests []string
		k := &tokenServer{}
		good := k.before(w)
		w.before = func(rw http.ResponseWriter, r *http.Request) bool {
			mu.Lock()
			requests = append(requests, r.Method+" "+r.URL.Path)
			n := len(requests)
			mu.Unlock()
			return n == at && bad(rw, r) || good(rw, r)
		}
		return func() []string {
			mu.Lock()
			defer mu.Unlock()
			return requests
		}
	}
	w := startRegistry(t)
	requests := once(w, 0, nil)
	if err := w.pull(time.Minute); err != nil {
		t.Fatal(err)
	}
	all := requests()
	if text := strings.Join(all, "\n"); len(all) < 7 || !strings.Contains(text, "/token") || !strings.Contains(text, "/blobs/") {
		t.Fatalf("the pull made fewer requests than expected:\n%s", text)
	}
	// Except in the long tier, each request is tested with a third of the bad responses.
	every := testtier.Size(3, 3, 1)
	for i, fault := range slices.Sorted(maps.Keys(bad)) {
		for at, request := range all {
			if (i+at)%every != 0 {
				continue
			}
			t.Run(fmt.Sprintf("%s to request %d", fault, at+1), func(t *testing.T) {
				t.Parallel()
				w := startRegistry(t)
				once(w, at+1, bad[fault])
				timeout := time.Minute
				if fault == "stalled response" {
					timeout = 2 * time.Second
				}
				if err := w.pull(timeout); err != nil {
					t.Errorf("%s with %s: %v", request, fault, err)
				}
			})
		}
	}
}
