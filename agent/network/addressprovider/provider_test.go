package addressprovider

import (
	"context"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/network/addressprovider/hetznertest"
	"github.com/skein-dev/skein/internal/network/outward"
)

const token = "s3cret"

func request() Request {
	n := Node{Name: "n1", Address: netip.MustParseAddr("10.0.0.1")}
	return Request{Address: netip.MustParseAddr("203.0.113.7"), Pool: "public", Node: n, Generation: 7, Cluster: "c-0", Nodes: []Node{n}}
}

// serve returns the credentials of a TLS server on the loopback interface.
func serve(t *testing.T, handler http.Handler, path string) Credentials {
	t.Helper()
	s := httptest.NewTLSServer(handler)
	t.Cleanup(s.Close)
	return Credentials{Token: token, URL: s.URL + path, CA: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token) || strings.Contains(err.Error(), "127.0.0.1")) {
		t.Errorf("got error %v, want %q without the token or the URL", err, want)
	}
}

func TestHetzner(t *testing.T) {
	t.Parallel()
	type project = hetznertest.Project
	for name, tt := range map[string]struct {
		change      func(*project, *Request)
		server, err string
		assignments int
	}{
		"private address": {func(*project, *Request) {}, "c", "", 1},
		"public address":  {func(_ *project, r *Request) { r.Node.Address = netip.MustParseAddr("192.0.2.2") }, "b", "", 1},
		"other interface": {func(_ *project, r *Request) { r.Node.OtherAddresses = []netip.Addr{netip.MustParseAddr("192.0.2.2")} }, "b", "", 1},
		"by name":         {func(_ *project, r *Request) { r.Node.Server = "b" }, "b", "", 1},
		"by ID":           {func(_ *project, r *Request) { r.Node.Server = "1" }, "a", "", 1},
		"unknown name":    {func(_ *project, r *Request) { r.Node.Server = "z" }, "", "no server that matches node n1", 0},
		"ambiguous":       {func(p *project, _ *Request) { p.Servers[0].PrivateIP = "10.0.0.1" }, "", "no server that matches", 0},
		"ambiguous, named": {func(p *project, _ *Request) {
			p.Servers[0] = hetznertest.Server{Name: "n1", PrivateIP: "10.0.0.1"}
		}, "n1", "", 1},
		"already there": {func(p *project, _ *Request) { p.FloatingIPs[2].Server = 3 }, "c", "", 0},
		"slow":          {func(p *project, _ *Request) { p.Delay = 3 * pollInterval }, "c", "", 1},
		"no such IP":    {func(p *project, _ *Request) { p.FloatingIPs = nil }, "", "no Floating IP 203.0.113.7", 0},
		"blocked":       {func(p *project, _ *Request) { p.FloatingIPs[2].Blocked = true }, "c", "blocked", 1},
		"action fails":  {func(p *project, _ *Request) { p.FailActions = true }, "", "action_failed", 1},
		"revoked":       {func(p *project, _ *Request) { p.Token = "other" }, "", "invalid or revoked", 0},
		"read-only":     {func(p *project, _ *Request) { p.ReadOnly = true }, "", "Read & Write", 0},
		"429":           {func(p *project, _ *Request) { p.Status = 429 }, "", "rate limit", 0},
		"502":           {func(p *project, _ *Request) { p.Status = 502 }, "", "502", 0},
		"503":           {func(p *project, _ *Request) { p.Status = 503 }, "", "unavailable", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := project{
				Token: token, FloatingIPs: []hetznertest.FloatingIP{{IP: "203.0.113.1"}, {IP: "203.0.113.2"}, {IP: "203.0.113.7"}},
				Servers: []hetznertest.Server{{Name: "a"}, {Name: "b", PublicIP: "192.0.2.2"}, {Name: "c", PublicIP: "192.0.2.3", PrivateIP: "10.0.0.1"}},
			}
			req := request()
			tt.change(&p, &req)
			api := hetznertest.New(p)
			provider, err := NewHetzner(serve(t, api, "/v1"), (&net.Dialer{}).DialContext)
			if err != nil {
				t.Fatal(err)
			}
			_, err = provider.Route(t.Context(), req)
			wantError(t, err, tt.err)
			api.With(func(now *project) { p = *now })
			if got := api.ServerOf("203.0.113.7"); got != tt.server || p.Assignments != tt.assignments {
				t.Errorf("assigned to %q with %d calls, want %q with %d", got, p.Assignments, tt.server, tt.assignments)
			}
		})
	}
}

func TestWebhook(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]string{
		200: "", 204: "", 202: "status 202", 307: "status 307", 429: "rate limit", 500: "status 500: bad [hidden] at [hidden] [31m",
	} {
		t.Run(strconv.Itoa(status), func(t *testing.T) {
			t.Parallel()
			provider, err := NewWebhook(serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				want := `POST /route Bearer s3cret {"address":"203.0.113.7","pool":"public","node":{"name":"n1","address":"10.0.0.1"},"generation":7,"cluster":"c-0"}`
				if diff := cmp.Diff(want, strings.Join([]string{r.Method, r.URL.Path, r.Header.Get("Authorization"), string(body)}, " ")); diff != "" {
					t.Errorf("request (-want +got):\n%s", diff)
				}
				w.Header().Set("Location", "/elsewhere")
				w.Header().Set("Retry-After", "9")
				http.Error(w, "bad "+token+"\nat /route\x1b[31m", status)
			}), "/route"), (&net.Dialer{}).DialContext)
			if err != nil {
				t.Fatal(err)
			}
			_, err = provider.Route(t.Context(), request())
			wantError(t, err, want)
			if limit, ok := errors.AsType[*RateLimitError](err); ok && limit.RetryAfter != 9*time.Second {
				t.Errorf("retry after %v, want 9s", limit.RetryAfter)
			}
		})
	}
}

func TestUnsafeURLsAreRefused(t *testing.T) {
	t.Parallel()
	for _, url := range []string{"", "example.com", "http://example.com/", "http://192.0.2.1/", "file:///etc/passwd"} {
		_, err := NewWebhook(Credentials{Token: token, URL: url}, nil)
		wantError(t, err, "must hold an https URL")
	}
	c := serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a loopback address was called") }), "/")
	provider, err := NewWebhook(c, outward.Dial)
	if err != nil {
		t.Fatal(err)
	}
	_, err = provider.Route(t.Context(), request())
	wantError(t, err, "loopback")
	c.Token = "two\nlines"
	_, err = NewWebhook(c, nil)
	wantError(t, err, "one word")
}

func writeProgram(t *testing.T, script string) Provider {
	t.Helper()
	path := filepath.Join(t.TempDir(), "route")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	return NewProgram(path, token)
}

func TestProgram(t *testing.T) {
	t.Setenv("SKEIN_TOKEN", "join")
	for script, want := range map[string]string{
		"exit 0":                        "",
		"seq 100000 >&2; exit 1":        "exit status 1: 100000",
		`echo $ROUTE_TOKEN >&2; exit 2`: "exit status 2: [hidden]",
		`echo "$* $ROUTE_NODE_ADDRESS $ROUTE_GENERATION $ROUTE_CLUSTER <$SKEIN_TOKEN>" >&2; exit 3`: "203.0.113.7 n1 10.0.0.1 7 c-0 <>",
	} {
		_, err := writeProgram(t, script).Route(t.Context(), request())
		wantError(t, err, want)
	}
}

func TestHangingProgramIsKilledWithItsChildren(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	provider := writeProgram(t, "(sleep 30; echo late) > "+fifo+" & wait")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error)
	go func() { _, err := provider.Route(ctx, request()); done <- err }()
	f, err := os.Open(fifo) // returns once the child runs
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	cancel()
	wantError(t, <-done, "killed")
	if late, err := io.ReadAll(f); err != nil || len(late) > 0 {
		t.Errorf("the child survived and wrote %q, %v", late, err)
	}
}
