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

	"github.com/skein-dev/skein/internal/testtier"
	"github.com/skein-dev/skein/runtime/image"
)

const unpackVerb = "unpack-a-layer"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == unpackVerb {
		os.Exit(image.UnpackMain(os.Args[2:]))
	}
	os.Exit(m.Run())
}

// pull brings the image here as an agent does: it asks what the name means, and then for
// all that it is made of. A response that stalls is abandoned after the timeout.
func (w *world) pull(timeout time.Duration) error {
	w.Helper()
	self, err := os.Executable()
	if err != nil {
		w.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "pull") // test names have what overlay takes in no path
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { _ = os.RemoveAll(dir) })
	store, err := image.Open(image.Options{
		Dir: filepath.Join(dir, "images"), UnpackCommand: []string{"/usr/bin/env", "GORACE=atexit_sleep_ms=0", self, unpackVerb},
		Stall: timeout, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		w.Fatal(err)
	}
	defer store.Close()
	s := w.open(w.host + "/web:1")
	s.patience = timeout
	desc, err := s.Resolve(w.Context())
	var e *Error
	for try := 1; errors.As(err, &e) && e.Unreachable() && try < 3; try++ { // as the agent does, after a while
		desc, err = s.Resolve(w.Context())
	}
	if err != nil {
		return fmt.Errorf("resolve: %w", err)
	}
	if err := store.Fetch(w.Context(), "web:1", desc, s, nil); err != nil {
		return err
	}
	if !store.Has(w.Context(), desc.Digest) {
		return errors.New("it is not whole")
	}
	return nil
}

// slow sends the beginning of an answer, and then nothing.
func slow(rw http.ResponseWriter, r *http.Request) bool {
	if r.Method == http.MethodHead {
		return false
	}
	rw.Header().Set("Content-Length", "100000")
	_, _ = io.WriteString(rw, "{")
	rw.(http.Flusher).Flush() //nolint:forcetypeassert // a server's writer is one
	<-r.Context().Done()
	return true
}

// A registry has its bad minutes at any request of a pull.
func TestAPullOutlivesABadAnswerWhereverItComes(t *testing.T) {
	t.Parallel()
	bad := map[string]handler{
		"429": func(rw http.ResponseWriter, r *http.Request) bool {
			rw.Header().Set("Retry-After", "1")
			return status(http.StatusTooManyRequests)(rw, r)
		},
		"500": status(500), "503": status(503),
		"a reset": hangUp, "a page": page, "half an answer": cut, "a slow one": slow,
		"a new challenge": func(rw http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/token" {
				return false // there it is a refusal
			}
			rw.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, r.Host))
			rw.WriteHeader(http.StatusUnauthorized)
			return true
		},
	}
	// once lets the registry answer its at-th request badly, and returns what was asked.
	once := func(w *world, at int, bad handler) func() []string {
		var mu sync.Mutex
		var asked []string
		k := &tokens{}
		well := k.before(w)
		w.before = func(rw http.ResponseWriter, r *http.Request) bool {
			mu.Lock()
			asked = append(asked, r.Method+" "+r.URL.Path)
			n := len(asked)
			mu.Unlock()
			return n == at && bad(rw, r) || well(rw, r)
		}
		return func() []string {
			mu.Lock()
			defer mu.Unlock()
			return asked
		}
	}
	w := raise(t)
	asked := once(w, 0, nil)
	if err := w.pull(time.Minute); err != nil {
		t.Fatal(err)
	}
	all := asked()
	if text := strings.Join(all, "\n"); len(all) < 7 || !strings.Contains(text, "/token") || !strings.Contains(text, "/blobs/") {
		t.Fatalf("a pull has too few requests to spoil one of them:\n%s", text)
	}
	// Below the long tier, each request gets a third of the bad answers.
	every := testtier.Size(3, 3, 1)
	for i, what := range slices.Sorted(maps.Keys(bad)) {
		for at, request := range all {
			if (i+at)%every != 0 {
				continue
			}
			t.Run(fmt.Sprintf("%s to request %d", what, at+1), func(t *testing.T) {
				t.Parallel()
				w := raise(t)
				once(w, at+1, bad[what])
				timeout := time.Minute
				if what == "a slow one" {
					timeout = 2 * time.Second
				}
				if err := w.pull(timeout); err != nil {
					t.Errorf("%s answered by %s: %v", request, what, err)
				}
			})
		}
	}
}
