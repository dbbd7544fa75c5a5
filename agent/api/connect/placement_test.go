package connect_test

import (
	"errors"
	"io"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestPlacementIsLimitedToTheCallersNamespace(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.WebManifest); err != nil {
		t.Fatal(err)
	}
	w.Placement.Uneven = []state.Key{{Kind: object.KindDeployment, Namespace: "default", Name: "web"}, {Kind: object.KindDeployment, Namespace: "bank", Name: "ledger"}}
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit", Namespace: "default"})
	if err != nil {
		t.Fatal(err)
	}
	client := skeinv1connect.NewPlacementServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
	_, err = client.PredictFailover(t.Context(), &skeinv1.PredictFailoverRequest{})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)

	named := func(kind, namespace, name string) *skeinv1.RebalanceRequest {
		return &skeinv1.RebalanceRequest{Namespace: "default", Workloads: []*skeinv1.ObjectRef{{Kind: kind, Namespace: namespace, Name: name}}}
	}
	for _, tt := range []struct {
		req  *skeinv1.RebalanceRequest
		want connect.Code // 0 means that only web moves
	}{
		{&skeinv1.RebalanceRequest{Namespace: "default"}, 0},
		{named("deploy", "", "web"), 0},
		{&skeinv1.RebalanceRequest{}, connect.CodePermissionDenied},
		{&skeinv1.RebalanceRequest{Namespace: "bank", DryRun: true}, connect.CodePermissionDenied},
		{named("deploy", "bank", "ledger"), connect.CodePermissionDenied},
		{named("deploy", "", "missing"), connect.CodeNotFound},
		{named("job", "", "web"), connect.CodeInvalidArgument},
	} {
		var moved []string
		stream, err := client.Rebalance(t.Context(), tt.req)
		for err == nil {
			var m *skeinv1.RebalanceResponse
			if m, err = stream.Receive(); err == nil {
				moved = append(moved, m.GetWorkload().GetName())
			}
		}
		if tt.want == 0 && (!errors.Is(err, io.EOF) || strings.Join(moved, " ") != "web") || tt.want != 0 && (connect.CodeOf(err) != tt.want || len(moved) > 0) {
			t.Errorf("Rebalance(%v) moved %q and returned %v, want code %d", tt.req, moved, err, tt.want)
		}
	}
}

func TestSurvivalCheckOmitsObjectsThatTheCallerCannotGet(t *testing.T) {
	w := apitest.New(t)
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	w.MustApply(apitest.WebManifest)
	request := &skeinv1.CheckSurvivalRequest{Objects: []*skeinv1.ObjectRef{{Kind: "deployment", Name: "web"}, {Kind: "deployment", Name: "missing"}}}

	for namespace, want := range map[string][2]string{
		"":        {"Deployment web", "skein doctor failover"},
		"default": {"Deployment web", ""},
		"shop":    {"", ""},
	} {
		token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit", Namespace: namespace})
		if err != nil {
			t.Fatal(err)
		}
		client := skeinv1connect.NewPlacementServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
		resp, err := client.CheckSurvival(t.Context(), request)
		if got := [2]string{resp.GetSummary(), resp.GetFix()}; err != nil || got != want {
			t.Errorf("with a token for namespace %q: got %q, %v; want %q", namespace, got, err, want)
		}
	}

	client := skeinv1connect.NewPlacementServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	_, err := client.CheckSurvival(t.Context(), &skeinv1.CheckSurvivalRequest{Objects: []*skeinv1.ObjectRef{{Kind: "podz", Name: "web"}}})
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("with an unknown kind: got %v, want InvalidArgument", err)
	}
}

func TestPredictFailoverOfUnknownNode(t *testing.T) {
	w := apitest.New(t)
	client := skeinv1connect.NewPlacementServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	_, err := client.PredictFailover(t.Context(), &skeinv1.PredictFailoverRequest{Nodes: []string{"n1", "n9"}})
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}

func TestSharedNodeIsANote(t *testing.T) {
	w := apitest.New(t)
	w.Placement.Notes = []string{"all replicas are on n1"}
	resp, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if _, notes, _ := strings.Cut(resp.GetText(), "Notes:"); err != nil || !strings.Contains(notes, w.Placement.Notes[0]) {
		t.Errorf("Status() = %q, %v; want a note", resp.GetText(), err)
	}
}
