package store

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const nightly = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: '*/5 * * * *', suspend: true, jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}"

func TestResumeCronJobWarning(t *testing.T) {
	s := newStore()
	by := Writer{Name: "anna", Can: Unrestricted}
	if _, err := s.Apply(t.Context(), by, manifests(t, nightly), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindCronJob, Namespace: DefaultNamespace, Name: "nightly"})
	c, err := object.Decode[batchv1.CronJob](row)
	if err != nil {
		t.Fatal(err)
	}
	batch.SetCronRecord(c, batch.CronRecord{Schedule: batch.ScheduleText(c), Suspended: true, Done: s.cfg.Now().Add(-time.Hour)}) // as the leader does
	op, err := object.Put(c, row.Version)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.cfg.Log.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		t.Fatal(err)
	}
	for change, want := range map[string]string{
		"suspend: false": "12 scheduled times passed while it was suspended",
		"suspend: false, startingDeadlineSeconds: 0": "",
		"suspend: true": "",
	} {
		out, err := s.Apply(t.Context(), by, manifests(t, strings.Replace(nightly, "suspend: true", change, 1)), ApplyOptions{DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(out.Results[0].Warnings, "; "); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: warnings = %q, want %q", change, got, want)
		}
	}
	// The same change as a patch gets the same warning.
	key := state.Key{Kind: object.KindCronJob, Namespace: DefaultNamespace, Name: "nightly"}
	out, _, err := s.Patch(t.Context(), by, Options{}, key, "", &skeinv1.PatchRequest{MergePatch: []byte(`{"spec": {"suspend": false}}`)})
	if got := strings.Join(out.Warnings, "; "); err != nil || !strings.Contains(got, "12 scheduled times passed while it was suspended") {
		t.Errorf("patch: warnings = %q, error = %v; want a warning about the 12 missed times", got, err)
	}
}
