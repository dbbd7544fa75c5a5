package observe

import "time"

// Timers measures one wait for each key, on this leader's clock.
type Timers[K comparable] map[K]timer

type timer struct {
	wait  string
	start time.Time
}

// Elapsed returns for how long a key has been in the named wait.
func (t Timers[K]) Elapsed(key K, wait string) time.Duration {
	if !t.Measures(key, wait) {
		t[key] = timer{wait: wait, start: time.Now()}
	}
	return time.Since(t[key].start)
}

// Measures reports whether a key is in the named wait.
func (t Timers[K]) Measures(key K, wait string) bool { return t[key].wait == wait }
