package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeNetwork routes requests to in-process handlers by host name. Handlers that share a name are
// used in turn, as behind a Service.
type fakeNetwork struct {
	mu       sync.Mutex
	handlers map[string][]http.Handler
	requests int
}

func (t *fakeNetwork) put(name string, handlers ...http.Handler) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.handlers == nil {
		t.handlers = map[string][]http.Handler{}
	}
	t.handlers[name] = handlers
}

func (t *fakeNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	t.mu.Lock()
	all := t.handlers[r.URL.Hostname()]
	t.requests++
	n := t.requests
	t.mu.Unlock()
	if len(all) == 0 {
		return nil, errors.New("connection refused")
	}
	rec := httptest.NewRecorder()
	all[n%len(all)].ServeHTTP(rec, r)
	return rec.Result(), nil
}

func (t *fakeNetwork) client() *http.Client { return &http.Client{Transport: t} }

func handler(r *role) http.Handler {
	return (&server{role: r, version: "v1", log: log.New(io.Discard, "", 0)}).handler()
}

// newArtifacts returns an artifact server whose lookup finds the given siblings.
func (t *fakeNetwork) newArtifacts(test *testing.T, siblings ...string) *artifacts {
	return &artifacts{
		dir: test.TempDir(), siblings: "siblings:8080", client: t.client(), log: log.New(io.Discard, "", 0),
		lookup: func(context.Context, string) ([]string, error) {
			if len(siblings) == 0 {
				return nil, &net.DNSError{IsNotFound: true}
			}
			return append([]string(nil), siblings...), nil
		},
	}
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

func TestBuildThroughFrontend(t *testing.T) {
	var net fakeNetwork
	net.put("artifacts", handler(net.newArtifacts(t).role()))
	net.put("build", handler((&builder{artifacts: "http://artifacts", client: net.client(), log: log.New(io.Discard, "", 0), sem: make(chan struct{}, 1)}).role()))
	net.put("web", handler((&frontend{title: "Ours & yours", artifacts: "http://artifacts", build: "http://build", client: net.client()}).role()))

	code, body := net.request(t, http.MethodPost, "http://web/build?name=hello", "print hello")
	var got buildResult
	if err := json.Unmarshal([]byte(body), &got); err != nil || code != http.StatusCreated {
		t.Fatalf("POST /build returned %d %q, want a successful build", code, body)
	}
	code, data := net.request(t, http.MethodGet, "http://web/artifacts/"+got.Digest, "")
	if code != http.StatusOK || sum([]byte(data)) != got.Digest || len(data) != got.Size {
		t.Errorf("GET of the artifact returned status %d and %d bytes with digest %s, want %+v", code, len(data), sum([]byte(data)), got)
	}
	_, page := net.request(t, http.MethodGet, "http://web/", "")
	for _, want := range []string{"Ours &amp; yours", `<a href="/artifacts/` + got.Digest + `">hello.tar.gz</a>`} {
		if !strings.Contains(page, want) {
			t.Errorf("page does not contain %q:\n%s", want, page)
		}
	}
	for _, name := range []string{"", "../x", "Hello"} {
		if code, _ := net.request(t, http.MethodPost, "http://web/build?name="+name, "x"); code != http.StatusBadRequest {
			t.Errorf("build of %q: got %d, want 400", name, code)
		}
	}
}

func TestPackIsReproducible(t *testing.T) {
	one, err := pack("hello", []byte("print hello"))
	if err != nil {
		t.Fatal(err)
	}
	if two, err := pack("hello", []byte("print hello")); err != nil || !bytes.Equal(one, two) {
		t.Errorf("two builds of the same source differ (error: %v)", err)
	}
	z, err := gzip.NewReader(bytes.NewReader(one))
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(r)
		fmt.Fprintf(&got, "%s: %s %v\n", h.Name, data, err)
	}
	want := "hello/source: print hello <nil>\nhello/SHA256SUMS: " + sum([]byte("print hello")) + "  source\n <nil>\n"
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", got.String(), want)
	}
}

func TestFrontendRetriesBuildServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net fakeNetwork
		net.put("web", handler((&frontend{build: "http://build", client: net.client()}).role()))
		go func() {
			time.Sleep(5 * time.Second)
			net.put("build", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
		}()
		start := time.Now()
		if code, body := net.request(t, http.MethodPost, "http://web/build?name=x", "source"); code != http.StatusOK || body != "source" {
			t.Errorf("POST /build returned %d %q, want a successful build", code, body)
		}
		if took := time.Since(start); took < 5*time.Second || took > 6*time.Second {
			t.Errorf("took %s, want the 5s that the build server was down", took)
		}
		net.put("build")
		if code, _ := net.request(t, http.MethodPost, "http://web/build?name=x", "source"); code != http.StatusBadGateway {
			t.Errorf("build server stays down: got %d, want 502", code)
		}
	})
}

func TestArtifactUploadIsVerifiedAndReplicated(t *testing.T) {
	var net fakeNetwork
	one, two := net.newArtifacts(t, "one", "two", "dead"), net.newArtifacts(t, "one", "two", "dead")
	net.put("one", handler(one.role()))
	net.put("two", handler(two.role()))
	if code, _ := net.request(t, http.MethodPut, "http://one/artifacts/"+sum([]byte("a")), "b"); code != http.StatusBadRequest {
		t.Errorf("wrong digest: got %d, want 400", code)
	}
	if code, _ := net.request(t, http.MethodPut, "http://one/artifacts/"+sum([]byte("a")), "a"); code != http.StatusCreated {
		t.Errorf("got %d, want 201", code)
	}
	for _, host := range []string{"one", "two"} {
		want := `[{"digest":"` + sum([]byte("a")) + `","name":"","size":1}]` + "\n"
		if _, got := net.request(t, http.MethodGet, "http://"+host+"/artifacts/", ""); got != want {
			t.Errorf("%s lists %s, want %s", host, got, want)
		}
	}
}

func TestArtifactServerReadyAfterSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net fakeNetwork
		old, fresh := net.newArtifacts(t), net.newArtifacts(t, "old")
		net.put("young", handler(fresh.role()))
		digest := sum([]byte("a"))
		if err := old.store(digest, []byte("a")); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { fresh.syncLoop(ctx); close(done) }()
		time.Sleep(3 * time.Second)
		if code, _ := net.request(t, http.MethodGet, "http://young/healthz", ""); code != http.StatusInternalServerError {
			t.Errorf("sibling unreachable: got %d, want 500", code)
		}
		net.put("old", handler(old.role()))
		time.Sleep(2 * time.Second)
		if code, _ := net.request(t, http.MethodGet, "http://young/healthz", ""); code != http.StatusOK {
			t.Errorf("sibling reachable: got %d, want 200", code)
		}
		net.put("old")
		if code, body := net.request(t, http.MethodGet, "http://young/artifacts/"+digest, ""); code != http.StatusOK || body != "a" {
			t.Errorf("got %d %q after the sibling was deleted, want its artifact", code, body)
		}
		stop()
		<-done
	})
}

func TestMissingArtifactIsFetchedFromSibling(t *testing.T) {
	var net fakeNetwork
	one, two := net.newArtifacts(t, "one", "two"), net.newArtifacts(t, "one", "two")
	net.put("one", handler(one.role()))
	net.put("two", handler(two.role()))
	if err := one.store(sum([]byte("a")), []byte("a")); err != nil {
		t.Fatal(err)
	}
	if code, body := net.request(t, http.MethodGet, "http://two/artifacts/"+sum([]byte("a")), ""); code != http.StatusOK || body != "a" {
		t.Errorf("got %d %q, want a", code, body)
	}
	if code, _ := net.request(t, http.MethodGet, "http://two/artifacts/"+sum([]byte("b")), ""); code != http.StatusNotFound {
		t.Errorf("unknown artifact: got %d, want 404", code)
	}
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
