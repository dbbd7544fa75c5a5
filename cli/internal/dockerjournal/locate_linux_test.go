package dockerjournal

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s refusingService) LocateDockerEngine(context.Context, *skeinv1.LocateDockerEngineRequest) (*skeinv1.LocateDockerEngineResponse, error) {
	return nil, connect.NewError(s.code, "refused")
}

func TestUserOfANamespaceCannotMove(t *testing.T) {
	t.Parallel()
	_, err := Locate(t.Context(), refusing(connect.CodePermissionDenied), dockerengine.Info{})
	if f := clierr.From(err); f.Code != clierr.ExitForbidden || !strings.Contains(f.Message, "only a cluster administrator") {
		t.Errorf("Locate = %+v", f)
	}
}
