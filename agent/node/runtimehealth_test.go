package node

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

func TestRuntimeFailsAfterSeveralImages(t *testing.T) {
	broken := errors.New("runc: no space left on device")
	misspelled := fmt.Errorf("start p/c/0: %w", &container.SpecError{Err: errors.New("executable file not found in $PATH")})
	type start struct {
		image string
		took  time.Duration
		err   error
	}
	for name, tt := range map[string]struct {
		starts   []start
		interval time.Duration
		want     bool
	}{
		"one bad image":       {[]start{{"a", 0, broken}, {"a", 0, broken}, {"a", 0, broken}, {"a", 0, broken}}, time.Second, false},
		"three images":        {[]start{{"a", 0, broken}, {"b", 0, broken}, {"c", 0, broken}}, time.Second, true},
		"success in between":  {[]start{{"a", 0, broken}, {"b", 0, broken}, {"d", 0, nil}, {"c", 0, broken}}, time.Second, false},
		"slow starts":         {[]start{{"a", time.Minute, nil}, {"b", time.Minute, nil}, {"c", time.Minute, nil}}, time.Second, true},
		"pod errors":          {[]start{{"a", 0, container.ErrNoProfile}, {"b", 0, container.ErrNotAllowed}, {"c", 0, container.ErrNoProfile}}, time.Second, false},
		"misspelled commands": {[]start{{"a", 0, misspelled}, {"b", 0, misspelled}, {"c", 0, misspelled}}, time.Second, false},
		"sporadic failures":   {[]start{{"a", 0, broken}, {"b", 0, broken}, {"c", 0, broken}}, 8 * time.Hour, false},
		"recovered":           {[]start{{"a", 0, broken}, {"b", 0, broken}, {"c", 0, broken}, {"a", 0, nil}}, time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newRuntimeHealth()
				for _, s := range tt.starts {
					time.Sleep(tt.interval)
					w.started(t.Context(), s.image, s.took, s.err)
				}
				if got := w.problem(); (got != "") != tt.want {
					t.Errorf("problem() = %q, want a problem: %t", got, tt.want)
				}
			})
		})
	}
}

func TestFailingRuntimeBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newRuntimeHealth()
		for _, delay := range []time.Duration{minRuntimeRetry, 2 * minRuntimeRetry, 4 * minRuntimeRetry} {
			changed := w.changed()
			for _, image := range []string{"a", "b", "c"} {
				w.started(t.Context(), image, 0, errors.New("broken"))
			}
			select {
			case <-changed:
			default:
				t.Error("the changed channel was not closed")
			}
			time.Sleep(delay - time.Second)
			if w.problem() == "" {
				t.Errorf("the condition was cleared before %s", delay)
			}
			time.Sleep(time.Second)
			if got := w.problem(); got != "" {
				t.Errorf("after %s: problem() = %q, want none", delay, got)
			}
		}
	})
}
