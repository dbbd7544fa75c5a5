package interrupt

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestExitWaitsForCleanups(t *testing.T) {
	for name, tt := range map[string]struct{ start, length, earliest, latest time.Duration }{
		"short cleanup":            {0, gracePeriod / 2, gracePeriod, 2 * gracePeriod},
		"long cleanup":             {0, time.Minute, time.Minute + gracePeriod, time.Minute + 2*gracePeriod},
		"cleanup that starts late": {gracePeriod / 2, time.Minute, time.Minute + gracePeriod, time.Minute + 3*gracePeriod},
	} {
		synctest.Test(t, func(t *testing.T) {
			pending := new(cleanups)
			ctx, cancel := context.WithCancel(context.WithValue(t.Context(), cleanupsKey{}, pending))
			cancel()
			go func() {
				time.Sleep(tt.start)
				cleanup, done := Cleanup(ctx, tt.length)
				defer done()
				<-cleanup.Done()
			}()

			start := time.Now()
			pending.awaitIdle()
			if waited := time.Since(start); waited < tt.earliest || waited > tt.latest {
				t.Errorf("%s: the exit came after %s, want %s to %s", name, waited, tt.earliest, tt.latest)
			}
		})
	}
}
