package closure

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// retryInterval is the time between calls to a node that fails, and between checks for lost nodes.
const retryInterval = 100 * time.Millisecond

// A Caller sends a request to a node, which may be the leader itself.
type Caller func(ctx context.Context, node string, req *skeinv1.AwaitClosureRequest) error

// Nodes implements releases.Closures.
type Nodes struct {
	Term *controller.Term
	Call Caller
}

// Confirm returns once every node that is not lost enforces the stored Closure and has saved it.
func (n Nodes) Confirm(ctx context.Context, namespace string) error {
	row, exists := n.Term.Store.Get(object.ClosureKey(namespace))
	if !exists {
		return fmt.Errorf("project %s is open", namespace)
	}
	return n.await(ctx, &skeinv1.AwaitClosureRequest{Namespace: namespace, Step: skeinv1.AwaitClosureRequest_STEP_ENFORCED, Version: row.Version})
}

// Drain returns once no router has a running request for the project, other than streams.
func (n Nodes) Drain(ctx context.Context, namespace string) error {
	return n.await(ctx, &skeinv1.AwaitClosureRequest{Namespace: namespace, Step: skeinv1.AwaitClosureRequest_STEP_DRAINED})
}

// A result is the outcome of one call.
type result struct {
	node string
	err  error
}

var errNoResponse = errors.New("no response")

// await calls all nodes until each has succeeded or is lost.
func (n Nodes) await(ctx context.Context, req *skeinv1.AwaitClosureRequest) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan result)
	pending := map[string]error{}
	for node := range n.live() {
		pending[node] = errNoResponse
		wg.Go(func() { n.retry(ctx, node, req, results) })
	}

	check := time.NewTicker(retryInterval)
	defer check.Stop()
	for len(pending) > 0 {
		select {
		case r := <-results:
			pending[r.node] = r.err
			if r.err == nil {
				delete(pending, r.node)
			}
		case <-check.C:
			live := n.live()
			maps.DeleteFunc(pending, func(node string, _ error) bool { return !live[node] })
		case <-ctx.Done():
			node := slices.Min(slices.Collect(maps.Keys(pending)))
			return fmt.Errorf("node %s did not confirm: %w", node, pending[node])
		}
	}
	return nil
}

// retry calls a node until it succeeds, and sends the result of each call that ctx did not interrupt.
func (n Nodes) retry(ctx context.Context, node string, req *skeinv1.AwaitClosureRequest, results chan<- result) {
	for {
		err := n.Call(ctx, node, req)
		if ctx.Err() != nil {
			return
		}

		select {
		case results <- result{node, err}:
		case <-ctx.Done():
		}
		if err == nil {
			return
		}

		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
			return
		}
	}
}

// live returns the nodes that are not lost.
func (n Nodes) live() map[string]bool {
	n.Term.Cache.Lock()
	defer n.Term.Cache.Unlock()

	out := map[string]bool{}
	for name, node := range n.Term.Cache.Nodes {
		if !node.Lost() {
			out[name] = true
		}
	}
	return out
}
