package peer

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestLateQueueSpreadsStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q lateQueue
		start := time.Now()
		waited := make([]time.Duration, 2000)
		var wg sync.WaitGroup
		for i := range waited {
			place := q.forStream()()
			wg.Go(func() {
				<-place
				waited[i] = time.Since(start)
			})
		}
		wg.Wait()

		for i, got := range waited {
			if want := time.Duration(i/lateBatch+1) * lateInterval; got != want {
				t.Fatalf("stream %d waited for %v, want %v", i, got, want)
			}
		}
	})
}

func TestLateQueueHasOnePlacePerStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q lateQueue
		late := q.forStream()
		for range 100 { // each wait is interrupted by a regular change
			late()
		}

		for turn := range 2 {
			start := time.Now()
			<-late()
			if got := time.Since(start); got != lateInterval {
				t.Errorf("turn %d came after %v, want %v", turn, got, lateInterval)
			}
		}
	})
}
