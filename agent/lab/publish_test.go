package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestPortForwards(t *testing.T) {
	var list corev1.ServiceList
	err := json.Unmarshal([]byte(`{"items":[
		{"metadata":{"name":"late","namespace":"shop","creationTimestamp":"2026-01-02T00:00:00Z","annotations":{"skein.dev/publish":"8080,9000:api,30080:api"}},
		 "spec":{"type":"ClusterIP","clusterIP":"10.96.0.8","ports":[{"name":"x","port":1,"protocol":"TCP"},{"name":"api","port":90,"protocol":"TCP"}]}},
		{"metadata":{"name":"plain","namespace":"shop"},"spec":{"type":"ClusterIP","clusterIP":"10.96.0.9","ports":[{"port":80,"protocol":"TCP"}]}},
		{"metadata":{"name":"web","namespace":"default","creationTimestamp":"2026-01-01T00:00:00Z","annotations":{"skein.dev/publish":"8080"}},
		 "spec":{"type":"NodePort","clusterIP":"10.96.0.7","ports":[{"port":80,"nodePort":30080,"protocol":"TCP"},{"name":"u","port":53,"nodePort":30053,"protocol":"UDP"}]}},
		{"metadata":{"name":"open","namespace":"blog","creationTimestamp":"2026-01-01T00:00:00Z","annotations":{"skein.dev/publish":"443:https"}},
		 "spec":{"type":"LoadBalancer","clusterIP":"10.96.0.6","ports":[{"port":8088,"protocol":"TCP"},{"name":"https","port":443,"protocol":"TCP"},{"port":8080,"protocol":"TCP"},{"port":53,"protocol":"UDP"}]}},
		{"metadata":{"name":"theirs","namespace":"blog"},"spec":{"type":"LoadBalancer","loadBalancerClass":"x/y","clusterIP":"10.96.0.5","ports":[{"port":81,"protocol":"TCP"}]}}
	]}`), &list)
	if err != nil {
		t.Fatal(err)
	}
	got := portForwards(list.Items)
	want := []portForward{
		{Port: 443, Service: "blog/open", addr: "10.96.0.6:443"},
		{Port: 8080, Service: "default/web", addr: "10.96.0.7:80"},
		{Port: 8080, Service: "shop/late", addr: "10.96.0.8:1", Error: "port is used by service default/web"},
		{Port: 8080, Service: "blog/open", addr: "10.96.0.6:8080", Error: "port is used by service default/web"},
		{Port: 8088, Service: "blog/open", addr: "10.96.0.6:8088"},
		{Port: 9000, Service: "shop/late", addr: "10.96.0.8:90"},
		{Port: 30080, Service: "default/web", nodePort: 30080},
		{Port: 30080, Service: "shop/late", addr: "10.96.0.8:90", Error: "port is used by service default/web"},
	}
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(portForward{})); diff != "" {
		t.Errorf("portForwards() (-want +got):\n%s", diff)
	}
}

func TestRouterForwards(t *testing.T) {
	l := &Lab{state: state{Nodes: []*node{{Name: "n1"}}}}
	at := func(ip string) []networkingv1.Ingress {
		list := make([]networkingv1.Ingress, 1)
		list[0].Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: ip}}
		return list
	}
	service := portForward{Port: 443, Service: "blog/open", addr: "10.96.0.6:443"}
	const taken = "port is used by service blog/open"
	for name, tt := range map[string]struct {
		ingresses []networkingv1.Ingress
		want      []portForward
	}{
		"no Ingress":   {nil, []portForward{service}},
		"node address": {at(l.Nodes[0].addr().String()), []portForward{{Port: 80, nodePort: 80}, service, {Port: 443, nodePort: 443, Error: taken}}},
		"pool address": {at("192.0.2.7"), []portForward{
			{Port: 80, nodePort: 80, addr: "192.0.2.7:80"}, service, {Port: 443, nodePort: 443, addr: "192.0.2.7:443", Error: taken},
		}},
	} {
		got := assignPorts(append([]portForward{service}, l.routerForwards(tt.ingresses)...))
		if diff := cmp.Diff(tt.want, got, cmp.AllowUnexported(portForward{})); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// watchAgent is a fake agent whose watches send the changes that the test provides.
type watchAgent struct {
	skeinv1connect.UnimplementedClusterServiceHandler
	changes chan *skeinv1.WatchResponse
	watches atomic.Int32
	hung    atomic.Bool // never respond to health checks
	token   string
}

func (c *watchAgent) CreateToken(context.Context, *skeinv1.CreateTokenRequest) (*skeinv1.CreateTokenResponse, error) {
	return &skeinv1.CreateTokenResponse{Token: c.token}, nil
}

func (c *watchAgent) Version(ctx context.Context, _ *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error) {
	if c.hung.Load() {
		<-ctx.Done()
	}
	return &skeinv1.VersionResponse{}, ctx.Err()
}

func (c *watchAgent) Watch(ctx context.Context, _ *skeinv1.GetRequest, s skeinv1connect.ClusterServiceWatchServerStream) error {
	c.watches.Add(1)
	for {
		select {
		case change := <-c.changes:
			if err := s.Send(change); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// serve serves the API on n's socket until the test ends.
func (c *watchAgent) serve(t *testing.T, l *Lab, n *node) {
	t.Helper()
	if err := os.MkdirAll(l.nodeDir(n), 0o700); err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("unix", l.socket(n))
	if err != nil {
		t.Fatal(err)
	}
	server := connect.NewServer()
	mux := http.NewServeMux()
	skeinv1connect.RegisterClusterServiceHandler(server, c)
	connecthttp.Mount(mux, server)
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: time.Second}
	go func() { _ = srv.Serve(ln) }() // stopped by the cleanup below
	t.Cleanup(func() { _ = srv.Close() })
}

func TestFollowServicesUsesOneWatch(t *testing.T) {
	l := &Lab{dir: t.TempDir(), state: state{Nodes: []*node{{Name: "n1"}}}}
	agent := &watchAgent{changes: make(chan *skeinv1.WatchResponse)}
	agent.serve(t, l, l.Nodes[0])
	ctx, cancel := context.WithCancel(t.Context())
	updates := make(chan []portForward)
	done := make(chan error, 1)
	go func() { done <- l.followServices(ctx, l.Nodes[0], updates) }()
	service := func(name string, port int) []byte {
		return fmt.Appendf(nil, `{"metadata":{"name":%q,"namespace":"default"},"spec":{"ports":[{"port":80,"nodePort":%d,"protocol":"TCP"}]}}`, name, port)
	}
	synced := &skeinv1.WatchResponse{Synced: true}
	for _, step := range []struct {
		changes []*skeinv1.WatchResponse
		want    []int32
	}{
		{[]*skeinv1.WatchResponse{{Reset_: true, Document: service("web", 30080)}, {Document: service("db", 30081)}, synced}, []int32{30080, 30081}},
		{[]*skeinv1.WatchResponse{{Document: service("web", 30090)}, synced}, []int32{30081, 30090}},
		{[]*skeinv1.WatchResponse{{Deleted: []string{"default/web"}, Synced: true}}, []int32{30081}},
	} {
		for _, change := range step.changes {
			agent.changes <- change
		}
		var got []int32
		for _, o := range <-updates {
			got = append(got, o.Port)
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("got ports %v, want %v", got, step.want)
		}
	}
	if n := agent.watches.Load(); n != 1 {
		t.Errorf("got %d watches, want 1", n)
	}
	cancel()
	if err := <-done; err == nil {
		t.Error("followServices returned nil after cancellation")
	}
}

func TestHealthCheckerDetectsHungAgent(t *testing.T) {
	l := &Lab{dir: t.TempDir(), state: state{Nodes: []*node{{Name: "n1"}, {Name: "n2"}}}}
	hung := &watchAgent{}
	responsive := &watchAgent{}
	hung.hung.Store(true)
	hung.serve(t, l, l.Nodes[0])
	responsive.serve(t, l, l.Nodes[1])
	v := newHealthChecker()
	v.timeout = time.Minute
	if !v.healthy(t.Context(), l, l.Nodes[1]) {
		t.Error("a responsive agent is reported as unhealthy")
	}
	v = newHealthChecker()
	v.timeout = 50 * time.Millisecond
	v.interval = 2 * healthCacheTTL
	if v.healthy(t.Context(), l, l.Nodes[0]) {
		t.Error("an unresponsive agent is reported as healthy")
	}
	failed := make(chan struct{})
	go v.monitor(t.Context(), l, l.Nodes[0], nil, func() { close(failed) })
	<-failed // monitor must report the failure
}

// A connection that closes during a check must not send the next connection to another node.
func TestHealthCheckerDoesNotCacheCanceledCheck(t *testing.T) {
	l := &Lab{dir: t.TempDir(), state: state{Nodes: []*node{{Name: "n1"}}}}
	new(watchAgent).serve(t, l, l.Nodes[0])
	h := newHealthChecker()
	h.timeout = time.Minute
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	h.healthy(canceled, l, l.Nodes[0])
	if !h.healthy(t.Context(), l, l.Nodes[0]) {
		t.Error("a responsive agent is reported as unhealthy after a canceled check")
	}
}

// An agent that fails its health checks keeps a connection for as long as it sends data on it.
func TestHealthCheckerKeepsActiveConnection(t *testing.T) {
	l := &Lab{dir: t.TempDir(), state: state{Nodes: []*node{{Name: "n1"}}}}
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	conn, err := net.Dial("tcp4", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	agent, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = agent.Close() }()

	// All checks fail. During the first few, the agent sends a byte on the connection.
	const active = 5
	var checks atomic.Int32
	if err := os.MkdirAll(l.nodeDir(l.Nodes[0]), 0o700); err != nil {
		t.Fatal(err)
	}
	socket, err := net.Listen("unix", l.socket(l.Nodes[0]))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if checks.Add(1) <= active {
			if _, err := agent.Write([]byte{0}); err != nil {
				t.Error(err)
			} else if _, err := conn.Read(make([]byte, 1)); err != nil {
				t.Error(err)
			}
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	})}
	go func() { _ = server.Serve(socket) }()
	defer func() { _ = server.Close() }()

	h := newHealthChecker()
	h.timeout = time.Minute
	h.interval = healthCacheTTL
	failedAt := int32(0)
	h.monitor(t.Context(), l, l.Nodes[0], conn, func() { failedAt = checks.Load() })
	if want := int32(active + 2); failedAt != want {
		t.Errorf("the connection failed after %d checks, want %d", failedAt, want)
	}
}

func TestPublisherRetriesBusyPort(t *testing.T) {
	taken, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	port := taken.Addr().(*net.TCPAddr).Port
	var log bytes.Buffer
	dir := t.TempDir()
	p := &publisher{name: "none", log: slog.New(slog.NewTextHandler(&log, nil)), open: map[int32]*openForward{}}
	t.Cleanup(func() {
		for _, o := range p.open {
			o.close()
		}
	})
	set := func(want ...portForward) string {
		t.Helper()
		if err := p.set(t.Context(), dir, want); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(dir, publishFile))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	web := portForward{Port: int32(port), Service: "default/web", addr: "10.96.0.7:80"}
	for range 3 {
		if got := set(web); !strings.Contains(got, "address already in use") {
			t.Errorf("port is in use, but the recorded state is %s", got)
		}
	}
	if n := strings.Count(log.String(), "cannot publish port"); n != 1 {
		t.Errorf("the error was logged %d times, want 1:\n%s", n, log.String())
	}
	if err := taken.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got := set(web); strings.Contains(got, "trouble") || !isListening(port) {
			t.Errorf("port is free, but the recorded state is %s", got)
		}
	}
	if got := set(); got != "[]" || isListening(port) {
		t.Errorf("after deleting the Service: recorded state %s, listening = %v", got, isListening(port))
	}
}
