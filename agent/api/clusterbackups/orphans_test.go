package clusterbackups_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRenamedServiceStaysStoppedAfterARestore(t *testing.T) {
	w, _ := startProjects(t)
	w.addProject("shop", "n1")
	addService := func(name, path string) {
		w.MustApply(fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s, namespace: shop, labels: {%[3]s: shop}},
			spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s, %[3]s: shop}, annotations: {%[4]s: '{"db": "sha256:%[5]s"}'}},
			spec: {containers: [{name: c, image: db}], volumes: [{name: v, hostPath: {path: %[2]s}}]}}}}`,
			name, path, release.LabelProject, release.AnnotationImageDigests, strings.Repeat("a", 64)))
	}
	addService("db", "/srv/db")
	w.Server.ClusterBackups.Projects.Local = nil // the restore needs only the objects
	b := w.mustExport("")
	addService("renamed", "/srv/db")
	addService("unrelated", "/srv/other")

	hosts := &skeinv1.HostRestoreOptions{SwitchedPaths: []string{"/srv/db"}}
	prepared := w.mustRestore(b, &request{Phase: prepare, Replace: true, Hosts: hosts})
	w.mustRestore(b, &request{Phase: workloads, Replace: true, Hosts: hosts})

	for name, want := range map[string]int32{"db": 1, "renamed": 0, "unrelated": 1} {
		if got := *w.get(object.KindDeployment, name).(*appsv1.Deployment).Spec.Replicas; got != want {
			t.Errorf("%s has %d replicas, want %d", name, got, want)
		}
	}
	if warnings := fmt.Sprint(prepared.GetWarnings()); !strings.Contains(warnings, "renamed is not in the backup") {
		t.Errorf("the warnings are %s", warnings)
	}
}
