package nodehealth

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/verdict"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A node is declared lost within a second, but a Pod with a volume or a lease on that node cannot
// start elsewhere that soon. Such a Pod is left unchanged until controller.ReturnWait has passed, so
// that a short network interruption does not restart it. It receives no traffic in that time,
// because nodes ignore the endpoints on a lost node.
//
// The wait relies on datagrams. After an interruption of 1.5 s, TCP's backoff can keep the node's
// connections silent for as long again, and the node is ready only once it has a stream.

const (
	// maxReconnect is how much longer the leader waits for a lost node that answers probes. The whole
	// wait is about as long as the lease of an exclusive Pod.
	maxReconnect = 8 * time.Second
	// A node is probed at most once per silentInterval, or per answeredInterval after an answer.
	silentInterval   = 50 * time.Millisecond
	answeredInterval = 250 * time.Millisecond
)

// awaitsNode reports whether a Pod stays on its lost node while the leader waits for that node. The
// caller holds the cache's lock.
func (c *Monitor) awaitsNode(p *cache.Pod) bool {
	return p.Active() && (p.Exclusive || c.Cache.Anchored(p))
}

// worthAwaiting reports whether a wait for a node would keep any volume or Pod in place.
func (c *Monitor) worthAwaiting(node string) bool {
	c.Cache.Lock()
	defer c.Cache.Unlock()

	for _, v := range c.Cache.Volumes {
		if v.Node == node {
			return true
		}
	}
	for _, p := range c.Cache.ByNode[node] {
		if c.awaitsNode(p) {
			return true
		}
	}
	return false
}

// AwaitLostNodes starts a short wait for each node that an earlier leader has declared lost, because
// that leader's wait may have been in progress. It must be called once the cache is synced, before
// any controller runs and before Run.
func (c *Monitor) AwaitLostNodes(ctx context.Context) {
	var lost []string
	c.Cache.Lock()
	for name, n := range c.Cache.Nodes {
		if n.Lost() {
			lost = append(lost, name)
		}
	}
	c.Cache.Unlock()

	deadline := time.Now().Add(verdict.Defaults().Settle)
	for _, name := range lost {
		c.awaitReturn(ctx, name, deadline)
	}
}

// awaitReturn starts a wait for a node that is lost or about to be marked as lost.
func (c *Monitor) awaitReturn(ctx context.Context, node string, deadline time.Time) {
	if !time.Now().Before(deadline) || !c.worthAwaiting(node) {
		return
	}

	c.Returns.Begin(node)
	c.wg.Go(func() {
		c.probeUntil(ctx, node, deadline)
		if ctx.Err() != nil {
			return // the next leader waits again
		}

		if err := c.endWait(ctx, node); err != nil && ctx.Err() == nil {
			c.Log.Warn("cannot replace the Pods of a lost node; retrying", "node", node, "err", err)
		}
		c.lost.Add(controller.Everything) // for the Pods that remain
	})
}

// probeUntil probes a node until a deadline. Each answer moves the deadline to ReturnWait after that
// answer, by at most maxReconnect in all.
//
// It continues when the node is ready again. That keeps it independent of the order in which the
// node's loss and return are committed.
func (c *Monitor) probeUntil(ctx context.Context, node string, deadline time.Time) {
	rules := verdict.Defaults()
	limit := deadline.Add(maxReconnect)

	for ctx.Err() == nil && time.Now().Before(deadline) {
		c.showWait(node, deadline)
		next := time.Now().Add(silentInterval)

		probeCtx, cancel := context.WithDeadline(ctx, deadline)
		result := c.Prober.ProbeSelf(probeCtx, node, 0)
		cancel()

		if result == skeinv1.ProbeResult_PROBE_RESULT_ALIVE {
			c.enqueue(verdict.Answered{Node: node})
		}
		if result == skeinv1.ProbeResult_PROBE_RESULT_ALIVE || result == skeinv1.ProbeResult_PROBE_RESULT_AGENT_GONE {
			deadline = earlier(time.Now().Add(controller.ReturnWait), limit)
			next = time.Now().Add(answeredInterval)
		}

		select {
		case <-ctx.Done():
		case <-time.After(time.Until(earlier(next, deadline))):
		}

		if time.Since(deadline) > rules.Late { // this process was paused, and may have missed an answer
			deadline = earlier(time.Now().Add(rules.Verify), limit)
		}
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// showWait lists a wait as a throttle until its deadline, unless the node is back.
func (c *Monitor) showWait(node string, deadline time.Time) {
	c.Cache.Lock()
	n := c.Cache.Nodes[node]
	down := n != nil && (n.Lost() || c.Cache.IsSuspect(node))
	c.Cache.Unlock()

	if !down {
		c.Throttles.release(ThrottleReturn, node)
		return
	}
	c.Throttles.hold(Throttle{
		Name: ThrottleReturn, Node: node, Until: deadline,
		Why: "node " + node + " may be back in a moment, so its volumes, their Pods and its exclusive Pods stay in place",
	})
}

// endWait ends a wait, and handles the Pods that have waited if the node is still lost. It does both
// in one turn, so that those Pods are recorded as lost before their volumes fail over.
func (c *Monitor) endWait(ctx context.Context, node string) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err // the term has ended
	}
	defer release()

	c.Returns.End(node)
	_, err = c.replaceInTurn(ctx, nil)
	return err
}
