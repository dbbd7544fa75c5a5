package agenttest

import (
	"testing"
	"testing/synctest"
	"time"
)

// A decision just after the load has become steady is judged by the load before that moment.
func TestSteadyLoadDoesNotRewriteThePast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDemand(nil, 1)
		time.Sleep(30 * time.Second)
		trough := time.Now()
		want := d.pods(trough)
		time.Sleep(time.Second)
		d.rest()
		if got := d.pods(trough); got != want || got == scaledRest {
			t.Errorf("load at the trough = %v, want %v", got, want)
		}
		if got := d.pods(time.Now()); got != scaledRest {
			t.Errorf("steady load = %v, want %v", got, scaledRest)
		}
	})
}
