package reservation

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
)

const (
	pollInterval = 500 * time.Millisecond

	// Limits of the delay after a refused submission. Each further attempt converts the project again.
	minBackoff = time.Second
	maxBackoff = 8 * time.Second
)

// A BusyError reports that other work on a project keeps the cluster from accepting a release.
type BusyError struct {
	Owner string
	Hint  string // may be empty
}

func (e *BusyError) Error() string { return e.Owner + " is still in progress" }

// A Queue waits for other work on a project on behalf of one apply. All its waits share one timeout.
type Queue struct {
	wait       *wait.Waiter
	hasChanges func(context.Context) bool
	since      time.Time // start of the first wait
	announced  string
	backoff    time.Duration // zero until a submission is refused
}

// NewQueue returns a Queue for the namespace and the timeout of waiter. It interrupts a trial or an
// automatic update that no client is watching, but only if hasChanges reports true.
func NewQueue(waiter *wait.Waiter, hasChanges func(context.Context) bool) *Queue {
	return &Queue{wait: waiter, hasChanges: hasChanges}
}

// Waited reports whether the project has been busy.
func (q *Queue) Waited() bool { return !q.since.IsZero() }

// BackOff waits after a refused submission. Acquire alone would not, because the leader grants a reservation
// during some work that prevents a submission, such as a snapshot.
func (q *Queue) BackOff(ctx context.Context, busy *BusyError) error {
	q.backoff = min(max(2*q.backoff, minBackoff), maxBackoff)
	return q.waitFor(ctx, busy, q.backoff)
}

// waitFor announces a new owner and sleeps. It fails if the timeout has expired.
func (q *Queue) waitFor(ctx context.Context, busy *BusyError, delay time.Duration) error {
	if !q.Waited() {
		q.since = time.Now()
	}
	left := q.wait.Timeout - time.Since(q.since)
	if left <= 0 {
		return q.timedOut(busy)
	}

	if busy.Owner != q.announced {
		q.announced = busy.Owner
		s := q.wait.Session
		fmt.Fprintf(s.Stderr, "note: waiting for %s to finish\n", textutil.Sanitize(busy.Owner))
		if busy.Hint != "" {
			fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.Qualify(busy.Hint)))
		}
	}

	if !client.Sleep(ctx, min(delay, left)) {
		return ctx.Err()
	}
	return nil
}

func (q *Queue) timedOut(busy *BusyError) error {
	effect := "nothing was changed"
	if q.backoff > 0 { // volumes are prepared before a submission
		effect = "the release was not started"
	}
	return &clierr.Failure{
		Message: fmt.Sprintf("%v in project %s; %s", busy, q.wait.Cluster.Namespace, effect),
		Hint:    "try again when it has finished; " + cmp.Or(busy.Hint, `"skein status" shows its progress`),
		Code:    clierr.ExitNotConverged,
	}
}
