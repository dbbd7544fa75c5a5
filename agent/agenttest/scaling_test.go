package agenttest

import (
	"testing"
	"testing/synctest"
	"time"
)

// A decision made just after the load becomes constant must be checked against the earlier load.
func TestHoldSteadyKeepsPastLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newLoadModel(nil, 1)
		time.Sleep(30 * time.Second)
		trough := time.Now()
		want := d.pods(trough)
		time.Sleep(time.Second)
		d.holdSteady()
		if got := d.pods(trough); got != want || got == scaledFinalLoad {
			t.Errorf("load at the trough = %v, want %v", got, want)
		}
		if got := d.pods(time.Now()); got != scaledFinalLoad {
			t.Errorf("steady load = %v, want %v", got, scaledFinalLoad)
		}
	})
}
