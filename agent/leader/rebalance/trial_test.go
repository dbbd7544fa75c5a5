package rebalance_test

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/rebalance"
)

func TestProjectOnTrialStays(t *testing.T) {
	crowd(t, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.InProject)
	}, func(w *leadertest.World) {
		w.MarkOnTrial()
		before := w.PodUIDs()

		skipped := run(w, rebalance.Request{})[rebalance.Skipped]
		if len(skipped) != 1 || !strings.Contains(skipped[0].GetReason(), "trial") {
			t.Errorf("skipped %v, want web because of the trial", skipped)
		}
		wantUntouched(w, before)
	})
}
