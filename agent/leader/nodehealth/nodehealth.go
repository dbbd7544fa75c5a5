// Package nodehealth maintains the Ready condition of Nodes. It probes unresponsive nodes, marks
// them as lost, and replaces their Pods in the same transaction. Package verdict decides when a
// node is lost, and each workload's planner creates the new Pods. Pods that cannot start elsewhere
// at once stay for a moment, in case the node returns.
package nodehealth

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/verdict"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// verifyTimeout bounds a verification. It is reached only if a helper does not answer.
	verifyTimeout = 500 * time.Millisecond
	// maxQueuedEvents bounds the event queue. Reports beyond the limit are dropped. This is safe
	// because nodes repeat their reports.
	maxQueuedEvents = 10_000
	// maxViewAge is how stale the view of the ring may be when a report is processed.
	maxViewAge = 200 * time.Millisecond
)

// reasonReady is the Ready reason of a Node whose agent is running.
const reasonReady = "AgentReady"

// A Monitor drives the verdict state machine. The Monitor sends it events about nodes, runs the
// probes that it requests, and passes its verdicts to the conditionWriter.
type Monitor struct {
	*controller.Term
	Config
	owners    workload.Planners
	machine   *verdict.Machine
	signal    notify.Signal // an event is queued or a report arrived from a node
	changed   notify.Signal // Nodes changed in the store
	writer    *conditionWriter
	wg        sync.WaitGroup
	refreshed time.Time // when the state machine last received the node list
	Throttles *throttles

	lost          *reconcile.Queue[state.Key] // queue for replaceLost
	leases        leases
	budget        verdict.Budget // limits Pod moves; spent only while holding the turn
	deletedLeases []string       // UIDs of deleted leased Pods; guarded by the cache's lock

	mu    sync.Mutex
	queue []verdict.Event
	alive map[string]bool // nodes heard from in this term
}

// Config configures a Monitor.
type Config struct {
	Prober  Prober
	Leaders Leaders
	// Answers reports whether a node's agent answers an RPC over TCP. If nil, no agent is called.
	Answers func(ctx context.Context, node string) bool
	// Observers returns a snapshot of each node's observers in this agent's view of the ring. Only
	// their reports count. If nil, every node observes every other.
	Observers func() func(node string) []string
}

// Prober checks whether nodes are alive by sending them new datagrams.
type Prober interface {
	// Probe asks helper to probe node. An error means that helper did not answer.
	Probe(ctx context.Context, helper, node string, epoch uint64) (skeinv1.ProbeResult, error)
	// ProbeSelf probes node from this node.
	ProbeSelf(ctx context.Context, node string, epoch uint64) skeinv1.ProbeResult
}

// Leaders lists the Raft members and transfers leadership.
type Leaders interface {
	Members() (members []consensus.Member, index uint64, err error)
	TransferLeadership(ctx context.Context, name string) error
}

func New(t *controller.Term, cfg Config, owners workload.Planners) *Monitor {
	c := &Monitor{
		Term: t, Config: cfg, owners: owners, machine: verdict.New(t.Name, verdict.Defaults()),
		signal: notify.New(), changed: notify.New(), lost: controller.NewQueue(),
		Throttles: &throttles{held: map[Throttle]Throttle{}}, alive: map[string]bool{t.Name: true},
	}
	c.leases.table = lease.NewTable(time.Now())
	c.writer = newConditionWriter(c)
	return c
}

func (c *Monitor) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "lost nodes", Queue: c.lost, Reconcile: c.replaceLost, Resync: 10 * time.Second,
		Watches: cache.Watches{OnNode: c.nodeChanged, OnPod: c.podChanged},
	}
}

func (c *Monitor) nodeChanged(old, cur *cache.Node) {
	if old == nil || cur == nil || !old.SameHealth(cur) {
		c.lost.Add(controller.Everything)
		c.changed.Notify()
	} else if _, tainted := outOfService(cur); tainted && cur.Lost() {
		c.lost.Add(controller.Everything)
	}
}

func (c *Monitor) podChanged(old, cur *cache.Pod) {
	if cur == nil && old.Leased {
		c.deletedLeases = append(c.deletedLeases, old.Uid)
	}
	if cur == nil || cur.Node == "" {
		return
	}
	if n := c.Cache.Nodes[cur.Node]; n == nil {
		c.lost.Add(controller.Everything) // the Pod is bound to a node that does not exist
	} else if _, tainted := outOfService(n); n.Lost() && (tainted || cur.Forced) {
		c.lost.Add(controller.Everything) // the Pod may have been freed
	}
}

func (c *Monitor) enqueue(ev verdict.Event) {
	c.mu.Lock()
	if _, report := ev.(verdict.Report); !report || len(c.queue) < maxQueuedEvents {
		c.queue = append(c.queue, ev)
	}
	c.mu.Unlock()
	c.signal.Notify()
}

func (c *Monitor) Suspect(reporter string, r *skeinv1.SuspectRequest) {
	c.enqueue(verdict.Report{
		Reporter: reporter, Node: r.GetNode(), Epoch: r.GetEpoch(), Cleared: r.GetCleared(),
		MachineSilent: r.GetMachineSilent(), Silent: time.Duration(r.GetSilentMs()) * time.Millisecond,
	})
}

func (c *Monitor) StreamOpened(node string) {
	c.setAlive(node, true)
	c.enqueue(verdict.StreamOpen{Node: node})
}

func (c *Monitor) StreamClosed(node string) {
	c.setAlive(node, false)
	c.enqueue(verdict.StreamClosed{Node: node})
}

func (c *Monitor) Heard(node string) {
	c.setAlive(node, true)
	if !c.Cache.IsReady(node) {
		c.signal.Notify()
	}
}

func (c *Monitor) setAlive(node string, alive bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.alive, node)
	if alive {
		c.alive[node] = true
	}
}

// Run monitors nodes until ctx is canceled.
func (c *Monitor) Run(ctx context.Context) error {
	c.wg.Go(func() { c.writer.run(ctx) })
	defer c.wg.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	c.Cache.MarkConnected(c.Name, true)
	c.step(ctx, c.members())
	c.step(ctx, verdict.Term{})
	c.Throttles.hold(Throttle{
		Name: throttleNewLeader, Until: time.Now().Add(verdict.Defaults().Settle),
		Why: c.Name + " just became leader and will not declare any node lost until it has heard from the other nodes",
	})
	for {
		c.mu.Lock()
		events := c.queue
		c.queue = nil
		c.mu.Unlock()
		for _, ev := range events {
			if _, report := ev.(verdict.Report); report && time.Since(c.refreshed) > maxViewAge {
				c.step(ctx, c.members())
			}
			c.trackStream(ev)
			c.step(ctx, ev)
		}
		c.markReady()
		var due <-chan time.Time
		if at := c.machine.Deadline(); !at.IsZero() {
			timer.Reset(max(time.Until(at), 0))
			due = timer.C
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.signal.C():
		case <-c.changed.C():
			c.step(ctx, c.members())
		case <-due:
			c.step(ctx, verdict.Tick{})
		}
	}
}

// trackStream records in the cache that a node's stream has opened or closed. The leader's own node
// needs none.
func (c *Monitor) trackStream(ev verdict.Event) {
	switch ev := ev.(type) {
	case verdict.StreamOpen:
		c.Cache.MarkConnected(ev.Node, true)
	case verdict.StreamClosed:
		c.Cache.MarkConnected(ev.Node, ev.Node == c.Name)
	}
}

// members returns an event that lists the nodes in the store, for the state machine.
func (c *Monitor) members() verdict.Members {
	c.refreshed = time.Now()
	var ev verdict.Members
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for _, name := range slices.Sorted(maps.Keys(c.Cache.Nodes)) {
		n := c.Cache.Nodes[name]
		member := verdict.Node{Name: name}
		switch {
		case n.Lost():
			member.State = verdict.Lost
		case n.Away():
			member.State = verdict.Gone
			member.Until = n.Since.Add(verdict.Defaults().Grace)
		}
		ev.Nodes = append(ev.Nodes, member)
	}
	if c.Observers != nil {
		ev.Observers = c.Observers()
	} else {
		ev.Observers = allOtherNodes(ev.Nodes)
	}
	return ev
}

// allOtherNodes returns an observer function for use without a ring: every node observes every
// other.
func allOtherNodes(nodes []verdict.Node) func(string) []string {
	return func(node string) []string {
		var names []string
		for _, n := range nodes {
			if n.Name != node {
				names = append(names, n.Name)
			}
		}
		return names
	}
}

func (c *Monitor) step(ctx context.Context, ev verdict.Event) {
	for _, a := range c.machine.Step(time.Now(), ev) {
		c.act(ctx, a)
	}
}

func (c *Monitor) act(ctx context.Context, a verdict.Action) {
	switch a := a.(type) {
	case verdict.Verify:
		c.wg.Go(func() { c.enqueue(c.verify(ctx, a)) })
	case verdict.Suspect:
		c.Log.Info("node is suspect", "node", a.Node)
		c.Cache.MarkSuspect(a.Node, true)
	case verdict.Clear:
		c.Log.Info("node is no longer suspect", "node", a.Node)
		c.Cache.MarkSuspect(a.Node, false)
	case verdict.GoneUntil:
		c.markAgentGone(a)
	case verdict.Declare:
		text := describeEvidence(a.Evidence)
		c.Log.Warn("node lost", "node", a.Node, "why", text, "suspectSince", a.Evidence.Since, "verifications", a.Evidence.Rounds)
		c.Cache.MarkSuspect(a.Node, true)
		c.awaitReturn(ctx, a.Node, a.Evidence.LastHeard.Add(controller.ReturnWait))
		c.writer.write(a.Node, readyCondition{status: corev1.ConditionUnknown, reason: object.ReasonNodeLost, message: text})
	case verdict.Return:
		c.Log.Info("node is back", "node", a.Node)
		c.Cache.MarkSuspect(a.Node, false)
		c.writer.write(a.Node, agentReady)
	case verdict.Slow:
		c.Log.Warn("many nodes became suspect at once; delaying failure detection", "count", a.Suspects, "batch", a.Batch, "until", a.Until)
		c.Events.Eventf(controller.AboutNode(c.Name, c.Cache.NodeUID(c.Name)), corev1.EventTypeWarning, "VerdictsSlowed",
			"%d nodes became suspect at once, so this node's own network may be at fault; nodes will "+
				"be declared lost after a delay, %d at a time", a.Suspects, a.Batch)
		c.Throttles.hold(Throttle{
			Name: throttleVerdicts, Until: a.Until, Open: true,
			Why: fmt.Sprintf("%d nodes became suspect at once, so the network of %s may be at fault; nodes will be "+
				"declared lost after a delay, %d at a time", a.Suspects, c.Name, a.Batch),
		})
	case verdict.Unheard:
		c.Log.Warn("node is reachable over TCP but not UDP", "node", a.Node)
		c.Events.Eventf(controller.AboutNode(a.Node, c.Cache.NodeUID(a.Node)), corev1.EventTypeWarning, "DatagramsLost",
			"the agent responds over TCP, but no node receives its UDP packets; check whether a "+
				"firewall drops UDP between the nodes")
	case verdict.Yield:
		c.wg.Go(func() { c.transferLeadership(ctx, a.To) })
	default:
		c.actOnFlapping(a)
	}
}

// markAgentGone records that a node has no agent that the leader can reach.
func (c *Monitor) markAgentGone(a verdict.GoneUntil) {
	reason := object.ReasonAgentGone
	why := "the host is up but the agent is not running"
	if a.Apart {
		reason = object.ReasonDisconnected
		why = "the agent is running but is not connected to the leader, " + c.Name
	}
	c.Log.Warn("node not ready", "node", a.Node, "why", why, "until", a.Until)
	c.writer.write(a.Node, readyCondition{
		status: corev1.ConditionUnknown, reason: reason,
		message: why + "; the node's Pods keep running and will be replaced unless the agent is back by " + a.Until.UTC().Format(time.RFC3339),
	})
	c.Cache.MarkSuspect(a.Node, false) // a node that is not ready gets no new Pods anyway
}

// transferLeadership transfers leadership to one of the given nodes. Those nodes can reach nodes
// that this leader cannot.
func (c *Monitor) transferLeadership(ctx context.Context, to []string) {
	members, _, err := c.Leaders.Members()
	if err != nil {
		return
	}
	for _, name := range to {
		if !slices.Contains(members, consensus.Member{Name: name, Voter: true}) {
			continue
		}
		err := c.Leaders.TransferLeadership(ctx, name)
		c.Log.Warn("most nodes cannot connect to this leader; transferring leadership", "node", name, "err", err)
		if err == nil {
			return
		}
	}
}

// actOnFlapping keeps new Pods off flapping nodes. It also handles the return of failure detection
// to normal speed.
func (c *Monitor) actOnFlapping(a verdict.Action) {
	switch a := a.(type) {
	case verdict.SlowOver:
		c.Log.Info("failure detection is back to normal")
		c.Throttles.release(throttleVerdicts, "")
	case verdict.Distrust:
		why := "node " + a.Node + " is flapping: it gets no new Pods, and takes longer to be declared lost"
		c.Log.Warn("node is flapping; not scheduling new Pods on it", "node", a.Node, "until", a.Until)
		if c.Throttles.hold(Throttle{Name: ThrottleNode, Node: a.Node, Until: a.Until, Why: why}) {
			c.Events.Eventf(controller.AboutNode(a.Node, c.Cache.NodeUID(a.Node)), corev1.EventTypeWarning, "ComesAndGoes", "%s", why)
		}
		c.Cache.MarkFlapping(a.Node, true)
	case verdict.Trust:
		c.Log.Info("node stopped flapping", "node", a.Node)
		c.Throttles.release(ThrottleNode, a.Node)
		c.Cache.MarkFlapping(a.Node, false)
	}
}

// describeEvidence explains in one line why a node was declared lost.
func describeEvidence(e verdict.Evidence) string {
	parts := []string{e.Why}
	if len(e.Reporters) > 0 {
		parts = append(parts, strings.Join(e.Reporters, ", ")+" missed its heartbeats")
	}
	if e.StreamClosed {
		parts = append(parts, "its connection to the leader closed")
	}
	return strings.Join(parts, "; ")
}

// markReady marks new nodes and this node itself as ready once they have been heard from. The state
// machine issues no verdicts for those cases.
func (c *Monitor) markReady() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for name := range c.alive {
		n := c.Cache.Nodes[name]
		if n == nil || !n.Known || n.Ready == corev1.ConditionTrue {
			continue
		}
		if name == c.Name || !n.Lost() && !n.Away() {
			c.writer.write(name, agentReady)
		}
	}
}
