package api_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestCallLimitPerIdentity(t *testing.T) {
	w := apitest.New(t)
	tokens := make([]string, 2)
	for i := range tokens {
		out, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "view"})
		if err != nil {
			t.Fatal(err)
		}
		tokens[i] = out.GetToken()
	}
	greedy := w.Client(w.Server.ClientHandler(), tokens[0])
	if _, err := greedy.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"}); err != nil {
		t.Fatal(err)
	}
	c, err := w.Server.TokenCaller(tokens[0])
	if err != nil {
		t.Fatal(err)
	}
	for range api.MaxCalls {
		if !w.Server.CallLimit().Acquire(c.Name) {
			t.Fatal("Acquire() = false below the limit, want true")
		}
	}
	_, err = greedy.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
	apitest.WantError(t, err, connect.CodeResourceExhausted, backend.ExitFailed)
	if _, err := w.Client(w.Server.ClientHandler(), tokens[1]).Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"}); err != nil {
		t.Errorf("another client was rejected: %v", err)
	}
	for range api.MaxCalls {
		w.Server.CallLimit().Release(c.Name)
	}
	if _, err := greedy.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"}); err != nil {
		t.Errorf("Get() after all calls finished: %v, want success", err)
	}
	if n := w.Server.CallLimit().Identities(); n > 1 {
		t.Errorf("%d identities are still tracked, want at most 1", n)
	}
}

func TestOversizedMessageIsRejected(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; skipped with -short")
	}
	w := apitest.New(t)
	_, err := w.Apply(string(make([]byte, api.MaxManifestMessage+1)))
	if connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("oversized message: got %v, want ResourceExhausted", err)
	}
	_, err = w.Root.Patch(t.Context(), &skeinv1.PatchRequest{MergePatch: make([]byte, api.MaxMessage+1)})
	if connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("oversized message without a manifest: got %v, want ResourceExhausted", err)
	}
	_, err = w.Apply(apitest.WebManifest + "#" + string(make([]byte, 17<<20)))
	apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	if rows := w.Consensus.Store().List(object.KindDeployment, "", ""); len(rows) != 0 {
		t.Errorf("%d Deployments were created, want 0", len(rows))
	}
}

func TestCallLimitsAreIndependent(t *testing.T) {
	w := apitest.New(t)
	for path, want := range map[string]*api.CallLimit{
		skeinv1connect.InsideServicePortForwardProcedure: w.Server.TunnelLimit(),
		skeinv1connect.ClusterServiceLogsProcedure:       w.Server.StreamLimit(),
		skeinv1connect.ClusterServiceGetProcedure:        w.Server.CallLimit(),
	} {
		if got := w.Server.LimitFor(path); got != want {
			t.Errorf("%s counts against the wrong limit", path)
		}
	}
	for range api.MaxTunnels {
		if !w.Server.TunnelLimit().Acquire("root@n1") {
			t.Fatal("Acquire() = false below the limit, want true")
		}
	}
	if w.Server.TunnelLimit().Acquire("root@n1") {
		t.Error("Acquire() = true at the limit, want false")
	}
	if _, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"}); err != nil {
		t.Errorf("%d port-forward connections block other calls: %v", api.MaxTunnels, err)
	}
}
