package deployment_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestReappliedRevisionRecordsTime(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		start := time.Now().Truncate(time.Second)
		w.Deploy("web", 1, "web:v1")
		w.Settle()
		w.Deploy("web", 1, "web:v2")
		w.Settle()
		w.Sleep(time.Hour)
		undoTo(w, "web:v1")
		w.Settle()
		first, second := revisionOf(w, "web:v1"), revisionOf(w, "web:v2")
		if first.Spec.Number != 3 || first.Applied().Sub(start) < time.Hour || !first.CreationTimestamp.Time.Before(second.CreationTimestamp.Add(time.Second)) {
			t.Errorf("revision %d: created %v, applied %v; want revision 3, applied an hour after %v", first.Spec.Number, first.CreationTimestamp, first.Applied(), start)
		}
		if !second.Applied().Equal(second.CreationTimestamp.Time) {
			t.Errorf("second revision applied at %v, want its creation time %v", second.Applied(), second.CreationTimestamp)
		}
	})
}
