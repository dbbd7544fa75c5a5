package nodehealth

import (
	"context"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/signals/notify"
)

// A conditionWriter commits Ready conditions one at a time, keeping only the latest for each node.
// Node losses that are pending together are committed together.
type conditionWriter struct {
	*Monitor
	signal notify.Signal

	mu      sync.Mutex
	pending map[string]readyCondition
}

// A readyCondition is the desired Ready condition of a node.
type readyCondition struct {
	status  corev1.ConditionStatus
	reason  string
	message string
}

var agentReady = readyCondition{status: corev1.ConditionTrue, reason: reasonReady, message: "agent is running"}

func newConditionWriter(h *Monitor) *conditionWriter {
	return &conditionWriter{Monitor: h, signal: notify.New(), pending: map[string]readyCondition{}}
}

func (c *conditionWriter) write(node string, w readyCondition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending[node] = w
	c.signal.Notify()
}

func (c *conditionWriter) run(ctx context.Context) {
	loop := reconcile.Loop{Name: "verdicts", Wake: c.signal.C, Do: c.flush, Logger: c.Log}
	_ = loop.Run(ctx) // always returns nil
}

func (c *conditionWriter) flush(ctx context.Context) error {
	for {
		c.mu.Lock()
		batch := c.pending
		c.pending = map[string]readyCondition{}
		c.mu.Unlock()
		if len(batch) == 0 {
			return nil
		}
		if err := c.writeAll(ctx, batch); err != nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			for name, w := range batch {
				if _, newer := c.pending[name]; !newer {
					c.pending[name] = w // rewriting a committed condition is a no-op
				}
			}
			return err
		}
	}
}

// writeAll commits a batch of conditions. Node losses go first, because a node's Pods are not
// replaced until its loss is committed.
func (c *conditionWriter) writeAll(ctx context.Context, batch map[string]readyCondition) error {
	evidence := map[string]string{}
	for name, w := range batch {
		if w.reason == object.ReasonNodeLost {
			evidence[name] = w.message
		}
	}
	if len(evidence) > 0 {
		if err := c.declareLost(ctx, evidence); err != nil {
			return err
		}
	}
	names := slices.Sorted(maps.Keys(batch))
	names = slices.DeleteFunc(names, func(name string) bool { return batch[name].reason == object.ReasonNodeLost })
	for _, name := range names {
		w := batch[name]
		if err := c.setReady(ctx, name, w.status, w.reason, w.message); err != nil {
			return err
		}
	}
	return nil
}
