package api_test

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// others are peers of which each has a handler.
type others struct {
	apitest.NoPeers
	handlers map[string]*httptest.Server
	base     http.RoundTripper
}

func (o *others) Transport() http.RoundTripper { return o }

func (o *others) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Host = strings.TrimPrefix(o.handlers[r.URL.Host].URL, "http://")
	return o.base.RoundTrip(r)
}

// newFollower returns an agent that is no leader, and passes calls on to w's as n2.
func newFollower(w *apitest.World) *apitest.World {
	w.T.Helper()
	follower := apitest.Start(w.T)
	follower.Consensus.SetLeader("n2")
	srv := httptest.NewUnstartedServer(w.Server.Socket())
	srv.Config.Protocols = new(http.Protocols)
	srv.Config.Protocols.SetUnencryptedHTTP2(true)
	srv.Start()
	w.T.Cleanup(srv.Close)
	base := &http.Transport{Protocols: srv.Config.Protocols}
	w.T.Cleanup(base.CloseIdleConnections)
	follower.Server.Cfg.Peers = &others{handlers: map[string]*httptest.Server{"n2": srv}, base: base}
	follower.Root = follower.Client(follower.Server.Socket(), "")
	return follower
}

// Whoever is refused has more to say, and waits for the answer before.
func TestARefusalOfAStreamComesThroughAnotherAgent(t *testing.T) {
	asked := newFollower(apitest.New(t))
	asked.Consensus.Behind = true // else it answers by itself
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	_, err := asked.Exec(ctx, asked.Root, "nobody").Receive()
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}

// The leader is asked only up to where the log is agreed on, and not even that has
// to work.
func TestACallIntoAPodNeedsNoLeader(t *testing.T) {
	leader := apitest.New(t)
	asked := newFollower(leader)
	asked.RunPod("web")
	asked.Consensus.SetLeader("n2")
	for _, gone := range []bool{false, true} {
		if gone {
			asked.Server.Cfg.Peers.(*others).handlers["n2"].Close()
		}
		ctx, cancel := context.WithCancel(t.Context())
		stream := asked.Exec(ctx, asked.Client(asked.Server.Socket(), ""), "web")
		msg, err := stream.Receive()
		if err != nil || string(msg.GetStdout()) != "hello" {
			t.Errorf("the leader is gone: %t: %v, %v", gone, msg, err)
		}
		asked.Consensus.SetLeader("n3") // which ends nothing
		if err := stream.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Stdin{Stdin: []byte("x")}}); err != nil {
			t.Fatal(err)
		}
		if msg, err := stream.Receive(); err != nil || string(msg.GetStdout()) != "x" {
			t.Errorf("after another leads: %v, %v", msg, err)
		}
		asked.Consensus.SetLeader("n2")
		cancel()
		_ = stream.Close() // it tells of the cancellation
	}
}

func TestATerminalEndsWithItsToken(t *testing.T) {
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
		person := w.Client(w.Server.People(), token.GetToken())
		terminal := w.Exec(t.Context(), person, "web")
		watch, err := person.Watch(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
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

// floods are Pods whose programs leave somebody behind that goes on to write.
type floods struct {
	backend.Pods
	ended chan struct{}
}

func (f floods) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	go func() {
		chunk := make([]byte, 32<<10)
		_, _ = rand.Read(chunk) // zeros would be compressed, and fill no window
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

func TestACallEndsWithItsTokenWhoeverStandsStill(t *testing.T) {
	w := apitest.New(t)
	w.RunPod("web")
	program := floods{ended: make(chan struct{})}
	w.Server.Cfg.Pods = program
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	returned := make(chan struct{})
	people := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		w.Server.People().ServeHTTP(rw, r)
		close(returned)
	})
	if _, err := w.Exec(t.Context(), w.Client(people, token.GetToken()), "web").Receive(); err != nil { // and reads no more
		t.Fatal(err)
	}
	if _, err := w.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: token.GetId()}); err != nil {
		t.Fatal(err)
	}
	late := time.After(20 * time.Second)
	for what, ended := range map[string]<-chan struct{}{"writes to it": program.ended, "serves it": returned} {
		select {
		case <-ended:
		case <-late:
			t.Fatalf("somebody still %s", what)
		}
	}
}
