package reconcile

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// start runs the loop in the synctest bubble until the test ends.
func start(t *testing.T, l *Loop) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run returned %v, want nil", err)
		}
	})
}

func TestLoopRunsAtStartAndWhenWoken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		signal := notify.New()
		start(t, &Loop{Name: "x", Wake: signal.C, Do: func(context.Context) error { runs.Add(1); return nil }})
		synctest.Wait()
		if got := runs.Load(); got != 1 {
			t.Fatalf("%d runs after start, want 1", got)
		}
		time.Sleep(time.Hour)
		if got := runs.Load(); got != 1 {
			t.Fatalf("%d runs without a notification, want 1", got)
		}
		signal.Notify()
		synctest.Wait()
		if got := runs.Load(); got != 2 {
			t.Errorf("%d runs after a notification, want 2", got)
		}
	})
}

func TestLoopSeesChangesDuringDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signal := notify.New()
		var runs atomic.Int32
		start(t, &Loop{Name: "x", Wake: signal.C, Do: func(context.Context) error {
			if runs.Add(1) == 1 {
				signal.Notify() // the state changes after Do has read it
				signal.Notify()
				signal.Notify()
				time.Sleep(time.Second)
			}
			return nil
		}})
		time.Sleep(2 * time.Second)
		if got := runs.Load(); got != 2 {
			t.Errorf("%d runs, want 2", got)
		}
	})
}

func TestLoopResyncsWithoutBeingWoken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		start(t, &Loop{Name: "x", Resync: time.Minute, Do: func(context.Context) error { runs.Add(1); return nil }})
		time.Sleep(10*time.Minute + time.Second)
		if got := runs.Load(); got != 11 {
			t.Errorf("%d runs in ten minutes, want 11", got)
		}
	})
}

func TestLoopBacksOffDespiteWakeups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		signal := notify.New()
		start(t, &Loop{Name: "x", Wake: signal.C, Resync: time.Millisecond, Do: func(context.Context) error {
			runs.Add(1)
			return errors.New("no")
		}})
		for range 100 * 60 {
			time.Sleep(10 * time.Millisecond)
			signal.Notify()
		}
		// The backoff doubles from 50 ms and jitter at most halves it, so at most 11 backoffs start
		// within 60 s.
		if got := runs.Load(); got < 8 || got > 14 {
			t.Errorf("%d runs in a minute of failures, want about 10", got)
		}
	})
}

func TestLoopResetsBackoffAfterSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		var healthy atomic.Bool
		signal := notify.New()
		start(t, &Loop{Name: "x", Wake: signal.C, Do: func(context.Context) error {
			runs.Add(1)
			if healthy.Load() {
				return nil
			}
			return errors.New("no")
		}})
		time.Sleep(5 * time.Minute)
		healthy.Store(true)
		time.Sleep(MaxBackoff)
		healthy.Store(false)
		signal.Notify()
		synctest.Wait()
		before := runs.Load()
		time.Sleep(MinBackoff)
		if got := runs.Load(); got <= before {
			t.Errorf("no retry within the minimum backoff after an intervening success")
		}
	})
}

func TestLoopRequeuesAfterDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		signal := notify.New()
		start(t, &Loop{Name: "x", Wake: signal.C, Resync: time.Hour, Do: func(context.Context) error {
			runs.Add(1)
			return After(10 * time.Second)
		}})
		time.Sleep(35 * time.Second)
		if got := runs.Load(); got != 4 {
			t.Errorf("%d runs in 35 s, want 4", got)
		}
		signal.Notify()
		synctest.Wait()
		if got := runs.Load(); got != 5 {
			t.Errorf("a notification did not interrupt the delay: %d runs, want 5", got)
		}
	})
}

func TestLoopLogsRepeatedFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		l := &Loop{Name: "nodes", Logger: slog.New(slog.NewTextHandler(&out, nil)), Do: func(context.Context) error {
			return errors.New("disk full")
		}}
		if err := l.Run(ctx); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"loop=nodes", `err="disk full"`, "failures=3"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("log does not contain %q:\n%s", want, out.String())
			}
		}
		if strings.Contains(out.String(), "failures=1 ") {
			t.Errorf("the first failure was logged:\n%s", out.String())
		}
	})
}
