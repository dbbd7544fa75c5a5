package consensus

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-metrics"
)

// slowDispatch pauses raft's main loop after it has passed entries to the replication goroutines.
// Raft records a metric at that point.
type slowDispatch struct{ metrics.BlackholeSink }

func (*slowDispatch) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(key, "dispatchLog") {
		time.Sleep(20 * time.Millisecond)
	}
}

// useMetricSink replaces the sink of the whole process, so the test must not be parallel.
func useMetricSink(t *testing.T, sink metrics.MetricSink) {
	t.Helper()
	cfg := &metrics.Config{FilterDefault: true, TimerGranularity: time.Millisecond}
	_, err := metrics.NewGlobal(cfg, sink)
	check(t, err)

	t.Cleanup(func() {
		_, err := metrics.NewGlobal(cfg, &metrics.BlackholeSink{})
		check(t, err)
	})
}

func TestReplaceVoterCommitsIfSuccessorIsFasterThanLeader(t *testing.T) {
	useMetricSink(t, &slowDispatch{})
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree()
		c.start("n4", newDisk())
		c.cut(n3)
		check(t, n1.AddNonvoter(t.Context(), "n4", 0))
		time.Sleep(time.Second) // for n4 to catch up

		// If n2 responded during the pause too, the old voters would commit the promotion.
		n2.disk.hang()
		time.AfterFunc(50*time.Millisecond, n2.disk.heal)

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		check(t, n1.ReplaceVoter(ctx, "n3", "n4", 0))
	})
}
