package copy

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	batchDelay     = 2 * time.Second // reports within this window are sent together
	reportRetry    = time.Second     // initial backoff
	maxReportRetry = 30 * time.Second
)

// copyKey identifies one replica of a local volume.
type copyKey struct{ volume, node string }

// A reporter sends the latest result for each replica to the leader.
type reporter struct {
	send  func(context.Context, []*skeinv1.CopyReport) error
	woken notify.Signal

	// mu guards the following fields. It is not held during send.
	mu sync.Mutex
	// pending keeps a report until the leader has acknowledged it or a newer one replaces it.
	pending map[copyKey]*skeinv1.CopyReport
	urgent  bool                            // the next batch is sent without batchDelay
	waiters []chan struct{}                 // closed once the leader has recorded the pending reports
	acked   map[copyKey]*skeinv1.CopyReport // last acknowledged reports
}

// A batch holds the reports of one call to the leader, and the waiters for those reports.
type batch struct {
	reports map[copyKey]*skeinv1.CopyReport
	waiters []chan struct{}
}

func newReporter(send func(context.Context, []*skeinv1.CopyReport) error) *reporter {
	return &reporter{
		send:    send,
		woken:   notify.New(),
		pending: map[copyKey]*skeinv1.CopyReport{},
		acked:   map[copyKey]*skeinv1.CopyReport{},
	}
}

// add queues reports to be sent to the leader in one call. It skips those that the leader already
// has.
func (r *reporter) add(reports []*skeinv1.CopyReport) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, report := range reports {
		key := keyOf(report)
		if proto.Equal(report, r.acked[key]) {
			continue // the same failure as before
		}

		r.pending[key] = report
		r.woken.Notify()
	}
}

// addUrgent queues reports to be sent immediately in one call, even if the leader already has them.
func (r *reporter) addUrgent(reports []*skeinv1.CopyReport) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.addUrgentLocked(reports)
}

// addAndNotify is like addUrgent. The channel is closed when the leader has recorded the reports.
func (r *reporter) addAndNotify(reports []*skeinv1.CopyReport) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()

	recorded := make(chan struct{})
	r.waiters = append(r.waiters, recorded)
	r.addUrgentLocked(reports)
	return recorded
}

func (r *reporter) addUrgentLocked(reports []*skeinv1.CopyReport) {
	for _, report := range reports {
		r.pending[keyOf(report)] = report
		r.urgent = true
		r.woken.Notify()
	}
}

func keyOf(report *skeinv1.CopyReport) copyKey {
	return copyKey{volume: report.GetVolume(), node: report.GetNode()}
}

// run sends reports to the leader until ctx is done.
func (r *reporter) run(ctx context.Context, log *slog.Logger) error {
	backoff := reportRetry
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.woken.C():
		}
		if !r.isUrgent() {
			if !sleep(ctx, batchDelay) {
				return nil
			}
		}

		next := r.nextBatch()
		if len(next.reports) == 0 {
			continue
		}

		err := r.send(ctx, slices.Collect(maps.Values(next.reports)))
		if err == nil {
			backoff = reportRetry
			r.acknowledge(next)
			continue
		}

		log.Debug("cannot report replicas to leader", "err", err)
		r.requeue(next)
		if !sleep(ctx, backoff) {
			return nil
		}
		backoff = min(2*backoff, maxReportRetry)
		r.woken.Notify()
	}
}

func (r *reporter) isUrgent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.urgent
}

// nextBatch returns the pending reports, which stay pending, and takes over their waiters.
func (r *reporter) nextBatch() batch {
	r.mu.Lock()
	defer r.mu.Unlock()

	next := batch{reports: maps.Clone(r.pending), waiters: r.waiters}
	r.urgent = false
	r.waiters = nil
	return next
}

// requeue passes the waiters of a failed batch on to the next one.
func (r *reporter) requeue(failed batch) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.waiters = append(r.waiters, failed.waiters...)
}

// acknowledge notes that the leader has recorded a batch, and wakes the batch's waiters.
func (r *reporter) acknowledge(sent batch) {
	r.mu.Lock()
	for key, report := range sent.reports {
		r.acked[key] = report
		if r.pending[key] == report { // otherwise a newer report arrived during the call
			delete(r.pending, key)
		}
	}
	r.mu.Unlock()

	for _, recorded := range sent.waiters {
		close(recorded)
	}
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
