package dataplane

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/overlay"
)

// slowOverlay counts the calls of Set, each of which takes 20 ms.
type slowOverlay struct {
	Overlay
	sets atomic.Int64
}

func (o *slowOverlay) Set(ctx context.Context, cfg overlay.Config) error {
	o.sets.Add(1)
	time.Sleep(20 * time.Millisecond)
	return o.Overlay.Set(ctx, cfg)
}

func TestJoinsAreRoutedInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		slow := &slowOverlay{Overlay: w.overlay}
		w.dp.mu.Lock()
		w.dp.cfg.Overlay = slow
		w.dp.mu.Unlock()
		join := func(i int) {
			w.put(testNode(fmt.Sprint("n", i), fmt.Sprint("192.0.2.", i), fmt.Sprintf("10.64.%d.0/24", i)))
			time.Sleep(30 * time.Millisecond)
		}
		expect := func(desc string, sets int64, peers int) {
			t.Helper()
			if gotSets, gotPeers := slow.sets.Load(), len(w.overlay.Config().Peers); gotSets != sets || gotPeers != peers {
				t.Fatalf("%s: got %d updates and %d peers, want %d and %d", desc, gotSets, gotPeers, sets, peers)
			}
		}

		join(2)
		expect("after the first join", 1, 1)

		for i := 3; i <= 7; i++ {
			join(i)
		}
		expect("during the pause", 1, 1)
		time.Sleep(100 * time.Millisecond)
		expect("after the pause", 2, 6)

		join(8)
		expect("during the next pause", 2, 6)
		w.put(web())
		time.Sleep(30 * time.Millisecond)
		expect("after a change of a Service", 3, 7)
	})
}
