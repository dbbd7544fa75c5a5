package peer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
)

// A burst is a group of nodes that join at once, and retry until they are admitted.
type burst struct {
	nodes int
	// commit returns the latency of a commit while the given number of nodes are starting.
	commit func(starting int) time.Duration
	start  time.Duration // from a node's admission until it reports; 0 means never
}

// run returns the time until the last admission, and the latency of the slowest commit.
func (b burst) run(t *testing.T, p *joinPacer) (took, slowest time.Duration) {
	begin := time.Now()
	var starting atomic.Int64
	commit := func() error { // runs while its node holds the turn
		latency := b.commit(int(starting.Load()))
		time.Sleep(latency)
		slowest = max(slowest, latency)
		took = time.Since(begin)
		starting.Add(1)
		return nil
	}

	var wg sync.WaitGroup
	for i := range b.nodes {
		wg.Go(func() {
			name := fmt.Sprint("n", i)
			err := p.admit(t.Context(), name, commit)
			for backend.HasCode(err, connect.CodeResourceExhausted) {
				err = p.admit(t.Context(), name, commit)
			}
			if err != nil {
				t.Errorf("admit(%s): %v", name, err)
			}
			if b.start > 0 {
				time.Sleep(b.start)
				starting.Add(-1)
				p.reported(name)
			}
		})
	}
	wg.Wait()
	return took, slowest
}

func constantLatency(d time.Duration) func(int) time.Duration {
	return func(int) time.Duration { return d }
}

func TestJoinPace(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		burst
		atLeast, atMost time.Duration
	}{
		"a small cluster does not wait":   {burst{4, constantLatency(5 * ms), time.Second}, 20 * ms, 20 * ms},
		"an idle leader speeds up":        {burst{500, constantLatency(2 * ms), time.Second}, 15 * time.Second, 35 * time.Second},
		"slow commits delay joins":        {burst{11, constantLatency(70 * ms), ms}, 5070 * ms, 5070 * ms},
		"50 nodes on a very slow leader":  {burst{50, constantLatency(250 * ms), time.Second}, 70 * time.Second, 90 * time.Second},
		"50 nodes that fail before ready": {burst{50, constantLatency(250 * ms), 0}, 70 * time.Second, 90 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if took, _ := tt.run(t, newJoinPacer()); took < tt.atLeast || took > tt.atMost {
					t.Errorf("the joins took %v, want %v to %v", took, tt.atLeast, tt.atMost)
				}
			})
		})
	}
}

func TestJoinsDoNotOverloadTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The leader copes with five starting nodes. Each further one delays a commit by 40 ms, so
		// that 13 would cost it a lease of 300 ms.
		commit := func(starting int) time.Duration {
			return 2*time.Millisecond + time.Duration(max(starting-5, 0))*40*time.Millisecond
		}
		_, slowest := burst{200, commit, time.Second}.run(t, newJoinPacer())
		if slowest <= latencyTolerance || slowest > 100*time.Millisecond {
			t.Errorf("the slowest commit took %v, want %v to 100ms", slowest, latencyTolerance)
		}
	})
}

func TestJoinPaceRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newJoinPacer()
		burst{3, constantLatency(time.Second), time.Second}.run(t, p)
		time.Sleep(2 * joinMemory)
		if took, _ := (burst{4, constantLatency(time.Millisecond), time.Second}).run(t, p); took != 4*time.Millisecond {
			t.Errorf("four joins took %v long after an overload, want 4ms", took)
		}
	})
}

func TestRejectedJoinsDoNotSlowOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newJoinPacer()
		rejected := errors.New("invalid token")
		start := time.Now()
		for i := range 2 * maxJoinWindow {
			if err := p.admit(t.Context(), fmt.Sprint("n", i), func() error { return rejected }); !errors.Is(err, rejected) {
				t.Fatalf("admit() = %v, want %v", err, rejected)
			}
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("the rejections took %v, want no time", took)
		}
	})
}

func TestWaitingJoinHasAReason(t *testing.T) {
	for name, tt := range map[string]struct {
		before burst
		want   string
	}{
		"full window": {burst{4, constantLatency(time.Millisecond), 0}, "4 new nodes are still starting"},
		"slow commit": {burst{1, constantLatency(90 * time.Millisecond), 0}, "took up to 90ms to commit"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newJoinPacer()
				tt.before.run(t, p)
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() { done <- p.admit(ctx, "late", func() error { return nil }) }()
				synctest.Wait()
				if got := p.throttles(); len(got) != 1 || got[0].Node != "late" || !strings.Contains(got[0].Why, tt.want) {
					t.Errorf("throttles() = %+v, want one for node late that contains %q", got, tt.want)
				}

				cancel()
				if err := <-done; !errors.Is(err, context.Canceled) {
					t.Errorf("admit() = %v, want context.Canceled", err)
				}
				if got := p.throttles(); got != nil || len(p.turn) != 0 {
					t.Errorf("after the wait: throttles() = %+v and %d holders of the turn, want none", got, len(p.turn))
				}
			})
		})
	}
}
