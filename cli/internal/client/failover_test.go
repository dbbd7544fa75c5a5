package client

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type nodeState int

const (
	healthy    nodeState = iota
	poweredOff           // never answers a dial
	stopped              // refuses connections
	crashing             // closes the connection after reading a request
	cutOff               // knows no leader
	uncertain            // lost its leader during a write
	foreign              // belongs to another cluster
	outdated             // lacks the service
)

// fakeNodes serves the made-up addresses a:1, b:1 and c:1 on loopback.
type fakeNodes struct {
	t        *testing.T
	context  *skeinv1.ClientContext
	backends map[string]*httptest.Server

	mu       sync.Mutex
	states   map[string]nodeState
	listed   []string
	dialed   []string
	requests []string // the node of each request that had a token
}

func newFakeNodes(t *testing.T) *fakeNodes {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData"} {
		t.Setenv(name, dir)
	}
	cert, ca, err := clitest.NewCertificate()
	other, _, err2 := clitest.NewCertificate()
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	n := &fakeNodes{
		t: t, context: &skeinv1.ClientContext{Server: "https://a:1", Token: clitest.UserToken(ca)},
		backends: map[string]*httptest.Server{}, states: map[string]nodeState{}, listed: []string{"a:1", "b:1", "c:1", "127.0.0.1:1"},
	}
	for address, cert := range map[string]tls.Certificate{"a:1": cert, "b:1": cert, "c:1": cert, "foreign": other} {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.serve(address, w, r) }))
		s.EnableHTTP2 = true
		s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		n.backends[address] = s
		s.StartTLS()
		t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
	}
	return n
}

func (n *fakeNodes) serve(address string, w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	state := n.states[address]
	listed := n.listed
	if r.Header.Get("Authorization") != "" {
		n.requests = append(n.requests, address)
	}
	n.mu.Unlock()
	switch state {
	case crashing:
		n.backends[address].CloseClientConnections()
	case cutOff, uncertain:
		w.Header().Set(apiservers.HeaderNoLeader, "true")
		if state == cutOff {
			w.Header().Set("Retry-After", "1")
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		if r.Header.Get(apiservers.HeaderList) != "" {
			w.Header()[apiservers.HeaderNode] = listed
		}
		w.Header().Set("Content-Type", "application/proto") // the body is an empty message
	}
}

func (n *fakeNodes) dial(ctx context.Context, _, address string) (net.Conn, error) {
	n.mu.Lock()
	state := n.states[address]
	n.dialed = append(n.dialed, address)
	n.mu.Unlock()
	switch {
	case state == poweredOff:
		<-ctx.Done()
		return nil, ctx.Err()
	case state == stopped || n.backends[address] == nil:
		return nil, syscall.ECONNREFUSED
	case state == foreign:
		address = "foreign"
	}
	return new(net.Dialer).DialContext(ctx, "tcp", n.backends[address].Listener.Addr().String())
}

// command returns the client of a new command, after the nodes have changed to the given states.
func (n *fakeNodes) command(a, b, c nodeState, only ...string) skeinv1connect.ClusterServiceClient {
	n.t.Helper()
	n.mu.Lock()
	n.states = map[string]nodeState{"a:1": a, "b:1": b, "c:1": c}
	n.dialed = nil
	n.requests = nil
	n.mu.Unlock()
	base, transport, err := newTransport(Target{ClientContext: n.context})
	if err != nil {
		n.t.Fatal(err)
	}
	transport.DialContext = n.dial
	transport.Proxy = nil
	f, err := newFailover(Target{ClientContext: n.context, Only: only}, transport)
	if err != nil {
		n.t.Fatal(err)
	}
	return skeinv1connect.NewClusterServiceClient(newClient(link{base, f, f.server}, n.context.GetToken()))
}

func (n *fakeNodes) get(c skeinv1connect.ClusterServiceClient) error {
	_, err := c.Get(n.t.Context(), &skeinv1.GetRequest{Kind: "pods"})
	return err
}

// learn runs a command that only the first node answers, so that it stays the preferred one.
func (n *fakeNodes) learn() {
	n.t.Helper()
	if err := n.get(n.command(healthy, stopped, stopped)); err != nil {
		n.t.Fatal(err)
	}
}

func (n *fakeNodes) expectRequests(want ...string) {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if diff := cmp.Diff(want, n.requests); diff != "" {
		n.t.Errorf("nodes that received the token (-want +got):\n%s", diff)
	}
}

func TestReadFailsOver(t *testing.T) {
	for name, state := range map[string]nodeState{"powered off": poweredOff, "stopped": stopped, "another cluster": foreign, "crashing": crashing, "cut off": cutOff} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNodes(t)
			n.learn()
			if err := n.get(n.command(state, stopped, healthy)); err != nil {
				t.Fatal(err)
			}
			if state == crashing || state == cutOff {
				n.expectRequests("a:1", "c:1")
			} else {
				n.expectRequests("c:1")
			}
			if err := n.get(n.command(stopped, stopped, healthy)); err != nil {
				t.Fatal(err)
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			if got := slices.Index(n.dialed, "c:1"); got != 0 {
				t.Errorf("the next command dialed %v, want c:1 first", n.dialed)
			}
		})
	}
}

func TestWriteIsRepeatedOnlyWithoutEffect(t *testing.T) {
	for name, tt := range map[string]struct {
		state    nodeState
		requests []string
		fails    bool
		text     string
	}{
		"never sent":      {state: poweredOff, requests: []string{"c:1"}},
		"refused":         {state: cutOff, requests: []string{"a:1", "c:1"}},
		"leader lost":     {state: uncertain, requests: []string{"a:1"}, fails: true},
		"connection lost": {state: crashing, requests: []string{"a:1"}, fails: true, text: `may or may not have been applied, and was not repeated check with "skein describe deployment/web"`},
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNodes(t)
			n.learn()
			_, err := n.command(tt.state, stopped, healthy).Patch(t.Context(), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "Deployment", Name: "web"}})
			n.expectRequests(tt.requests...)
			if (err != nil) != tt.fails {
				t.Fatalf("Patch() = %v, want failure %t", err, tt.fails)
			}
			if err != nil && !strings.Contains(clierr.From(err).Message+" "+clierr.From(err).Hint, tt.text) {
				t.Errorf("got %+v, want %q", *clierr.From(err), tt.text)
			}
		})
	}
}

func TestUnsentWriteIsNotUncertain(t *testing.T) {
	n := newFakeNodes(t)
	n.learn()
	_, err := n.command(stopped, stopped, stopped).Apply(t.Context(), &skeinv1.ApplyRequest{})
	if want := "cannot reach https://a:1: connection refused; the cluster's other addresses failed too"; err == nil || clierr.From(err).Message != want {
		t.Errorf("Apply() = %v, want %q", err, want)
	}
}

func TestKnownServersFollowTheCluster(t *testing.T) {
	n := newFakeNodes(t)
	n.learn()
	if got, want := Fallbacks(n.context), []string{"b:1", "c:1"}; !slices.Equal(got, want) {
		t.Errorf("Fallbacks() = %v, want %v", got, want)
	}
	if err := n.get(n.command(stopped, healthy, healthy, "https://a:1", "https://d:1")); err == nil {
		t.Error("a command with explicit servers used another one")
	}
	n.mu.Lock()
	n.listed = []string{"a:1", "d:1"}
	n.mu.Unlock()
	n.learn()
	if got, want := Fallbacks(n.context), []string{"d:1"}; !slices.Equal(got, want) {
		t.Errorf("after two nodes were replaced, Fallbacks() = %v, want %v", got, want)
	}
	if err := os.WriteFile(knownPath(n.context), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.learn()
	t.Setenv("XDG_CACHE_HOME", knownPath(n.context)) // no directory can be created there
	n.learn()
}

func TestConcurrentCallsFailOver(t *testing.T) {
	n := newFakeNodes(t)
	n.learn()
	c := n.command(poweredOff, stopped, healthy)
	var calls sync.WaitGroup
	for range 400 { // more than one connection allows
		calls.Go(func() {
			if err := n.get(c); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
}

func TestTargetLearns(t *testing.T) {
	for server, want := range map[string]bool{
		"https://192.0.2.1:7373": true, "https://api.example.com:7373": true,
		"https://127.0.0.1:7380": false, "https://localhost:7373": false, "https://[::1]:7373": false, "unix:///run/skein/skein.sock": false,
	} {
		if got := (Target{ClientContext: &skeinv1.ClientContext{Server: server}}).Learns(); got != want {
			t.Errorf("Learns() for %s = %t, want %t", server, got, want)
		}
	}
}
