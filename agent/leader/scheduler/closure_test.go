package scheduler_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestOnlyTheProjectStartsOnItsClosedClaims(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		open := w.CloseProject("data")
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"), leadertest.InProject)
		w.Deploy("foreign", 1, "tool:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.WantComplete("db", 1)
		if why := w.UnschedulableMessage(); w.ReadyPods("foreign") > 0 || !strings.Contains(why, "trial") {
			t.Fatalf("the foreign Pod has the message %q, want it to wait for the trial", why)
		}

		open()
		w.Settle()
		w.WantComplete("foreign", 1)
	})
}
