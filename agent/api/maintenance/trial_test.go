package maintenance_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestOnlyRunningTrialBlocksMaintenance(t *testing.T) {
	w, _ := newWorld(t)
	w.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, labels: {app.kubernetes.io/part-of: default}},
  spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: i}]}}}}`)

	for _, stuck := range []string{"", "the snapshot was lost"} {
		w.PutTrial("default", &release.Trial{Phase: release.TrialUndoing, Stuck: stuck})
		o, err := w.Server.Maintenance.Observe(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if (o.Trial != "") != (stuck == "") || len(o.Degraded) > 0 {
			t.Errorf("stuck = %q: maintenance waits for %q and for %v", stuck, o.Trial, o.Degraded)
		}
	}
}
