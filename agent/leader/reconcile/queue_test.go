package reconcile

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// recorder records each reconciled key with the time since the start of the test.
type recorder struct {
	mu    sync.Mutex
	start time.Time
	keys  []string
	do    func(key string, times int) error
}

func (s *recorder) reconcile(_ context.Context, key string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys = append(s.keys, key+"@"+time.Since(s.start).Truncate(time.Millisecond).String())
	if s.do == nil {
		return nil
	}
	n := 0
	for _, one := range s.keys {
		if strings.HasPrefix(one, key+"@") {
			n++
		}
	}
	return s.do(key, n)
}

func (s *recorder) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.keys, want) {
		t.Errorf("reconciled %v, want %v", s.keys, want)
	}
}

func runQueue(t *testing.T, do func(key string, times int) error) (*Queue[string], *recorder) {
	q := NewQueue[string]()
	s := &recorder{start: time.Now(), do: do}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); q.Run(ctx, "test", nil, s.reconcile) }()
	t.Cleanup(func() { cancel(); <-done })
	return q, s
}

func TestQueueDeduplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, s := runQueue(t, func(string, int) error { time.Sleep(time.Second); return nil })
		q.Add("a")
		synctest.Wait()
		for range 3 {
			q.Add("b")
			q.Add("a") // added during its own reconcile, which may have read stale state
		}
		time.Sleep(time.Minute)
		s.want(t, "a@0s", "b@1s", "a@2s")
	})
}

func TestQueueRequeuesAfterDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, s := runQueue(t, func(key string, times int) error {
			if key == "a" && times == 1 {
				return After(10 * time.Second)
			}
			return nil
		})
		q.Add("a")
		q.AddAfter("b", 3*time.Second)
		q.AddAfter("b", 5*time.Second)
		q.AddAfter("c", time.Hour)
		time.Sleep(time.Second)
		q.Add("c")
		time.Sleep(2 * time.Hour)
		s.want(t, "a@0s", "c@1s", "b@3s", "a@10s")
	})
}

func TestQueueAddDoesNotResetBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, s := runQueue(t, func(key string, times int) error {
			if key == "bad" && times <= 8 {
				return errors.New("disk full")
			}
			return nil
		})
		q.Add("bad")
		for range 100 {
			q.Add("bad")
			time.Sleep(10 * time.Millisecond)
		}
		q.Add("good")
		synctest.Wait()
		s.mu.Lock()
		n := len(s.keys)
		if last := s.keys[n-1]; last != "good@1s" {
			t.Errorf("last reconciled key = %s, want good without delay", last)
		}
		s.mu.Unlock()
		if n < 4 || n > 8 {
			t.Errorf("%d reconciles in one second, want a backoff that doubles from %s", n-1, MinBackoff)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := q.Len(); got != 0 {
			t.Errorf("%d keys remain after all succeeded", got)
		}
		if got, want := q.Stats(), (Stats{Reconciled: 10, Failed: 8}); got != want {
			t.Errorf("stats are %+v, want %+v", got, want)
		}
		q.Add("bad")
		synctest.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.keys) != 11 {
			t.Errorf("%d reconciles, want 11: nine of bad, one of good, and one more of bad without backoff", len(s.keys))
		}
	})
}

// A Job that is planned twice in one transaction would start two Pods.
func TestTakeOthersOmitsTheCurrentKey(t *testing.T) {
	q := NewQueue[string]()
	q.Add("a")
	current := q.Take(1)[0]

	q.Add("b")
	q.Add("a")
	q.Add("c")
	if got, want := q.TakeOthers(current, 10), []string{"b", "c"}; !slices.Equal(got, want) {
		t.Errorf("TakeOthers = %v, want %v", got, want)
	}
	if n := q.Len(); n != 0 {
		t.Errorf("%d keys remain, want none", n)
	}
}
