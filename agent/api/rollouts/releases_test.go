package rollouts_test

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// userEcho answers with the name of the user that a release would record.
type userEcho struct{ backend.Releases }

func (userEcho) RecordRelease(_ context.Context, user string, _ *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	return &skeinv1.RecordReleaseResponse{HeldBy: user}, nil
}

func TestReleaseHasUserOfToken(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Releases = userEcho{}
	record := func(role string) (*skeinv1.RecordReleaseResponse, error) {
		token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role, Description: "ci"})
		if err != nil {
			t.Fatal(err)
		}
		client := skeinv1connect.NewRolloutServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
		return client.RecordRelease(t.Context(), &skeinv1.RecordReleaseRequest{Id: "a"})
	}

	if resp, err := record("edit"); err != nil || resp.GetHeldBy() != "ci" {
		t.Errorf("with the edit role, RecordRelease = %v, %v; want the user ci", resp, err)
	}
	if _, err := record("view"); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("with the view role, RecordRelease = %v, want a denial", err)
	}
}

func (userEcho) SubmitRelease(context.Context, releases.SubmitRequest) (*skeinv1.SubmitReleaseResponse, error) {
	return nil, backend.BadRequest("the leader has the release")
}

func TestCallsOfOldCLIsAreRefused(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Releases = userEcho{}
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	client := skeinv1connect.NewRolloutServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))

	record := func(step skeinv1.ReleaseStep, changes bool) error {
		return apitest.ErrorOf(client.RecordRelease(t.Context(), &skeinv1.RecordReleaseRequest{Id: "a", Step: step, Changes: changes}))
	}
	submit := func(base string, dryRun bool) error {
		apply := &skeinv1.ApplyRequest{Namespace: "default", DryRun: dryRun}
		return apitest.ErrorOf(client.SubmitRelease(t.Context(), &skeinv1.SubmitReleaseRequest{Id: "a", Base: base, Apply: apply}))
	}
	for name, tt := range map[string]struct {
		err     error
		refused bool
	}{
		"0.5.0 begins a release":     {record(skeinv1.ReleaseStep_RELEASE_STEP_BEGIN, false), true},
		"0.5.0 ends a release":       {record(skeinv1.ReleaseStep_RELEASE_STEP_END, true), true},
		"0.6.0 submits a release":    {submit("", false), true},
		"0.7.0 reserves":             {record(skeinv1.ReleaseStep_RELEASE_STEP_HOLD, false), false},
		"0.7.0 ends its reservation": {record(skeinv1.ReleaseStep_RELEASE_STEP_END, false), false},
		"0.7.0 requests a plan":      {submit("", true), false},
		"0.7.0 submits a release":    {submit("none", false), false},
	} {
		refused := tt.err != nil && strings.Contains(tt.err.Error(), "from a release before 0.7.0")
		if refused != tt.refused {
			t.Errorf("%s: got %v, want a refusal: %t", name, tt.err, tt.refused)
		}
	}
}

func TestAwaitUndo(t *testing.T) {
	p := apitest.NewRollout(t)
	h := &release.History{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.DeploymentHistory("web"), UID: "history"}}
	await := func(id string) (last *skeinv1.AwaitUndoResponse) {
		p.Put(h)
		stream, err := p.Rollouts.AwaitUndo(t.Context(), &skeinv1.AwaitUndoRequest{Deployment: "web", Id: id, TimeoutMs: 50})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = stream.Close() }()

		for !last.GetProgress().GetDone() {
			if last, err = stream.Receive(); err != nil {
				t.Fatal(err)
			}
		}
		return last
	}
	wantError := func(id string, code int32, text string) {
		t.Helper()
		if got := await(id).GetProgress(); got.GetExitCode() != code || !strings.Contains(got.GetError(), text) {
			t.Errorf("the result is %v, want the exit code %d and %q", got, code, text)
		}
	}

	h.Undo = &release.Undo{ID: "b", Phase: release.UndoReverting}
	h.LastUndo = &release.Undo{ID: "a", Problem: "the snapshot is damaged"}
	wantError("b", backend.ExitPending, "reverting the data")
	wantError("a", backend.ExitFailed, "the snapshot is damaged")
	wantError("c", backend.ExitFailed, "no longer known")

	h.Undo = nil
	h.LastUndo = &release.Undo{ID: "b", SetAside: "newer"}
	if got := await("b"); got.GetProgress().GetExitCode() != 0 || got.GetSetAside() != "newer" || len(got.GetWorkloads()) != 1 {
		t.Errorf("the result is %v, want success with the snapshot and the Deployment", got)
	}
}
