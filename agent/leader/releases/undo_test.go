package releases

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

func service(name, dependsOn string) object.Object {
	return &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{
		Name: name, Labels: map[string]string{release.LabelService: name}, Annotations: map[string]string{release.AnnotationDependsOn: dependsOn},
	}}
}

func TestStartable(t *testing.T) {
	chain := objects{service("web", "api:service_healthy"), service("api", "db:service_healthy,absent:service_started"), service("db", "")}
	cycle := objects{service("a", "b:service_started"), service("b", "a:service_started")}

	for name, tt := range map[string]struct {
		workloads        objects
		already, up      []string
		started, awaited []string
	}{
		"nothing runs":       {workloads: chain, started: []string{"db"}, awaited: []string{"db"}},
		"database is ready":  {workloads: chain, already: []string{"db"}, up: []string{"db"}, started: []string{"db", "api"}, awaited: []string{"api"}},
		"database has ended": {workloads: chain, already: []string{"db", "api"}, up: []string{"api"}, started: []string{"db", "api", "web"}},
		"cycle":              {workloads: cycle},
	} {
		isUp := func(workload object.Object) bool { return slices.Contains(tt.up, serviceOf(workload)) }
		started, awaited := startable(tt.workloads, tt.already, isUp)
		if !slices.Equal(started, tt.started) || !slices.Equal(awaited, tt.awaited) {
			t.Errorf("%s: %q may start and %q are awaited, want %q and %q", name, started, awaited, tt.started, tt.awaited)
		}
	}
}

func TestUndoProgressNeverGoesBack(t *testing.T) {
	u := &release.Undo{Phase: release.UndoStopping}
	steps := []string{u.Step()}
	enterReverting(u)
	steps = append(steps, u.Step())

	// The second RevertStopping is that of another volume.
	for _, phase := range []storage.RevertPhase{storage.RevertStopping, storage.RevertSaving, storage.RevertStopping, storage.RevertWriting} {
		u.Waiting = revertWait(u, &storage.Revert{Phase: phase})
		steps = append(steps, u.Step())
	}

	if got, want := slices.Compact(steps), []string{"stopping the Pods", "reverting the data"}; !slices.Equal(got, want) {
		t.Errorf("the steps are %q, want %q", got, want)
	}
}
