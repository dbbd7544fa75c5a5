package api_test

import (
	"bufio"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/websocket"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const kubeConfigMaps = "/api/v1/namespaces/default/configmaps"

// kubeCluster is a leader and another node, which knows the leader as n2.
type kubeCluster struct {
	leader, other *apitest.World
	peers         *fakePeers
	token         string
	client        *apitest.KubeClient // connected to the other node
}

// newKubeCluster returns a cluster whose other node has no vote.
func newKubeCluster(t *testing.T) *kubeCluster {
	t.Helper()
	c := &kubeCluster{leader: apitest.New(t), other: apitest.Start(t)}
	token, err := c.leader.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	base := &http.Transport{Protocols: new(http.Protocols)}
	base.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(base.CloseIdleConnections)
	c.peers = &fakePeers{handlers: map[string]*httptest.Server{}, base: base}
	c.addPeer("n2", c.leader.Server.KubePeerHandler())
	c.other.Consensus.SetLeader("n2")
	c.other.Server.Cfg.Name = "n9"
	c.other.Server.Cfg.Peers = c.peers
	c.token = token.GetToken()
	c.client = c.other.Kube(c.token)
	return c
}

// promoteOther makes the other node a follower that is up to date.
func (c *kubeCluster) promoteOther() {
	c.other.Server.Cfg.Name = "n1"
	c.other.Consensus.SetLeader("n1")
	token, err := object.DecodeAny(c.leader.Consensus.Store().List(object.KindToken, "", "")[0])
	if err != nil {
		c.other.T.Fatal(err)
	}
	c.other.Put(token)
	c.other.Consensus.SetLeader("n2")
}

func (c *kubeCluster) addPeer(name string, h http.Handler) *httptest.Server {
	srv := httptest.NewUnstartedServer(h)
	srv.Config.Protocols = new(http.Protocols)
	srv.Config.Protocols.SetUnencryptedHTTP2(true)
	srv.Start()
	c.leader.T.Cleanup(func() {
		srv.CloseClientConnections()
		srv.Close()
	})
	c.peers.handlers[name] = srv
	return srv
}

func TestKubeNonVoterForwards(t *testing.T) {
	c := newKubeCluster(t)
	c.client.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(201)
	c.client.Do("POST", kubeConfigMaps, `{metadata: {name: large}, data: {k: `+strings.Repeat("x", 200<<10)+`}}`).Want(201)
	c.client.Do("GET", kubeConfigMaps, "").Want(200, `"name":"a"`, `"name":"large"`)
	c.client.Do("GET", kubeConfigMaps+"/b", "").Want(404, `configmaps \"b\" not found`)
	c.client.Do("GET", "/apis/apps/v1", "").Want(200, "deployments/scale")
	c.client.Do("GET", kubeConfigMaps, "", "Authorization", "Bearer x").Want(401, `"kind":"Status"`)
}

func TestKubeForwardsWebSocket(t *testing.T) {
	c := newKubeCluster(t)
	dial := func(path string) (*websocket.Conn, error) {
		cfg, err := websocket.NewConfig("ws"+strings.TrimPrefix(c.client.Config.Host, "http")+path, "http://localhost")
		if err != nil {
			t.Fatal(err)
		}
		cfg.Protocol = []string{"base64url.bearer.authorization.k8s.io." + base64.RawURLEncoding.EncodeToString([]byte(c.token)), "base64.binary.k8s.io"}
		return cfg.DialContext(t.Context())
	}
	ws, err := dial(kubeConfigMaps + "?watch=true")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ws.Close() }() // the test is over
	c.client.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(201)
	var event string
	if err := websocket.Message.Receive(ws, &event); err != nil || !strings.Contains(event, `"ADDED"`) {
		t.Errorf("Receive() = %q, %v; want an ADDED event", event, err)
	}
	c.client.Do("GET", kubeConfigMaps+"?watch=true&fieldSelector=a=b", "", "Connection", "Upgrade", "Upgrade", "websocket").Want(400, "field label not supported")
}

func TestKubeRepeatsWriteThatHadNoEffect(t *testing.T) {
	for name, oldLeader := range map[string]func(c *kubeCluster){
		"connection refused": func(c *kubeCluster) { c.addPeer("n3", http.NotFoundHandler()).Close() },
		"stepped down": func(c *kubeCluster) {
			old := apitest.Start(c.leader.T)
			old.Consensus.SetLeader("")
			c.addPeer("n3", old.Server.KubePeerHandler())
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newKubeCluster(t)
			oldLeader(c)
			c.other.Consensus.SetLeader("n3")
			base := c.peers.base
			c.peers.base = roundTripFunc(func(r *http.Request) (*http.Response, error) {
				resp, err := base.RoundTrip(r)
				if c.other.Consensus.Leader() == "n3" {
					if err == nil { // read the response before the election cancels the request
						body, _ := io.ReadAll(resp.Body)
						resp.Body = io.NopCloser(strings.NewReader(string(body)))
					}
					c.other.Consensus.SetLeader("n2")
				}
				return resp, err
			})
			c.client.Do("POST", kubeConfigMaps, `{metadata: {name: a}, data: {k: v}}`).Want(201, `"k":"v"`)
		})
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// A leader that never responds must not hold a request beyond the next election.
func TestKubeAbandonsSilentLeader(t *testing.T) {
	for method, want := range map[string]int{"GET": 200, "POST": 504} {
		t.Run(method, func(t *testing.T) {
			c := newKubeCluster(t)
			c.addPeer("n3", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				c.other.Consensus.SetLeader("n2")
				<-r.Context().Done()
			}))
			c.other.Consensus.SetLeader("n3")
			c.client.Do(method, kubeConfigMaps, `metadata: {name: a}`).Want(want)
			c.client.Do("GET", kubeConfigMaps+"/a", "").Want(404)
		})
	}
}

func TestKubeWriteOutlastsLateHeartbeat(t *testing.T) {
	c := newKubeCluster(t)
	c.addPeer("n2", afterLateHeartbeat(c.other, c.leader.Server.KubePeerHandler()))

	c.client.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(201)
}

func TestKubeAbandonsWriteWithoutElection(t *testing.T) {
	c := newKubeCluster(t)
	c.addPeer("n2", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		c.other.Consensus.SetLeader("")
		<-r.Context().Done()
	}))

	c.client.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(504, "may or may not have been applied")
}

func TestKubeForwardedWatchEndsCleanly(t *testing.T) {
	c := newKubeCluster(t)
	c.client.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(201)
	events := bufio.NewReader(c.client.Open("GET", kubeConfigMaps+"?watch=true", "").Body)
	if _, err := events.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	c.peers.handlers["n2"].CloseClientConnections()
	if line, err := events.ReadString('\n'); !errors.Is(err, io.EOF) {
		t.Errorf("ReadString() after the leader's failure = %q, %v; want EOF", line, err)
	}
}

func TestKubeOldLeaderIsNotMistakenForMissingObject(t *testing.T) {
	c := newKubeCluster(t)
	c.addPeer("n2", http.NotFoundHandler())
	c.client.Do("GET", kubeConfigMaps+"/a", "").Want(503, "finish the upgrade")
}

func TestKubeFollowerReadsAreConsistent(t *testing.T) {
	c := newKubeCluster(t)
	c.promoteOther()
	var forwarded atomic.Int32
	peer := c.leader.Server.KubePeerHandler()
	c.addPeer("n2", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "configmaps") {
			forwarded.Add(1)
		}
		peer.ServeHTTP(w, r)
	}))

	c.client.Do("GET", kubeConfigMaps+"/a", "").Want(404)
	c.leader.Kube("").Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(201)
	c.client.Do("GET", kubeConfigMaps+"/a?resourceVersion=0", "").Want(404)
	if n := forwarded.Load(); n != 0 {
		t.Errorf("the follower forwarded %d reads that it can serve", n)
	}
	c.client.Do("GET", kubeConfigMaps+"/a", "").Want(200)
}

func TestKubeFollowerKnowsNewKinds(t *testing.T) {
	c := newKubeCluster(t)
	c.promoteOther()
	const dials = "/apis/example.test/v1/namespaces/default/dials"
	c.client.Do("GET", dials, "").Want(404)
	c.leader.Kube("").Do("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{metadata: {name: dials.example.test}, spec: {
  group: example.test, scope: Namespaced, names: {plural: dials, kind: Dial},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`).Want(201)
	// The follower never receives the definition.
	for _, path := range []string{"/apis", "/apis/example.test/v1", "/openapi/v3", dials + "?resourceVersion=0"} {
		c.client.Do("GET", path, "").Want(200, "example.test")
	}
	c.client.Do("POST", dials, `{apiVersion: example.test/v1, kind: Dial, metadata: {name: a}}`).Want(201)
}

func TestKubeFollowerDoesNotForwardToFormerLeader(t *testing.T) {
	c := newKubeCluster(t)
	c.promoteOther()
	c.addPeer("n3", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if c.other.Consensus.Leader() != "n3" {
			t.Errorf("the former leader received %s", r.URL.Path)
			return
		}
		c.other.Consensus.SetLeader("n2")
		<-r.Context().Done()
	}))
	c.other.Consensus.SetLeader("n3")
	c.client.Do("GET", kubeConfigMaps, "").Want(200)
}

func TestKubeWithoutLeader(t *testing.T) {
	c := newKubeCluster(t)
	c.leader.Consensus.SetLeader("")
	srv := httptest.NewServer(c.leader.Server.KubePeerHandler()) // does not wait for an election
	defer srv.Close()
	c.client.Config.Host = srv.URL + "/kubernetes"
	c.client.Do("GET", kubeConfigMaps, "").Want(503, "no leader")
	c.client.Do("GET", kubeConfigMaps+"?watch=true&resourceVersion=0", "").Want(503)
	c.client.Do("POST", kubeConfigMaps, `metadata: {name: a}`).Want(503, "nothing was changed")
	c.client.Do("GET", kubeConfigMaps+"?resourceVersion=0", "").Want(200)
	c.client.Do("GET", "/api/v1", "").Want(200)

	anonymous := c.leader.Kube("none")
	anonymous.Do("GET", "/livez", "").Want(200)
	anonymous.Do("GET", "/readyz", "").Want(503)
}
