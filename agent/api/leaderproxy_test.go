package api_test

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fakePeers routes requests for each peer to a test server.
type fakePeers struct {
	apitest.NoPeers
	handlers map[string]*httptest.Server
	base     http.RoundTripper
}

func (o *fakePeers) Transport() http.RoundTripper { return o }

func (o *fakePeers) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Host = strings.TrimPrefix(o.handlers[r.URL.Host].URL, "http://")
	return o.base.RoundTrip(r)
}

// newFollower returns a follower that forwards calls to w, which it knows as n2.
func newFollower(w *apitest.World) *apitest.World {
	w.T.Helper()
	follower := apitest.Start(w.T)
	follower.Consensus.SetLeader("n2")
	srv := httptest.NewUnstartedServer(w.Server.SocketHandler())
	srv.Config.Protocols = new(http.Protocols)
	srv.Config.Protocols.SetUnencryptedHTTP2(true)
	srv.Start()
	w.T.Cleanup(srv.Close)
	base := &http.Transport{Protocols: srv.Config.Protocols}
	w.T.Cleanup(base.CloseIdleConnections)
	follower.Server.Cfg.Peers = &fakePeers{handlers: map[string]*httptest.Server{"n2": srv}, base: base}
	follower.Root = follower.Client(follower.Server.SocketHandler(), "")
	return follower
}

// The leader's error must reach the client while the client's request stream is still open.
func TestForwardedStreamReturnsError(t *testing.T) {
	follower := newFollower(apitest.New(t))
	follower.Consensus.Behind = true // otherwise the follower serves the call itself
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	_, err := follower.Exec(ctx, follower.Root, "nobody").Receive()
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}

// crashedLeader breaks every connection. The election follows a moment later.
type crashedLeader struct {
	apitest.NoPeers
	elect func()
}

func (c crashedLeader) Transport() http.RoundTripper { return c }

func (c crashedLeader) RoundTrip(*http.Request) (*http.Response, error) {
	time.AfterFunc(50*time.Millisecond, c.elect)
	return nil, syscall.ECONNRESET
}

func TestReadSurvivesLeaderCrash(t *testing.T) {
	w := apitest.New(t)
	w.Consensus.SetLeader("n2")
	w.Server.Cfg.Peers = crashedLeader{elect: func() { w.Consensus.SetLeader("n1") }}
	if _, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes"}); err != nil {
		t.Errorf("Get() = %v, want an answer from the next leader", err)
	}
}

// afterLateHeartbeat makes follower lose sight of the leader n2 for a moment, and then calls next.
func afterLateHeartbeat(follower *apitest.World, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		follower.Consensus.SetLeader("")
		time.Sleep(50 * time.Millisecond) // time to cancel the request by mistake
		follower.Consensus.SetLeader("n2")
		next.ServeHTTP(w, r)
	})
}

func TestWriteOutlastsLateHeartbeat(t *testing.T) {
	c := newKubeCluster(t)
	c.addPeer("n2", afterLateHeartbeat(c.other, c.leader.Server.SocketHandler()))
	client := c.other.Client(c.other.Server.SocketHandler(), "")

	if _, err := client.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "view"}); err != nil {
		t.Errorf("CreateToken() = %v, want the leader's answer", err)
	}
}

// electionSpy records whether a call has waited for a new leader.
type electionSpy struct {
	backend.Consensus
	awaited atomic.Bool
}

func (e *electionSpy) LeaderChanged() <-chan struct{} {
	e.awaited.Store(true)
	return e.Consensus.LeaderChanged()
}

// Health checks call Version, and their timeout may be shorter than an election.
func TestVersionDoesNotAwaitLeader(t *testing.T) {
	w := apitest.New(t)
	w.Consensus.SetLeader("")
	spy := &electionSpy{Consensus: w.Consensus}
	w.Server.Cfg.Consensus = spy
	if _, err := w.Root.Version(t.Context(), &skeinv1.VersionRequest{}); err != nil {
		t.Fatal(err)
	}
	if spy.awaited.Load() {
		t.Error("Version waited for an election")
	}
}

// A follower serves exec itself. It only asks the leader for the commit index, and exec succeeds
// even if that request fails.
func TestExecWithoutLeader(t *testing.T) {
	leader := apitest.New(t)
	follower := newFollower(leader)
	follower.RunPod("web")
	follower.Consensus.SetLeader("n2")
	for _, leaderDown := range []bool{false, true} {
		if leaderDown {
			follower.Server.Cfg.Peers.(*fakePeers).handlers["n2"].Close()
		}
		ctx, cancel := context.WithCancel(t.Context())
		stream := follower.Exec(ctx, follower.Client(follower.Server.SocketHandler(), ""), "web")
		msg, err := stream.Receive()
		if err != nil || string(msg.GetStdout()) != "hello" {
			t.Errorf("Receive() with leader down = %t: got %v, %v; want output hello", leaderDown, msg, err)
		}
		follower.Consensus.SetLeader("n3") // must not interrupt the call
		if err := stream.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Stdin{Stdin: []byte("x")}}); err != nil {
			t.Fatal(err)
		}
		if msg, err := stream.Receive(); err != nil || string(msg.GetStdout()) != "x" {
			t.Errorf("Receive() after a leader change: got %v, %v; want output x", msg, err)
		}
		follower.Consensus.SetLeader("n2")
		cancel()
		_ = stream.Close() // returns the cancellation error
	}
}

func TestStreamsEndWhenTokenInvalid(t *testing.T) {
	w := apitest.New(t)
	advance := w.StopClock() // the token must not expire before the calls are open
	w.RunPod("web")
	for _, expires := range []bool{false, true} {
		req := &skeinv1.CreateTokenRequest{Role: "edit"}
		if expires {
			req.TtlMs = 1500
		}
		token, err := w.Root.CreateToken(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		client := w.Client(w.Server.ClientHandler(), token.GetToken())
		terminal := w.Exec(t.Context(), client, "web")
		watch, err := client.Watch(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := terminal.Receive(); err != nil {
			t.Fatal(err)
		}
		if _, err := watch.Receive(); err != nil {
			t.Fatal(err)
		}
		if expires {
			advance(2 * time.Second)
		} else if _, err := w.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: token.GetId()}); err != nil {
			t.Fatal(err)
		}
		_, err = terminal.Receive()
		apitest.WantError(t, err, connect.CodeUnauthenticated, backend.ExitDenied)
		for err = nil; err == nil; {
			_, err = watch.Receive()
		}
		apitest.WantError(t, err, connect.CodeUnauthenticated, backend.ExitDenied)
	}
}

// floodingPods runs commands that leave behind a background writer.
type floodingPods struct {
	backend.Pods
	ended chan struct{}
}

func (f floodingPods) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	go func() {
		chunk := make([]byte, 32<<10)
		_, _ = rand.Read(chunk) // zeros would compress and never fill the flow-control window
		for {
			if _, err := req.Stdout.Write(chunk); err != nil {
				close(f.ended)
				return
			}
		}
	}()
	<-ctx.Done()
	return 0, ctx.Err()
}

func TestRevokedTokenEndsStalledCall(t *testing.T) {
	w := apitest.New(t)
	w.RunPod("web")
	program := floodingPods{ended: make(chan struct{})}
	w.Server.Cfg.Pods = program
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	returned := make(chan struct{})
	handler := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		w.Server.ClientHandler().ServeHTTP(rw, r)
		close(returned)
	})
	if _, err := w.Exec(t.Context(), w.Client(handler, token.GetToken()), "web").Receive(); err != nil { // then stop reading
		t.Fatal(err)
	}
	if _, err := w.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: token.GetId()}); err != nil {
		t.Fatal(err)
	}
	timeout := time.After(20 * time.Second)
	for name, ended := range map[string]<-chan struct{}{"writer": program.ended, "handler": returned} {
		select {
		case <-ended:
		case <-timeout:
			t.Fatalf("the %s is still running", name)
		}
	}
}
