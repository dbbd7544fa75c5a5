package gossip

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestRingRebuildsAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.stopAll()
		n := c.nodes[0]
		synctest.Wait()
		var mu sync.Mutex
		var rebuilds []time.Time
		n.cfg.Domain = func(string) string { // called once per rebuild, for the only member
			mu.Lock()
			rebuilds = append(rebuilds, time.Now())
			mu.Unlock()
			time.Sleep(10 * time.Millisecond)
			return ""
		}

		var lastChange time.Time
		for range 200 {
			lastChange = time.Now()
			n.Refresh()
			time.Sleep(5 * time.Millisecond)
		}
		time.Sleep(time.Second)

		mu.Lock()
		defer mu.Unlock()
		if len(rebuilds) != 11 {
			t.Fatalf("got %d rebuilds of 10 ms for a second of changes, want 11", len(rebuilds))
		}
		if rebuilds[len(rebuilds)-1].Before(lastChange) {
			t.Error("the ring was not rebuilt after the last change")
		}
	})
}
