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
	gather      = 2 * time.Second // what is told within it goes to the leader together
	reportRetry = time.Second     // and longer from failure to failure
	reportMost  = 30 * time.Second
)

// reports brings the leader what came of copies, the newest of each.
type reports struct {
	send  func(context.Context, []*skeinv1.CopyReport) error
	woken notify.Signal

	mu      sync.Mutex
	waiting map[copyKey]*skeinv1.CopyReport
	urgent  bool
	hearing []chan struct{}                 // closed once the leader has written down what waits
	said    map[copyKey]*skeinv1.CopyReport // that the leader has heard
}

func newReports(send func(context.Context, []*skeinv1.CopyReport) error) *reports {
	return &reports{send: send, woken: notify.New(), waiting: map[copyKey]*skeinv1.CopyReport{}, said: map[copyKey]*skeinv1.CopyReport{}}
}

// add queues reports, which reach the leader in one call. Urgent reports are sent at once, even if
// the leader already has them.
func (r *reports) add(urgent bool, reports ...*skeinv1.CopyReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.put(urgent, reports)
}

// tell queues urgent reports. The channel is closed when the leader has recorded them.
func (r *reports) tell(reports ...*skeinv1.CopyReport) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	heard := make(chan struct{})
	r.hearing = append(r.hearing, heard)
	r.put(true, reports)
	return heard
}

func (r *reports) put(urgent bool, reports []*skeinv1.CopyReport) {
	for _, c := range reports {
		key := copyKey{c.GetVolume(), c.GetNode()}
		if !urgent && proto.Equal(c, r.said[key]) {
			continue // the same failure as before
		}
		r.waiting[key] = c
		r.urgent = r.urgent || urgent
		r.woken.Notify()
	}
}

// run tells the leader until ctx ends.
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
		if !urgent && !sleep(ctx, gather) {
			return nil
		}
		r.mu.Lock()
		sent := maps.Clone(r.waiting)
		hearing := r.hearing
		r.urgent, r.hearing = false, nil
		r.mu.Unlock()
		if len(sent) == 0 {
			continue
		}
		if err := r.send(ctx, slices.Collect(maps.Values(sent))); err != nil {
			log.Debug("the leader has not heard of copies", "err", err)
			r.mu.Lock()
			r.hearing = append(r.hearing, hearing...)
			r.mu.Unlock()
			if !sleep(ctx, retry) {
				return nil
			}
			retry = min(2*retry, reportMost)
			r.woken.Notify()
			continue
		}
		retry = reportRetry
		r.mu.Lock()
		for key, c := range sent {
			r.said[key] = c
			if r.waiting[key] == c {
				delete(r.waiting, key)
			}
		}
		r.mu.Unlock()
		for _, heard := range hearing {
			close(heard)
		}
	}
}

// sleep waits, and tells whether ctx goes on.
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
