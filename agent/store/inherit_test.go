package store

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/objecttest"
)

const unlabeledJob = `{apiVersion: batch/v1, kind: Job, metadata: {name: x}, spec: {template: {metadata: {labels: {app: mig}}, spec: {restartPolicy: Never, containers: [{name: a, image: i}]}}}}`

func TestLabelsDefaultToTemplate(t *testing.T) {
	for name, tt := range map[string]struct {
		text string
		want map[string]string
	}{
		"Job":             {unlabeledJob, map[string]string{"app": "mig", "job-name": "x", "batch.kubernetes.io/job-name": "x"}},
		"Job with labels": {strings.Replace(unlabeledJob, "name: x", "name: x, labels: {a: b}", 1), map[string]string{"a": "b"}},
		"ReplicationController": {
			`{apiVersion: v1, kind: ReplicationController, metadata: {name: x}, spec: {template: {metadata: {labels: {app: web}}, spec: {containers: [{name: a, image: i}]}}}}`,
			map[string]string{"app": "web"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			for _, action := range []string{manifest.Created, manifest.Unchanged, manifest.Unchanged} {
				done, err := s.Apply(t.Context(), Writer{Name: "me", Can: Unrestricted}, manifests(t, tt.text), ApplyOptions{})
				if err != nil || done.Results[0].Action != action {
					t.Fatalf("Apply() = %+v, %v; want %s", done, err, action)
				}
				row, _ := s.state().Get(done.Results[0].Key)
				if diff := cmp.Diff(tt.want, object.Labels(row)); diff != "" {
					t.Errorf("%s: labels (-want +got):\n%s", action, diff)
				}
			}
		})
	}
}

func TestStoredJobWithoutLabelsIsUnchanged(t *testing.T) {
	m := &manifests(t, unlabeledJob)[0]
	old, err := m.Create("u", objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	old.SetLabels(nil)
	if _, action, err := m.Update(objecttest.Row(t, old, 1)); err != nil || action != manifest.Unchanged {
		t.Errorf("Update() = %s, %v; want unchanged", action, err)
	}
}
