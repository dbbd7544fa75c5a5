package node

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestLogQueueBatchesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newLogQueue()
		q.Begin()
		go func() {
			for i := range int64(1000) {
				q.Put(&skeinv1.LogsResponse{TimeUnixNano: i})
				time.Sleep(time.Millisecond)
			}
			q.End(nil)
		}()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var next int64
		messages := 0
		err := q.Send(ctx, cancel, true, func(m *skeinv1.LogsResponse) error {
			messages++
			for _, l := range append(m.GetBatch(), m) {
				if len(l.GetBatch()) > 0 {
					continue
				}
				if l.GetTimeUnixNano() != next {
					t.Errorf("got line %d, want %d", l.GetTimeUnixNano(), next)
				}
				next++
			}
			return nil
		})
		if err != nil || next != 1000 || messages > 200 {
			t.Errorf("got %d lines in %d messages, err %v; want 1000 lines in at most 200", next, messages, err)
		}
	})
}

// A slow client blocks the readers instead of growing the queue. A client that disconnects unblocks
// them.
func TestLogQueueBackpressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newLogQueue()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		stop := context.AfterFunc(ctx, q.Close)
		defer stop()
		var wg sync.WaitGroup
		for range 3 {
			q.Begin()
			wg.Go(func() {
				line := &skeinv1.LogsResponse{Line: make([]byte, 16<<10)}
				for q.Put(line) {
					continue
				}
				q.End(context.Canceled)
			})
		}
		errGone := errors.New("gone")
		err := q.Send(ctx, cancel, true, func(*skeinv1.LogsResponse) error {
			synctest.Wait()
			q.mu.Lock()
			queued := q.bytes
			q.mu.Unlock()
			if queued > maxQueued+64<<10 {
				t.Errorf("%d bytes are queued, want at most about maxQueued", queued)
			}
			return errGone
		})
		if !errors.Is(err, errGone) {
			t.Errorf("Send = %v, want the client's error", err)
		}
		wg.Wait()
	})
}

func TestLogQueueSendsBacklogWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newLogQueue()
		q.Begin()
		go func() {
			for range 100 {
				q.Put(&skeinv1.LogsResponse{Line: make([]byte, maxQueued)})
			}
			q.End(nil)
		}()

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		start := time.Now()
		err := q.Send(ctx, cancel, true, func(*skeinv1.LogsResponse) error { return nil })
		if err != nil || time.Since(start) != 0 {
			t.Errorf("Send returned %v after %v, want no error and no delay", err, time.Since(start))
		}
	})
}
