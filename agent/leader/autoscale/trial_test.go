package autoscale_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestNoScalingDuringTrial(t *testing.T) {
	underLoad(t, leadertest.ThreeNodes, func(l *load) {
		l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "1Gi"), leadertest.InProject)
		l.autoscale("web", "web", 1, 10)
		l.Settle()

		end := l.MarkOnTrial()
		l.set("web", 0.58)
		l.wantReplicas("web", 20*time.Second, 1)
		end()
		l.wantReplicas("web", 8*time.Second, 1, 6)

		end = l.MarkOnTrial()
		l.set("web", 0)
		l.wantReplicas("web", 2*time.Minute, 6)
		end()
		l.wantReplicas("web", 20*time.Second, 6) // the pause does not count as low load
	})
}
