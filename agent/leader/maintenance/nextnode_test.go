package maintenance

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/cluster"
)

func TestNextNodeWaitsForTrial(t *testing.T) {
	t.Parallel()
	for _, typ := range []string{upgrade, reboot} {
		w := newWorld(t, 3)
		w.start(typ)
		w.until(func() bool { return len(w.log) == 1 })
		if got := NodeInProgress(w.op); got != "n2" {
			t.Errorf("%s: the node in progress is %q, want n2", typ, got)
		}

		w.adjust = func(o *Observation) { o.Trial = "a trial" }
		afterTimeout := w.observe().Now.Add(2 * w.op.Spec.Timeout.Duration)
		w.until(func() bool { return w.now.After(afterTimeout) })
		if len(w.log) != 1 || w.op.Status.Message != "a trial; waiting for up to 45 minutes" || NodeInProgress(w.op) != "" {
			t.Fatalf("%s: the status is %+v after %v, want a wait after one node", typ, w.op.Status, w.log)
		}

		w.adjust = func(*Observation) {}
		w.finish()
		if w.op.Status.Phase != cluster.PhaseDone {
			t.Errorf("%s: the status is %+v after the trial", typ, w.op.Status)
		}
	}
}

func TestEndlessTrialDoesNotBlockMaintenance(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.adjust = func(o *Observation) { o.Trial = "a trial" }
	w.start(reboot)
	start := w.now

	w.until(func() bool { return NodeInProgress(w.op) != "" })
	if waited := w.now.Sub(start); waited < maxTrialWait || waited > maxTrialWait+time.Minute {
		t.Errorf("the node waited for %s, want %s", waited, maxTrialWait)
	}
}
