package deployment_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
)

func TestRetryRolledBackVersion(t *testing.T) {
	t.Parallel()
	for _, after := range []time.Duration{1100 * time.Millisecond, 10 * time.Second, 2 * time.Minute} {
		t.Run(fmt.Sprint("after ", after), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
				w.Settle()
				w.Deploy("web", 3, "web:fails-early", leadertest.Rolling(1, 0))
				w.Sleep(after)
				wantImages(w, "initially", map[string]int{"web:v1": 3})
				undoTo(w, "web:fails-early")
				w.Sleep(50 * time.Millisecond)
				w.WantProgress("immediately", deployment.ReasonProgress)
				if f := revisionOf(w, "web:fails-early").Status.Failure; f != nil {
					t.Errorf("failure during the retry = %+v, want nil", f)
				}
				w.Sleep(20 * time.Second)
				if after < time.Minute {
					wantImages(w, "at the end", map[string]int{"web:v1": 3})
					w.WantProgress("at the end", object.ReasonRolledBack)
					return
				}
				wantImages(w, "at the end", map[string]int{"web:fails-early": 3})
				w.WantProgress("at the end", object.ReasonComplete)
			})
		})
	}
}
