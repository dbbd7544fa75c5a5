package dockersocket

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/client"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// A fixture is a node with the Pod proxy/traefik-1. It is its own Driver and Replica.
type fixture struct {
	*testing.T
	store   *state.Store
	synced  atomic.Bool
	created atomic.Bool
	backlog chan net.Conn // outlives the agent
	server  *Server
	stop    func() // the agent
	client  *http.Client
	started time.Time
	lines   map[string]chan *skeinv1.LogsResponse // by Pod UID
}

var proxyPod = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "proxy", Name: "traefik-1", UID: "uid", Labels: map[string]string{"app": "traefik"}}}

func (f *fixture) Store() *state.Store { return f.store }
func (f *fixture) Synced() bool        { return f.synced.Load() }

func (f *fixture) Sandboxes(context.Context) ([]container.Sandbox, error) {
	return []container.Sandbox{{Pod: "uid", Namespace: "proxy", Name: "traefik-1", Hostname: "gateway"}}, nil
}

func (f *fixture) CreateSocket(context.Context, string) (string, error) {
	f.created.Store(true)
	return "/socket", nil
}

func (f *fixture) ListenSocket(string) (net.Listener, error) {
	if !f.created.Load() {
		return nil, container.ErrNotFound
	}
	closed := make(chan struct{})
	return &pipeListener{backlog: f.backlog, closed: closed, close: sync.OnceFunc(func() { close(closed) })}, nil
}

type pipeListener struct {
	backlog chan net.Conn
	closed  chan struct{}
	close   func()
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

func (l *pipeListener) Close() error {
	l.close()
	return nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	case conn := <-l.backlog:
		return conn, nil
	}
}

func (f *fixture) dial() net.Conn {
	local, remote := net.Pipe()
	f.backlog <- remote
	f.Cleanup(func() { local.Close() })
	return local
}

func (f *fixture) startAgent() {
	f.server = New(Config{Node: "n1", Address: netip.MustParseAddr("192.0.2.1"), Driver: f, Replica: f, Logs: f.podLogs, Logger: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(f.Context())
	var wg sync.WaitGroup
	wg.Go(func() { f.server.Run(ctx) })
	f.stop = func() {
		cancel()
		wg.Wait()
	}
	f.Cleanup(f.stop)
	synctest.Wait()
}

func (f *fixture) commit(op *logv1.Op) {
	f.Helper()
	if err := f.store.Apply(f.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		f.Fatal(err)
	}
	synctest.Wait()
}

func (f *fixture) put(obj object.Object) {
	f.Helper()
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		f.Fatal(err)
	}
	f.commit(op)
}

func (f *fixture) list(namespace string, visible []string, services ...listing.Service) {
	f.Helper()
	f.put(&listing.Listing{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: listing.Name, UID: "listing"}, Visible: visible, Services: services})
}

func service(project, name, address string) listing.Service {
	return listing.Service{Name: name, Address: address, Replicas: 1, Health: listing.Healthy, Created: 1767225600, Containers: []discovery.Container{{
		Project: project, Service: name, Image: name + ":1", NetworkMode: "web", Networks: []discovery.Network{{Name: "web"}},
	}}}
}

func shopWeb() listing.Service {
	s := service("shop", "web", "10.80.0.2")
	c := &s.Containers[0]
	c.Checked = true
	c.Labels = map[string]string{"traefik.enable": "true"}
	c.Ports = []discovery.Port{{Number: 80, Protocol: "tcp", HostPort: 8080}, {Number: 9000, Protocol: "tcp"}}
	return s
}

// run starts a test with an open socket that lists proxy/traefik and shop/web, but not bank/web.
func run(t *testing.T, test func(f *fixture)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, store: state.New(), backlog: make(chan net.Conn, 2*maxConnections), started: time.Now(), lines: map[string]chan *skeinv1.LogsResponse{}}
		f.client = &http.Client{Transport: &http.Transport{
			DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return f.dial(), nil },
		}}
		f.put(proxyPod)
		f.list("bank", nil, service("bank", "web", "10.80.0.3"))
		f.list("shop", nil, shopWeb())
		f.list("proxy", []string{"proxy", "shop"}, service("proxy", "traefik", "10.80.0.1"))

		f.startAgent()
		if _, err := f.server.Open(t.Context(), proxyPod); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		test(f)
	})
}

func (f *fixture) send(method, path string) *http.Response {
	f.Helper()
	req, _ := http.NewRequestWithContext(f.Context(), method, "http://docker"+path, nil)
	res, err := f.client.Do(req)
	if err != nil {
		f.Fatal(err)
	}
	return res
}

func (f *fixture) expect(method, path string, status int, text string) (body []byte) {
	f.Helper()
	res := f.send(method, path)
	defer res.Body.Close()
	body, _ = io.ReadAll(res.Body)
	if res.StatusCode != status || !strings.Contains(string(body), text) {
		f.Errorf("%s %s: got %d %s, want %d with %q", method, path, res.StatusCode, body, status, text)
	}
	return body
}

// listed returns the name, the network mode and the address of each container.
func (f *fixture) listed(query string) (lines []string) {
	f.Helper()
	var list []struct {
		Names           []string
		HostConfig      struct{ NetworkMode string }
		NetworkSettings struct {
			Networks map[string]struct{ IPAddress string }
		}
	}
	if err := json.Unmarshal(f.expect("GET", "/v1.24/containers/json?"+query, 200, "["), &list); err != nil {
		f.Fatal(err)
	}

	for _, c := range list {
		line := fmt.Sprintf("%s %.16s", c.Names[0], c.HostConfig.NetworkMode)
		for _, network := range c.NetworkSettings.Networks {
			line += " " + network.IPAddress
		}
		lines = append(lines, strings.TrimSpace(line))
	}
	return lines
}

const (
	traefikLine = "/proxy-traefik-1 web 10.80.0.1"
	webLine     = "/shop-web-1 web 10.80.0.2"
)

func TestOnlyGrantedNamespacesAreListed(t *testing.T) {
	run(t, func(f *fixture) {
		if got, want := f.listed("all=1"), []string{traefikLine, webLine}; !slices.Equal(got, want) {
			f.Errorf("got %q, want %q", got, want)
		}
		f.expect("GET", "/containers/bank-web-1/json", 404, "No such container")
		f.expect("GET", "/containers/"+hashID("container", "bank", "web", "web", "1")+"/json", 404, "No such container")

		inBank := proxyPod.DeepCopy()
		inBank.Namespace = "bank"
		if _, err := f.server.Open(f.Context(), inBank); err == nil || !strings.Contains(err.Error(), "does not allow the discovery socket") {
			f.Errorf("Open() without a grant: got %v", err)
		}
	})
}

func TestContainerDetails(t *testing.T) {
	run(t, func(f *fixture) {
		id := hashID("container", "shop", "web", "web", "1")
		want := `{"Id": "` + id + `", "Name": "/shop-web-1", "Created": "2026-01-01T00:00:00Z", "Platform": "linux", "Mounts": [],
			"State": {"Status": "running", "Running": true, "Paused": false, "Restarting": false, "Dead": false,
				"StartedAt": "2026-01-01T00:00:00Z", "Health": {"Status": "healthy", "Log": []}},
			"Config": {"Image": "web:1", "Env": [], "ExposedPorts": {"80/tcp": {}, "9000/tcp": {}}, "Labels": {"traefik.enable": "true",
				"com.docker.compose.project": "shop", "com.docker.compose.service": "web",
				"com.docker.compose.container-number": "1", "com.docker.compose.oneoff": "False"}},
			"HostConfig": {"NetworkMode": "web"},
			"NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}], "9000/tcp": null}, "Networks": {"web":
				{"NetworkID": "` + networkID("web") + `", "IPAddress": "10.80.0.2", "GlobalIPv6Address": "", "Aliases": ["shop-web-1", "web"]}}}}`
		decode := func(text []byte) (v any) {
			json.Unmarshal(text, &v)
			return v
		}

		for _, ref := range []string{id, id[:12], "shop-web-1"} {
			if diff := cmp.Diff(decode([]byte(want)), decode(f.expect("GET", "/v1.51/containers/"+ref+"/json", 200, id))); diff != "" {
				f.Errorf("%s (-want +got):\n%s", ref, diff)
			}
		}
	})
}

// Docker's own client library makes the calls of caddy-docker-proxy, which inspects its host name and then
// each of its networks.
func TestProxyFindsItsNetworks(t *testing.T) {
	run(t, func(f *fixture) {
		ctx := f.Context()
		check := func(err error) {
			f.Helper()
			if err != nil {
				f.Fatal(err)
			}
		}
		docker, err := client.New(client.WithHost("tcp://docker"), client.WithHTTPClient(f.client))
		check(err)
		_, err = docker.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true})
		check(err)

		info, err := docker.Info(ctx, client.InfoOptions{})
		check(err)
		if got := info.Info.Swarm.LocalNodeState; got != "inactive" {
			f.Errorf("Swarm is %q, want inactive", got)
		}

		self, err := docker.ContainerInspect(ctx, "gateway", client.ContainerInspectOptions{})
		check(err)
		web, err := docker.NetworkInspect(ctx, self.Container.NetworkSettings.Networks["web"].NetworkID, client.NetworkInspectOptions{})
		check(err)
		networks, err := docker.NetworkList(ctx, client.NetworkListOptions{})
		check(err)
		if self.Container.Name != "/proxy-traefik-1" || len(networks.Items) != 1 || networks.Items[0].ID != web.Network.ID {
			f.Errorf("got the container %s, its network %+v, and the list %+v", self.Container.Name, web.Network, networks.Items)
		}

		containers, err := docker.ContainerList(ctx, client.ContainerListOptions{})
		check(err)
		if got := containers.Items[1].NetworkSettings.Networks["web"]; got.IPAddress.String() != "10.80.0.2" || got.NetworkID != web.Network.ID {
			f.Errorf("got the endpoint %+v", got)
		}
		f.expect("GET", "/networks/other", 404, "network other not found")
	})
}

func TestOtherCallsAreRefused(t *testing.T) {
	run(t, func(f *fixture) {
		for _, call := range []string{
			"POST /containers/create", "POST /v1.45/containers/shop-web-1/stop", "POST /containers/shop-web-1/exec", "POST /containers/json",
			"DELETE /containers/shop-web-1", "DELETE /networks/web", "POST /networks/create", "PUT /containers/shop-web-1/archive",
			"GET /containers/shop-web-1/archive", "GET /containers/shop-web-1/export", "GET /containers/shop-web-1/top", "GET /containers//json",
			"GET /containers/shop-web-1/attach/ws", "GET /images/json", "GET /volumes", "GET /services", "GET /secrets", "GET /", "GET /v1.x/info",
		} {
			method, path, _ := strings.Cut(call, " ")
			f.expect(method, path, 403, "read-only discovery socket")
		}
	})
}

func TestFiltersAndNetworkModes(t *testing.T) {
	run(t, func(f *fixture) {
		stopped := service("shop", "cron", "10.80.0.4")
		stopped.Replicas = 0
		scaled := service("shop", "api", "10.80.1.5")
		scaled.Replicas = 2
		vpn := service("shop", "vpn", "10.80.0.6")
		vpn.Containers = append(vpn.Containers, discovery.Container{Project: "shop", Service: "torrent", Name: "bt", NetworkMode: discovery.ModeShared})
		onHost := func(name, node string) listing.Service {
			s := service("shop", name, node)
			s.Containers[0].NetworkMode = discovery.ModeHost
			s.Containers[0].Networks = []discovery.Network{{Name: "host"}}
			return s
		}
		f.list("shop", nil, scaled, stopped, onHost("here", "192.0.2.1"), onHost("there", "192.0.2.2"), vpn, shopWeb())

		for filters, want := range map[string][]string{
			`{"name": ["api"]}`:            {"/shop-api-1 web 240.1.1.5", "/shop-api-2 web 240.2.1.5"},
			`{"name": ["^/bt$"]}`:          {"/bt container:" + hashID("container", "shop", "vpn", "vpn", "1")[:6]},
			`{"name": ["cron"]}`:           nil,
			`{"status": {"exited": true}}`: {"/shop-cron-1 web"},
			`{"network": ["host"]}`:        {"/shop-here-1 host", "/shop-there-1 default 192.0.2.2"},
			`{"health": ["healthy"]}`:      {webLine},
			`{"label": ["traefik.enable", "com.docker.compose.oneoff"]}`:    {webLine},
			`{"label": {"com.docker.compose.project=proxy": true}}`:         {traefikLine},
			`{"label": ["traefik.enable", "com.docker.compose.project=x"]}`: nil,
		} {
			if got := f.listed("filters=" + url.QueryEscape(filters)); !slices.Equal(got, want) {
				f.Errorf("%s: got %q, want %q", filters, got, want)
			}
		}
		f.expect("GET", "/containers/json?filters="+url.QueryEscape(`{"volume": ["a"]}`), 400, "does not support the filter")
		f.expect("GET", "/containers/json?filters=%7B", 400, "invalid filters")
	})
}

// subscribe returns a function that returns the events since its last call. The last one may be "end".
func (f *fixture) subscribe(query string) func() []string {
	res := f.send("GET", "/events?"+query)
	events := make(chan string, 100)
	go func() {
		defer res.Body.Close()
		for decoder := json.NewDecoder(res.Body); ; {
			var e struct {
				Action string
				Actor  struct{ Attributes map[string]string }
			}
			if decoder.Decode(&e) != nil {
				events <- "end"
				return
			}
			events <- e.Action + " " + e.Actor.Attributes["name"]
		}
	}()

	return func() (list []string) {
		synctest.Wait()
		for len(events) > 0 {
			list = append(list, <-events)
		}
		return list
	}
}

func TestEvents(t *testing.T) {
	run(t, func(f *fixture) {
		events := f.subscribe("filters=" + url.QueryEscape(`{"type": {"container": true, "network": true}, "scope": {"local": true, "swarm": true}}`))
		expect := func(after string, want ...string) {
			f.Helper()
			if got := events(); !slices.Equal(got, want) {
				f.Errorf("after %s: got %q, want %q", after, got, want)
			}
		}
		expect("a change just before the subscription", "start shop-web-1")

		time.Sleep(time.Hour)
		f.list("bank", nil)
		f.list("shop", nil, shopWeb())
		expect("no visible change")

		web := shopWeb()
		web.Health = listing.Unhealthy
		f.list("shop", nil, web)
		expect("a failed check", "health_status: unhealthy shop-web-1")

		web.Containers[0].Labels = nil
		f.list("shop", nil, web)
		expect("a change of labels", "start shop-web-1")

		f.list("proxy", []string{"proxy"}, service("proxy", "traefik", "10.80.0.1"))
		expect("a change of the grant", "die shop-web-1", "destroy shop-web-1")

		f.stop()
		expect("the agent's stop", "end")
	})
}

func TestRequestWaitsForTheNextAgent(t *testing.T) {
	run(t, func(f *fixture) {
		f.stop()
		listed := make(chan []string)
		go func() { listed <- f.listed("") }()
		time.Sleep(time.Minute)

		f.startAgent() // it reaches no voter
		if got, want := <-listed, []string{traefikLine, webLine}; !slices.Equal(got, want) {
			f.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestMissingDataIsNoEmptyList(t *testing.T) {
	run(t, func(f *fixture) {
		events := f.subscribe("")
		events()

		f.commit(object.Delete(object.ListingKey("proxy"), object.AnyVersion))
		if got := events(); !slices.Equal(got, []string{"end"}) {
			f.Errorf("got the events %q, want only the end of the stream", got)
		}
		f.expect("GET", "/containers/json", 503, "has not received the list")

		f.synced.Store(true)
		f.expect("GET", "/containers/json", 403, "does not allow the discovery socket")
	})
}

func TestClientsAreBounded(t *testing.T) {
	run(t, func(f *fixture) {
		var streams []*http.Response
		for range maxStreams {
			streams = append(streams, f.send("GET", "/events"))
		}
		f.expect("GET", "/events", 429, "streams")
		f.expect("GET", "/_ping", 200, "OK")
		for _, res := range streams {
			res.Body.Close()
		}
		synctest.Wait()

		// Half of these clients send nothing, and the others never read.
		for i := range maxConnections {
			conn := f.dial()
			if i%2 == 0 {
				io.WriteString(conn, "GET /containers/json HTTP/1.1\r\nHost: docker\r\n\r\n")
			}
		}
		synctest.Wait()
		start := time.Now()
		f.expect("GET", "/_ping", 200, "OK")
		if waited := time.Since(start); waited != readTimeout {
			f.Errorf("a further client has waited for %v, want %v", waited, readTimeout)
		}

		conn := f.dial()
		go io.WriteString(conn, "GET /_ping HTTP/1.1\r\nHost: docker\r\nX: "+strings.Repeat("x", 2*maxHeaderBytes)+"\r\n\r\n")
		if res, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || res.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			f.Errorf("a large header: got %v, %v", res, err)
		}
		conn.Close()

		time.Sleep(time.Minute)
		start = time.Now()
		for range requestBurst + requestRate {
			f.expect("HEAD", "/_ping", 200, "")
		}
		if took := time.Since(start).Round(100 * time.Millisecond); took != time.Second {
			f.Errorf("the requests beyond the burst have taken %v, want 1s", took)
		}
	})
}
