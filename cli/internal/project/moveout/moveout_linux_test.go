package moveout

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"

	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A journalHandler has fixed records, and notes the attempts to write them.
type journalHandler struct {
	skeinv1connect.UnimplementedDockerProjectServiceHandler
	phases map[string]dockerproject.Phase
	onPut  func()
}

func (h journalHandler) ListDockerProjects(_ context.Context, req *skeinv1.ListDockerProjectsRequest) (*skeinv1.ListDockerProjectsResponse, error) {
	out := &skeinv1.ListDockerProjectsResponse{}
	for namespace, phase := range h.phases {
		if req.GetNamespace() == "" || req.GetNamespace() == namespace {
			record, _ := json.Marshal(dockerproject.Project{Namespace: namespace, Spec: dockerproject.Spec{Phase: phase, Node: "n1"}})
			out.Projects = append(out.Projects, record)
		}
	}
	return out, nil
}

func (h journalHandler) PutDockerProjects(context.Context, *skeinv1.PutDockerProjectsRequest) (*skeinv1.PutDockerProjectsResponse, error) {
	h.onPut()
	return nil, connect.NewError(connect.CodeFailedPrecondition, "the test ends here")
}

func (journalHandler) HoldDockerMove(ctx context.Context, _ *skeinv1.HoldDockerMoveRequest, stream skeinv1connect.DockerProjectServiceHoldDockerMoveServerStream) error {
	err := stream.Send(&skeinv1.HoldDockerMoveResponse{})
	<-ctx.Done()
	return err
}

func TestStoppedProjectContinuesAlthoughAnotherPlanFails(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // without Compose
	w := newWorld(t)
	var steps []string
	server := connect.NewServer()
	skeinv1connect.RegisterDockerProjectServiceHandler(server, journalHandler{
		phases: map[string]dockerproject.Phase{"blog": dockerproject.Moved, "shop": dockerproject.OutWriting},
		onPut:  func() { steps = append(steps, "continue") },
	})
	w.cluster.DockerProjectServiceClient = skeinv1connect.NewDockerProjectServiceClient(connect.NewClient(connectinprocess.New(server)))
	const empty = `{"kind": "List", "items": []}`
	w.cluster.ClusterServiceClient = clitest.ListsByKind{
		Documents: map[string]string{"namespaces": empty, "deployments": empty, "daemonsets": empty},
		Failures:  map[string]connect.Code{"pods": connect.CodeInternal},
	}

	err := Run(t.Context(), w.opt, w.cluster, w.Host, Request{Detach: func() { steps = append(steps, "detach") }})

	if got := strings.Join(steps, " "); got != "detach continue" || err == nil {
		t.Errorf("the steps are %q, and the result is %v; want the move to continue without its terminal", got, err)
	}
}
