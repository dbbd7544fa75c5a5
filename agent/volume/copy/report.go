package copy

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/internal/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	batchDelay     = 2 * time.Second // reports within this window are sent together
	reportRetry    = time.Second     // initial backoff
	maxReportRetry = 30 * time.Second
)

// reports sends the latest result for each replica to the leader.
type reports struct {
	send  func(context.Context, []*skeinv1.CopyReport) error
	woken notify.Signal

	mu      sync.Mutex
	pending map[copyKey]*skeinv1.CopyReport
	urgent  bool
	waiters []chan struct{}                 // closed once the leader has recorded the pending reports
	acked   map[copyKey]*skeinv1.CopyReport // last acknowledged reports
}

func newReports(send func(context.Context, []*skeinv1.CopyReport) error) *reports {
	return &reports{send: send, woken: notify.New(), pending: map[copyKey]*skeinv1.CopyReport{}, acked: map[copyKey]*skeinv1.CopyReport{}}
}

// add queues reports to be sent to the leader in one call. Urgent reports are sent immediately,
// even if the leader already has them.
func (r *reports) add(urgent bool, reports ...*skeinv1.CopyReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.put(urgent, reports)
}

// addAndNotify queues urgent reports. The channel is closed when the leader has recorded them.
func (r *reports) addAndNotify(reports ...*skeinv1.CopyReport) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	recorded := make(chan struct{})
	r.waiters = append(r.waiters, recorded)
	r.put(true, reports)
	return recorded
}

func (r *reports) put(urgent bool, reports []*skeinv1.CopyReport) {
	for _, c := range reports {
		key := copyKey{c.GetVolume(), c.GetNode()}
		if !urgent && proto.Equal(c, r.acked[key]) {
			continue // the same failure as before
		}
		r.pending[key] = c
		r.urgent = r.urgent || urgent
		r.woken.Notify()
	}
}

// run sends reports to the leader until ctx is done.
func (r *reports) run(ctx context.Context, log *slog.Logger) error {
	retry := reportRetry
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.woken.C():
		}
		r.mu.Lock()
		urgent := r.urgent
		r.mu.Unlock()
		if !urgent && !sleep(ctx, batchDelay) {
			return nil
		}
		r.mu.Lock()
		sent := maps.Clone(r.pending)
		waiters := r.waiters
		r.urgent = false
		r.waiters = nil
		r.mu.Unlock()
		if len(sent) == 0 {
			continue
		}
		if err := r.send(ctx, slices.Collect(maps.Values(sent))); err != nil {
			log.Debug("cannot report replicas to leader", "err", err)
			r.mu.Lock()
			r.waiters = append(r.waiters, waiters...)
			r.mu.Unlock()
			if !sleep(ctx, retry) {
				return nil
			}
			retry = min(2*retry, maxReportRetry)
			r.woken.Notify()
			continue
		}
		retry = reportRetry
		r.mu.Lock()
		for key, c := range sent {
			r.acked[key] = c
			if r.pending[key] == c {
				delete(r.pending, key)
			}
		}
		r.mu.Unlock()
		for _, recorded := range waiters {
			close(recorded)
		}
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
