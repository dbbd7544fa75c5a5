package proxies

import (
	"context"
	"slices"
	"testing"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type fakeJournal struct {
	skeinv1connect.DockerProjectServiceClient
	phases map[string]string
}

func (f fakeJournal) ListDockerProjects(_ context.Context, req *skeinv1.ListDockerProjectsRequest) (*skeinv1.ListDockerProjectsResponse, error) {
	out := &skeinv1.ListDockerProjectsResponse{}
	if phase := f.phases[req.GetNamespace()]; phase != "" {
		out.Projects = [][]byte{[]byte(`{"spec": {"phase": "` + phase + `"}}`)}
	}
	return out, nil
}

func TestProjectInDockerIsNoProxy(t *testing.T) {
	t.Parallel()
	cluster := &client.Cluster{DockerProjectServiceClient: fakeJournal{phases: map[string]string{"moved": "Moved", "returned": "Returned"}}}

	got := withoutReturned(t.Context(), cluster, []string{"moved", "native", "returned"})
	if want := []string{"moved", "native"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
