package store

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const migrateJob = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {ttlSecondsAfterFinished: 100, template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}"

// If the file is applied every two minutes, the Job has expired in between and the migration runs
// each time, so apply must warn.
func TestExpiredJobRerunWarning(t *testing.T) {
	s := newStore()
	by := Writer{Name: "anna", Can: Unrestricted}
	first, err := s.Apply(t.Context(), by, manifests(t, migrateJob), ApplyOptions{})
	if err != nil || len(first.Results[0].Warnings) > 0 {
		t.Fatalf("first Apply() = %v, %v; want no warnings and no error", first, err)
	}
	job, _ := object.Lookup("job")
	if _, err := s.deleteNamed(t.Context(), job, DefaultNamespace, "migrate", -1); err != nil {
		t.Fatal(err)
	}
	for i, name := range []string{"migrate", "migrate-2"} {
		e := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: name + ".0123456789abcdef", UID: "e"}, Reason: batch.ReasonExpired}
		e.InvolvedObject = corev1.ObjectReference{Kind: object.KindJob, Name: name}
		e.Message = "it ended at 10:0" + string(rune('4'+i))
		e.LastTimestamp = metav1.Time{Time: time.Now()}
		op, err := object.Put(e, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.cfg.Log.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
			t.Fatal(err)
		}
	}
	again, err := s.Apply(t.Context(), by, manifests(t, migrateJob), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(again.Results[0].Warnings, "; "); got != "job/migrate will run again: it ended at 10:04" {
		t.Errorf("second Apply(): warnings = %q, want one that the Job will run again", got)
	}
}
