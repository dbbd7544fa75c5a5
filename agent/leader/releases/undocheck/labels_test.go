package undocheck

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/discovery"
)

func labeled(name string, labels map[string]string) *appsv1.Deployment {
	containers := discovery.FormatContainers([]discovery.Container{{Project: "shop", Service: name, Labels: labels}})
	return &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{
		Name: name, Labels: map[string]string{release.LabelService: name}, Annotations: map[string]string{discovery.AnnotationContainers: containers},
	}}
}

func TestUndoNamesTheLabelsThatItRemoves(t *testing.T) {
	got := removedLabelWarnings(&target{
		saved: plan.Objects{labeled("web", map[string]string{"rule": "a"}), labeled("api", map[string]string{"rule": "a", "login": "on"})},
		live: plan.Objects{
			labeled("web", map[string]string{"rule": "b", "login": "on"}), labeled("api", map[string]string{"rule": "a"}),
			labeled("new", map[string]string{"rule": "c"}),
		},
	})

	want := []string{`service "web" loses labels that your proxy reads, which may remove a login: login`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
