package streaming

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// line returns a log line of a Pod with a timestamp.
func line(pod string, at int64) *skeinv1.LogsResponse {
	return &skeinv1.LogsResponse{Pod: pod, TimeUnixNano: at}
}

// startMerge runs a timeline and collects what it sends.
func startMerge(t *timeline, batches bool) (sent func() string, done chan struct{}) {
	var out []string
	done = make(chan struct{})
	go func() {
		defer close(done)
		t.run(context.Background(), batches, func(msg *skeinv1.LogsResponse) error {
			for _, l := range append(slices.Clone(msg.GetBatch()), msg) {
				if l.GetPod() != "" {
					out = append(out, fmt.Sprintf("%s%d", l.GetPod(), l.GetTimeUnixNano()))
				}
			}
			return nil
		})
	}()
	return func() string { return strings.Join(out, " ") }, done
}

func TestTimelineMergesByTimestamp(t *testing.T) {
	for _, batches := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			order := newTimeline(false)
			a, b := order.source(), order.source()
			sent, done := startMerge(order, batches)
			for _, msg := range []*skeinv1.LogsResponse{{Batch: []*skeinv1.LogsResponse{line("a", 1), line("a", 5)}}, line("a", 6)} {
				go func() { _ = order.put(t.Context(), a, msg) }()
				synctest.Wait()
			}
			if got := sent(); got != "" {
				t.Errorf("sent %s before the other source provided a line", got)
			}
			time.Sleep(time.Hour) // as if it were reading a large file
			for _, at := range []int64{2, 3, 7} {
				if err := order.put(t.Context(), b, line("b", at)); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			order.end(a)
			order.end(b)
			order.close()
			<-done
			if got, want := sent(), "a1 b2 b3 a5 a6 b7"; got != want {
				t.Errorf("batches %t: got %s, want %s", batches, got, want)
			}
		})
	}
}

func TestTimelineSkipsIdleSourceWhenFollowing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		order := newTimeline(true)
		a, idle := order.source(), order.source()
		sent, done := startMerge(order, true)
		if err := order.put(t.Context(), a, line("a", 1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(idleTimeout)
		synctest.Wait()
		if got := sent(); got != "a1" {
			t.Errorf("got %q, want a1 despite the idle source", got)
		}
		if err := order.put(t.Context(), a, line("a", 2)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := sent(); got != "a1 a2" {
			t.Errorf("got %q, want a1 a2 without waiting again for the idle source", got)
		}
		order.end(a)
		order.end(idle)
		order.close()
		<-done
	})
}
