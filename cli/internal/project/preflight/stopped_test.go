package preflight

import (
	"testing"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestApplyDoesNotStartAServiceThatNeedsDocker(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		needs     string
		placement *inplace.Placement
		replicas  any
		starts    bool
	}{
		"Watchtower after a move": {needs: "more", placement: &inplace.Placement{}},
		"with --scale":            {needs: "more", placement: &inplace.Placement{}, replicas: 1, starts: true},
		"a proxy":                 {placement: &inplace.Placement{}, starts: true},
		"an ordinary project":     {needs: "more", starts: true},
	} {
		project := &compose.Manifest{
			Placement: tc.placement, SocketUsers: []compose.SocketUser{{Service: "the_app", Needs: tc.needs}},
			Objects: []compose.Object{{Service: "the_app", Fields: map[string]any{
				"kind": "Deployment", "metadata": map[string]any{"name": "the-app"}, "spec": map[string]any{"replicas": tc.replicas},
			}}},
		}

		stopped := stoppedServices(project, []live.Workload{{Name: "the-app", Replicas: new(int32(0))}})
		if starts := len(stopped) > 0; starts != tc.starts {
			t.Errorf("%s: apply starts %v", name, stopped)
		}
	}
}
