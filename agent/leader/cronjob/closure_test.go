package cronjob_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
)

func TestClosedProjectCatchesUp(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		runEvery(w, "report", "* * * * *", "app:works")
		cron := cronJob(w, "report")
		cron.Labels = leadertest.ProjectLabels("report")
		w.Put(cron)

		open := w.CloseProject()
		w.Sleep(untilNextMinute(0) + 90*time.Second)
		if n := w.Count(object.KindJob); n != 0 {
			t.Fatalf("the closed project has %d Jobs", n)
		}

		open()
		w.Sleep(time.Second)
		runs := fmt.Sprint(batch.CronRecordOf(cronJob(w, "report")).Runs)
		if n := w.Count(object.KindJob); n != 1 || !strings.Contains(runs, "trial of a release") {
			t.Errorf("got %d Jobs and the runs %s, want one Job, and a run that was missed for the trial", n, runs)
		}
	})
}
