package sleep_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestTrialWakesAndKeepsAwake(t *testing.T) {
	run(t, func(w *world) {
		w.sleepsAfter(idle)
		d := w.Deployment("web")
		d.Labels = leadertest.ProjectLabels("web")
		w.Put(d)
		w.Sleep(time.Second)

		end := w.MarkOnTrial()
		w.Sleep(100 * time.Millisecond)
		w.stays(idle + 2*slack)

		end()
		w.sleepsAfter(idle)
	})
}
