package node

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/runtime/container"
)

// backoffMax is the longest restart delay. Docker stops at one minute, but here each restart is a
// write to the store.
const backoffMax = 300 * time.Second

// stableRun is how long an attempt must run to end any streak of early exits.
const stableRun = 10 * time.Minute

// A backoff determines the restart delays of a container. The first restart is immediate.
type backoff struct {
	base  time.Duration // delay of the second restart, which doubles with each further one
	reset time.Duration // how long an attempt must run to end a streak of early exits
}

var (
	kubernetesBackoff = backoff{base: 10 * time.Second, reset: stableRun}
	// Many programs exit while their database is away, and rely on Docker's quick restarts.
	dockerBackoff = backoff{base: 200 * time.Millisecond, reset: 10 * time.Second}
)

// backoffOf returns the backoff of a Pod's container. If the number of restarts is limited, Docker's
// delays would use them all up during one failover of a database.
func backoffOf(pod *corev1.Pod, name string) backoff {
	if containerspec.IsComposeService(pod) && !containerspec.LimitsRestarts(pod, name) {
		return dockerBackoff
	}
	return kubernetesBackoff
}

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

	streakStart time.Time // the first exit that streak counts
}

// planContainer returns the next step for a container with the given attempts. shouldRestart
// reports whether an exited attempt is to be restarted. unhealthy is true if the newest attempt
// failed its liveness or startup probe. ended is when the newest attempt exited, on the same clock
// as now.
func planContainer(b backoff, shouldRestart func(container.Status) bool, attempts []container.Status, unhealthy bool, ended, now time.Time) step {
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
	if b.endsStreak(attempts) {
		s.streak = 1
	}
	if last.LeaseLost || last.Stale || last.Interrupted {
		s.streak = 0 // not the container's fault
	}
	switch {
	case s.streak > 1 && !streakStart(last).IsZero():
		s.streakStart = streakStart(last)
	case s.streak > 0:
		s.streakStart = last.FinishedAt
	}

	s.kind = doStart
	s.at = ended.Add(b.delay(s.streak))
	if now.Before(s.at) {
		s.kind = doWait
	}
	return s
}

// endsStreak reports whether the newest attempt, which comes first, ran long enough to end a streak.
// A container that fails again and again after such runs still backs off. It would otherwise be
// ready nearly all the time, and neither status nor a notification would report it.
func (b backoff) endsStreak(attempts []container.Status) bool {
	ran := func(s container.Status) time.Duration { return s.FinishedAt.Sub(s.StartedAt) }
	last := attempts[0]
	if last.ExitCode != 0 && len(attempts) > 1 && ran(attempts[1]) >= b.reset {
		return ran(last) >= stableRun
	}
	return ran(last) >= b.reset
}

// delay returns the restart delay after n consecutive early exits.
func (b backoff) delay(n int) time.Duration {
	if n <= 1 {
		return 0
	}
	d := b.base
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
