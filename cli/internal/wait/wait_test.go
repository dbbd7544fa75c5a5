package wait

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func TestEachLimitsConcurrency(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const serverLimit, stuck = 256, 300
		w := &Waiter{Session: &cmdutil.Session{Now: time.Now}, Timeout: time.Minute}
		var open atomic.Int32
		late := errors.New("late")
		start := time.Now()
		errs := w.Each(1000, func(i int, deadline time.Time) error {
			defer open.Add(-1)
			if open.Add(1) > serverLimit {
				return errors.New("too many streams")
			}

			time.Sleep(10 * time.Millisecond)
			if i < stuck || time.Now().After(deadline) {
				time.Sleep(time.Until(deadline))
				return late
			}
			return nil
		})
		for i, err := range errs {
			if errors.Is(err, late) != (i < stuck) || i >= stuck && err != nil {
				t.Fatalf("wait %d: %v; want only the first %d to time out", i, err, stuck)
			}
		}
		if took := time.Since(start); took > time.Minute+5*time.Second {
			t.Errorf("the waits took %v, want them to share one timeout", took)
		}
	})
}
