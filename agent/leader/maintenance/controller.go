// Package maintenance carries out rolling upgrades, reboots and replacements of mirror processes,
// and starts reboots in the maintenance window. [Step] makes all decisions. DESIGN.md in the parent
// directory explains why two nodes never go down together.
package maintenance

import (
	"bytes"
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Cluster gives access to the nodes.
type Cluster interface {
	// Observe returns the state of the cluster, with a new ticket from each node that responds. op
	// may be nil.
	Observe(ctx context.Context, op *cluster.Operation) (*Observation, error)
	Command(ctx context.Context, node string, command *skeinv1.HostCommand) error
	// StepDown transfers leadership to another voter.
	StepDown(ctx context.Context) error
}

const (
	stepInterval = time.Second
	// idleInterval is the delay between checks of a stopped upgrade and of the maintenance window. It
	// also limits how long a jump of the wall clock can go unnoticed.
	idleInterval = time.Minute
	// drainMargin is how much longer than the operation's timeout a drain request lasts.
	drainMargin = time.Minute
)

// A Controller drives the cluster's Operation for one term.
type Controller struct {
	*controller.Term
	cluster   Cluster
	rebalance func(context.Context) error

	timers        Timers
	rebalanced    chan struct{} // closed when the rebalance has ended; nil if there is none
	rebalanceErr  error         // valid once rebalanced is closed
	stopRebalance context.CancelFunc
}

// New returns a Controller. rebalance spreads the Pods, and returns when it has finished.
func New(t *controller.Term, c Cluster, rebalance func(context.Context) error) *Controller {
	return &Controller{Term: t, cluster: c, rebalance: rebalance}
}

// Run takes steps until ctx is canceled. It uses no timer while there is no operation and no window.
func (c *Controller) Run(ctx context.Context) error {
	watch := c.Store.Changed(state.Selector{Kind: cluster.KindOperation}, state.Selector{Kind: cluster.KindRebootWindow})
	defer watch.Close()
	defer c.endRebalance()
	for {
		delay, err := c.sync(ctx)
		if err != nil {
			delay = stepInterval
			if !controller.IsConflict(err) && ctx.Err() == nil {
				c.Log.Warn("cannot continue the upgrade or reboot; retrying", "err", err)
			}
		}
		var wake <-chan time.Time
		changed := watch.C()
		if delay > 0 {
			wake = time.After(delay)
		}
		if delay == stepInterval {
			changed = nil // a step's own commit must not cause the next step
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-wake:
		}
	}
}

// sync takes one step, and returns the delay until the next, or 0 if none is needed.
func (c *Controller) sync(ctx context.Context) (time.Duration, error) {
	op, version, err := object.CurrentOperation(c.Store)
	if err != nil {
		return 0, err
	}
	if !op.Active() && !needsTidying(op) {
		c.endRebalance()
		return c.syncWindow(ctx, op, version)
	}
	o, err := c.cluster.Observe(ctx, op)
	if err != nil {
		return 0, err
	}
	select {
	case <-c.rebalanced:
		o.Rebalanced = true
		o.RebalanceError = c.rebalanceErr
	default:
	}
	d := Step(op, c.timers, o)
	if err := c.commit(ctx, &d, version); err != nil {
		return 0, err
	}
	c.timers = d.Timers
	c.recordEvents(op, d.Operation)
	c.act(ctx, &d)
	if !d.Operation.Active() && d.Operation.Reversible() {
		return idleInterval, nil
	}
	return stepInterval, nil
}

// commit stores a decision. It commits even an unchanged operation if the decision has commands, to
// prove that this node still leads and that the user has not aborted.
func (c *Controller) commit(ctx context.Context, d *Decision, version uint64) error {
	put, err := object.Put(d.Operation, version)
	if err != nil {
		return err
	}
	ops := []*logv1.Op{put}
	if d.Drain != "" || d.Undrain != "" {
		drain, err := c.drainOp(d)
		if err != nil {
			return err
		}
		ops = append(ops, drain...)
	}
	if row, ok := c.Store.Get(object.OperationKey()); ok && len(ops) == 1 && len(d.Commands) == 0 && bytes.Equal(row.Body, put.GetPut().GetBody()) {
		return nil
	}
	_, err = c.Commit(ctx, ops)
	return err
}

// drainOp sets or clears the request with which a host that shuts down hands over its Pods. It
// leaves a user's drain alone.
func (c *Controller) drainOp(d *Decision) ([]*logv1.Op, error) {
	name := d.Undrain
	var request *core.DrainRequest
	if d.Drain != "" {
		until := c.Now().Add(d.Operation.Spec.Timeout.Duration + drainMargin).UTC().Truncate(time.Millisecond)
		name = d.Drain
		request = &core.DrainRequest{Reason: core.ReasonShutdown, Until: until}
	}
	row, ok := c.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil, nil
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, err
	}
	current, err := core.DrainRequestOf(node)
	if err != nil || current == request || current != nil && current.Reason != core.ReasonShutdown {
		return nil, err
	}
	if err := core.SetDrainRequest(node, request); err != nil {
		return nil, err
	}
	put, err := object.Put(node, row.Version)
	return []*logv1.Op{put}, err
}

// act carries out a committed decision. It need not handle errors, because the next observation
// shows what has happened.
func (c *Controller) act(ctx context.Context, d *Decision) {
	var sent sync.WaitGroup
	for node, command := range d.Commands {
		sent.Go(func() {
			if err := c.cluster.Command(ctx, node, command); err != nil && ctx.Err() == nil {
				c.Log.Warn("node did not confirm a command", "node", node, "action", command.GetAction().String(), "err", err)
			}
		})
	}
	sent.Wait()
	if d.StepDown {
		if err := c.cluster.StepDown(ctx); err != nil && ctx.Err() == nil {
			c.Log.Warn("cannot transfer leadership", "err", err)
		}
	}
	if !d.Rebalance {
		c.endRebalance()
	} else if c.rebalanced == nil {
		c.startRebalance(ctx)
	}
}

func (c *Controller) startRebalance(ctx context.Context) {
	ctx, c.stopRebalance = context.WithCancel(ctx)
	done := make(chan struct{})
	c.rebalanced = done
	go func() {
		defer close(done)
		c.rebalanceErr = c.rebalance(ctx)
	}()
}

func (c *Controller) endRebalance() {
	if c.rebalanced != nil {
		c.stopRebalance()
		<-c.rebalanced
		c.rebalanced = nil
	}
}

// recordEvents records the progress of each node, for "skein explain".
func (c *Controller) recordEvents(before, after *cluster.Operation) {
	for i, n := range after.Status.Nodes {
		row, member := c.Store.Get(state.Key{Kind: object.KindNode, Name: n.Name})
		if n.State == before.Status.Nodes[i].State || !member {
			continue
		}
		kind := corev1.EventTypeNormal
		text := after.Command()
		if !after.Spec.Until.IsZero() {
			text = "maintenance window"
		} else if after.Spec.Type == cluster.OperationReplacement {
			text = cluster.ReplacementCommand
		}
		progress := strings.ToLower(string(n.State))
		if n.State == cluster.NodeInstructed {
			progress = "started"
		}
		if n.State == cluster.NodeFailed {
			kind = corev1.EventTypeWarning
			progress = cmp.Or(after.Status.Message, progress)
		}
		c.Events.Eventf(controller.AboutNode(n.Name, row.UID), kind, after.Spec.Type, "%s: %s", text, progress)
	}
	if before.Status.Phase != after.Status.Phase {
		c.Log.Info("operation changed phase", "type", after.Spec.Type, "phase", after.Status.Phase, "detail", after.Status.Message)
	}
}

// syncWindow starts a reboot if the window is open and a host needs one.
func (c *Controller) syncWindow(ctx context.Context, last *cluster.Operation, version uint64) (time.Duration, error) {
	setting, _ := c.Store.Get(object.RebootWindowKey())
	window, _, err := object.CurrentWindow(c.Store)
	if err != nil || window == nil || setting == nil {
		return 0, err
	}
	opens, closes := window.Next(c.Now())
	if c.Now().Before(opens) || windowIsUsed(last, opens, closes) {
		return idleInterval, nil
	}
	o, err := c.cluster.Observe(ctx, nil)
	if err != nil {
		return 0, err
	}
	op := windowReboot(c.UID(), closes, o)
	if op == nil {
		return idleInterval, nil
	}

	op.UID = types.UID(c.UID())
	if last != nil {
		op.UID = last.UID
	}
	put, err := object.Put(op, version)
	if err != nil {
		return 0, err
	}
	_, err = c.Commit(ctx, []*logv1.Op{put, object.Check(setting.Key, setting.Version)})
	return stepInterval, err
}
