package node

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// The restart backoff is the same as in Kubernetes, except that the first restart is immediate: 0s,
// 10s, 20s, and so on up to 300s. The backoff resets after an attempt has run for ten minutes.
const (
	backoffBase  = 10 * time.Second
	backoffMax   = 300 * time.Second
	backoffReset = 10 * time.Minute
)

// labelStreak is the container label that counts the consecutive early exits before this attempt.
// Storing it on the container preserves the count across agent restarts.
const labelStreak = "streak"

// stepKind is the next operation for a container.
type stepKind string

const (
	doNothing stepKind = ""
	doStart   stepKind = "start"   // start step.attempt
	doWait    stepKind = "wait"    // start step.attempt, but not before step.at
	doRestart stepKind = "restart" // stop the running attempt; the next sync restarts it
)

// step is the plan for one container of a Pod.
type step struct {
	kind    stepKind
	attempt int
	streak  int
	at      time.Time
	remove  []container.ID // old attempts whose status and logs are no longer served
}

// planContainer returns the next step for a container with the given attempts. shouldRestart
// reports whether an exited attempt is to be restarted. unhealthy is true if the newest attempt
// failed its liveness or startup probe. ended is when the newest attempt exited, on the same clock
// as now.
func planContainer(shouldRestart func(container.Status) bool, attempts []container.Status, unhealthy bool, ended, now time.Time) step {
	if len(attempts) == 0 {
		return step{kind: doStart}
	}
	attempts = slices.Clone(attempts)
	slices.SortFunc(attempts, func(a, b container.Status) int { return cmp.Compare(b.ID.Attempt, a.ID.Attempt) })
	last := attempts[0]
	s := step{attempt: last.ID.Attempt}
	for _, old := range attempts[min(2, len(attempts)):] {
		s.remove = append(s.remove, old.ID)
	}
	if last.State == container.Running {
		if unhealthy {
			s.kind = doRestart
		}
		return s
	}
	if !shouldRestart(last) {
		return s
	}
	s.attempt++
	s.streak = streak(last) + 1
	if last.FinishedAt.Sub(last.StartedAt) >= backoffReset {
		s.streak = 1
	}
	if last.LeaseLost || last.Stale || last.Interrupted {
		s.streak = 0 // not the container's fault
	}
	s.kind = doStart
	s.at = ended.Add(backoff(s.streak))
	if now.Before(s.at) {
		s.kind = doWait
	}
	return s
}

// backoff returns the restart delay after n consecutive early exits.
func backoff(n int) time.Duration {
	if n <= 1 {
		return 0
	}
	d := backoffBase
	for range n - 2 {
		d *= 2
		if d >= backoffMax {
			return backoffMax
		}
	}
	return d
}

func streak(s container.Status) int {
	n, err := strconv.Atoi(s.Labels[labelStreak])
	if err != nil {
		return 0
	}
	return n
}
