package plan

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

func TestAddLiveServices(t *testing.T) {
	named := func(name string) object.Object {
		return &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{release.LabelService: name}}}
	}
	needsDB := depgraph.Edge{On: "db", Condition: depgraph.Healthy}
	in := Input{
		Live:         Objects{named("db"), named("unrelated")},
		Desired:      Objects{named("cache")},
		Dependencies: depgraph.Graph{"cache": {needsDB}},
	}

	run := Compile(in)
	AddLiveServices(run, in)

	var live []string
	for _, s := range run.In(release.StepUpdated) {
		live = append(live, s.Service)
		if s.HasWork() {
			t.Errorf("the live service %s has work", s.Service)
		}
	}
	if diff := cmp.Diff([]string{"db"}, live); diff != "" {
		t.Errorf("live services (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]depgraph.Edge{needsDB}, run.Step("cache").Needs); diff != "" {
		t.Errorf("dependencies of the new service (-want +got):\n%s", diff)
	}
}
