package api_test

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// awaitedElection holds an election as soon as a call waits for one.
type awaitedElection struct {
	backend.Consensus
	elect func()
}

func (e awaitedElection) LeaderChanged() <-chan struct{} {
	changed := e.Consensus.LeaderChanged()
	e.elect()
	return changed
}

// newSuccessor returns a voter that has lost its leader, and a token that the leader created. The
// voter is elected when a call waits. It then applies the token, unless the token was lost.
func newSuccessor(t *testing.T, role string, lost bool) (successor *apitest.World, token string) {
	t.Helper()
	old := apitest.New(t)
	created, err := old.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		t.Fatal(err)
	}
	stored, err := object.DecodeAny(old.Consensus.Store().List(object.KindToken, "", "")[0])
	if err != nil {
		t.Fatal(err)
	}

	w := apitest.Start(t)
	w.Consensus.SetLeader("")
	elect := sync.OnceFunc(func() {
		w.Consensus.SetLeader("n1")
		if !lost {
			w.Put(stored)
		}
	})
	w.Server.Cfg.Consensus = awaitedElection{w.Consensus, elect}
	return w, created.GetToken()
}

func TestNewLeaderVerifiesWaitingCall(t *testing.T) {
	get := func(w *apitest.World, token string) error {
		return apitest.ErrorOf(w.Client(w.Server.ClientHandler(), token).Get(w.T.Context(), &skeinv1.GetRequest{Kind: "nodes"}))
	}

	t.Run("read", func(t *testing.T) {
		w, token := newSuccessor(t, "view", false)
		if err := get(w, token); err != nil {
			t.Errorf("Get() = %v, want an answer", err)
		}
	})
	t.Run("unknown token", func(t *testing.T) {
		w, token := newSuccessor(t, "view", true)
		apitest.WantError(t, get(w, token), connect.CodeUnauthenticated, backend.ExitDenied)
	})
	t.Run("role too low", func(t *testing.T) {
		w, token := newSuccessor(t, "view", false)
		_, err := w.Client(w.Server.ClientHandler(), token).CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "admin"})
		apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	})
	t.Run("forwarded", func(t *testing.T) {
		w, token := newSuccessor(t, "view", false)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, api.PathCaller+"?path=/version", http.NoBody)
		r.Header.Set("Authorization", "Bearer "+token)
		resp := httptest.NewRecorder()
		w.Server.CallerHandler().ServeHTTP(resp, r)
		if got := resp.Header().Get("Skein-Allowed"); got != "true" {
			t.Errorf("got status %d and the decision %q, want true", resp.Code, got)
		}
	})
	t.Run("Kubernetes write", func(t *testing.T) {
		w, token := newSuccessor(t, "admin", false)
		w.Kube(token).Do("POST", kubeConfigMaps, `{metadata: {name: a}, data: {k: v}}`).Want(201, `"k":"v"`)
	})
	t.Run("impersonation", func(t *testing.T) {
		w, token := newSuccessor(t, "admin", false)
		w.Kube(token).Do("GET", kubeConfigMaps, "", "Impersonate-User", "nobody").Want(403, "nobody")
	})
}
