package dockerjournal

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A refusingService fails each call with a code.
type refusingService struct {
	skeinv1connect.DockerProjectServiceClient
	code connect.Code
}

func (s refusingService) ListDockerProjects(context.Context, *skeinv1.ListDockerProjectsRequest) (*skeinv1.ListDockerProjectsResponse, error) {
	return nil, connect.NewError(s.code, "refused")
}

func (s refusingService) PutDockerProjects(context.Context, *skeinv1.PutDockerProjectsRequest) (*skeinv1.PutDockerProjectsResponse, error) {
	return nil, connect.NewError(s.code, "refused")
}

func refusing(code connect.Code) *client.Cluster {
	return &client.Cluster{DockerProjectServiceClient: refusingService{code: code}}
}

func TestFailedReadIsNoMissingRecord(t *testing.T) {
	t.Parallel()
	if _, err := Get(t.Context(), refusing(connect.CodeUnavailable), "shop"); err == nil {
		t.Error("Get has succeeded")
	}
}

func TestConflictKeepsThePhase(t *testing.T) {
	t.Parallel()
	p := &dockerproject.Project{Spec: dockerproject.Spec{Phase: dockerproject.InStopping}}

	err := SetPhase(t.Context(), refusing(connect.CodeAborted), dockerproject.InStarting, p)
	if !errors.Is(err, ErrConflict) || p.Phase != dockerproject.InStopping {
		t.Errorf("SetPhase = %v, and the phase is %s", err, p.Phase)
	}
}
