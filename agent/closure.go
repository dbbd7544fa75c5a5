package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// closureTimeout bounds one call of AwaitClosure. The leader repeats it.
	closureTimeout = 15 * time.Second
	// drainInterval is the time between counts of a held project's running requests.
	drainInterval = 20 * time.Millisecond
)

// AwaitClosure returns once this node has reached a step in closing or opening a project.
func (v activity) AwaitClosure(ctx context.Context, req *skeinv1.AwaitClosureRequest) error {
	ctx, cancel := context.WithTimeout(ctx, closureTimeout)
	defer cancel()

	switch req.GetStep() {
	case skeinv1.AwaitClosureRequest_STEP_ENFORCED:
		return v.agent.confirmClosure(ctx, req.GetVersion())
	case skeinv1.AwaitClosureRequest_STEP_DRAINED:
		return v.agent.drainProject(ctx, req.GetNamespace())
	case skeinv1.AwaitClosureRequest_STEP_OPEN:
		return v.agent.dataplane.AwaitOpen(ctx, req.GetNamespace())
	case skeinv1.AwaitClosureRequest_STEP_UNSPECIFIED:
	}
	return fmt.Errorf("unknown step %d", req.GetStep())
}

func (a *Agent) confirmClosure(ctx context.Context, version uint64) error {
	if err := a.dataplane.AwaitIndex(ctx, version); err != nil {
		return err
	}
	if err := a.routing.Sync(ctx); err != nil {
		return fmt.Errorf("wait for the router: %w", err)
	}

	// After a reboot without a leader, an older state would start the earlier version, and leave it open.
	if err := a.replica.Save(); err != nil {
		return fmt.Errorf("save the local state: %w", err)
	}
	return nil
}

// drainProject waits until the router's only requests for a held project are waiting ones and streams.
func (a *Agent) drainProject(ctx context.Context, namespace string) error {
	for {
		stats, err := a.routerStats(ctx)
		if err != nil {
			return fmt.Errorf("count requests: %w", err)
		}

		running := slices.ContainsFunc(a.dataplane.HeldBackends(namespace), func(key string) bool {
			b := stats.Backends[key]
			return b.Active > b.Waiting+b.Streams
		})
		if !running {
			return nil
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(drainInterval):
		}
	}
}

// awaitClosureOn calls AwaitClosure on any node, including this one.
func (a *Agent) awaitClosureOn(ctx context.Context, node string, req *skeinv1.AwaitClosureRequest) error {
	if node == a.cfg.Name {
		return activity{agent: a}.AwaitClosure(ctx, req)
	}
	_, err := a.cluster.Router(node).AwaitClosure(ctx, req)
	return err
}

func (a *Agent) awaitOpenOn(ctx context.Context, node, namespace string) error {
	return a.awaitClosureOn(ctx, node, &skeinv1.AwaitClosureRequest{Namespace: namespace, Step: skeinv1.AwaitClosureRequest_STEP_OPEN})
}
