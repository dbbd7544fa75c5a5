package controller

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/core"
)

func TestEnqueueForNodeDelaysOnlyJoinsInLargeClusters(t *testing.T) {
	joining := &cache.Node{Reason: core.ReasonJoining}
	ready := &cache.Node{Reason: "AgentReady"}
	lost := &cache.Node{Reason: core.ReasonNodeLost}
	for name, tt := range map[string]struct {
		nodes    int
		old, cur *cache.Node
		want     time.Duration
	}{
		"join in a small cluster": {50, nil, joining, 0},
		"join":                    {2000, nil, joining, 400 * time.Millisecond},
		"new node is ready":       {2000, joining, ready, 400 * time.Millisecond},
		"loss":                    {2000, ready, lost, 0},
		"removal":                 {2000, joining, nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				term := &Term{Cache: cache.New(slog.New(slog.DiscardHandler), time.Now)}
				for i := range tt.nodes {
					term.Cache.Nodes[fmt.Sprint("n", i)] = ready
				}
				queue := NewQueue()
				start := time.Now()

				// Further changes must not postpone the pass.
				term.EnqueueForNode(queue, tt.old, tt.cur)
				for len(queue.Take(1)) == 0 && time.Since(start) < time.Minute {
					term.EnqueueForNode(queue, tt.old, tt.cur)
					time.Sleep(10 * time.Millisecond)
				}
				if got := time.Since(start); got != tt.want {
					t.Errorf("the key was ready after %v, want %v", got, tt.want)
				}
			})
		})
	}
}
