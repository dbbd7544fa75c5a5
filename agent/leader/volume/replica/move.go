package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// finalSyncBytes decides when a move stops the Pods for the final transfer: the previous
	// transfer must have been no larger than this. This amount takes about a second at 1 Gbit/s.
	finalSyncBytes = 64 << 20
	// convergeTimeout is the time after which a move proceeds even though every transfer exceeds
	// finalSyncBytes. This happens if the Pods write too fast for the backlog to shrink.
	convergeTimeout = 10 * time.Minute
	// transferFailureTimeout is how long transfers may keep failing before a move is aborted.
	transferFailureTimeout = 30 * time.Second
)

// A moveState is the input for deciding the next step of a move.
type moveState struct {
	from, to  *node // nil if not in the cluster
	fromLost  bool  // from has been declared lost
	toLost    bool
	requested bool // the move is still requested
	stopping  bool
	stuck     string // disk problem that blocks transfers from the source; see core.StuckDisk
	pods      int    // number of Pods in the store that are bound to the owner
	volumes   []moveVolume
}

// A moveVolume is one of the volumes that move together.
type moveVolume struct {
	since   time.Time // when its move was requested
	replica storage.VolumeReplica
	report  Report // latest in this term, or the zero value
	empty   bool   // no container has been started with it
}

// A step is the next action of a move.
type step int

const (
	wait   step = iota
	stop        // stop the Pods, since little is left to send
	finish      // the new owner has all data
	abort       // leave the data where it is
)

// next returns the next step of a move, with a reason if it is abort.
func (s *moveState) next(now time.Time) (action step, why string) {
	switch {
	case s.from == nil || s.fromLost:
		return abort, "the source node is lost"
	case s.to == nil || s.toLost:
		return abort, "the target node is lost"
	case !s.requested && !s.stopping:
		return abort, "the node is no longer being drained"
	case s.stopping && s.pods > 0:
		return wait, ""
	}
	action = finish
	if !s.stopping {
		action = stop
	}
	for _, mv := range s.volumes {
		if mv.replica.Problem != "" && now.Sub(mv.replica.Since) > transferFailureTimeout {
			return abort, "replication is failing: " + mv.replica.Problem
		}
		if s.stopping && !mv.complete() || !s.stopping && !mv.nearlyComplete(now) {
			action = wait
		}
	}
	if action == stop && s.stuck != "" {
		action = wait // keep the Pods running: their last writes could not be sent
	}
	return action, ""
}

// complete reports whether the new owner has everything that the last Pod wrote.
func (t *moveVolume) complete() bool {
	return t.report.Stopped && t.report.Move.Equal(t.since) && (!t.report.At.IsZero() || t.empty)
}

// nearlyComplete reports whether so little is left to send that the Pods can stop.
func (t *moveVolume) nearlyComplete(now time.Time) bool {
	if t.empty {
		return true
	}
	return !t.report.At.IsZero() && t.report.Problem == "" && t.report.Move.Equal(t.since) && (t.report.Sent <= finalSyncBytes || now.Sub(t.since) > convergeTimeout)
}

// move advances the move of a volume and its group. It starts a move if the owner is being drained
// together with its volumes.
func (p *pass) move(v *volume) error {
	if v.Claim == nil || core.IsEphemeralClaim(v.Claim) {
		v.Move = nil // deleted and ephemeral data stays where it is
		return nil
	}
	drained := p.drained(v.owner()) || p.leavesWithMirrors(v)
	if v.Move == nil && !drained {
		return nil
	}
	g := p.movingWith(v)
	if v.Move != nil && slices.ContainsFunc(g.volumes, func(other *volume) bool { return !sameStage(other.Move, v.Move) }) {
		// A Pod has started using another volume together with v. That volume's data has not been
		// sent and its Pods have not been stopped, so the move starts again for the whole group.
		again := storage.VolumeMove{To: v.Move.To, Drain: v.Move.Drain, Problem: v.Move.Problem}
		p.cancelMove(g, "")
		p.startMove(g, again)
	}
	if g.volumes[0] != v || g.converting() != nil {
		return nil // the first volume handles the whole group
	}
	if missing := g.missing(); missing != nil {
		p.cancelMove(g, "node "+v.owner()+" no longer has the data for "+missing.claimName())
		return nil
	}
	if v.Move == nil || v.Move.To == "" {
		if owner := p.nodes[v.owner()]; !drained || owner == nil || !owner.ready { // a node that is down cannot send
			p.cancelMove(g, "")
			return nil
		}
		to, refused := p.target(g)
		p.startMove(g, storage.VolumeMove{To: to, Drain: true, Problem: refused})
		if to == "" {
			p.after(placementRetryInterval)
		}
		return nil
	}
	s := p.moveState(g, !v.Move.Drain || drained)
	switch action, why := s.next(p.now); action {
	case wait:
		problem := ""
		if s.stuck != "" {
			problem = "the disk of node " + v.owner() + " " + s.stuck
		}
		for _, other := range g.volumes {
			if other.Move.Problem != problem {
				other.Move = &storage.VolumeMove{To: other.Move.To, Since: other.Move.Since, Drain: other.Move.Drain, Stopping: other.Move.Stopping, Problem: problem}
			}
		}
		p.after(transferFailureTimeout)
	case stop:
		return p.stopPods(g)
	case finish:
		p.finish(g)
	case abort:
		p.cancelMove(g, why)
	}
	return nil
}

// placementRetryInterval is how often to look for a node that can take a volume.
const placementRetryInterval = 5 * time.Second

// drained reports whether a node is being drained together with its volumes.
func (p *pass) drained(node string) bool {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	n := p.Cache.Nodes[node]
	return n != nil && drainsVolumes(n)
}

// drainsVolumes reports whether a node's drain request includes its volumes.
func drainsVolumes(n *cache.Node) bool { return n.Drain.Leaving != nil && n.Drain.Leaving.Volumes }

func (p *pass) moveState(g *group, requested bool) *moveState {
	first := g.volumes[0]
	s := &moveState{from: p.nodes[first.owner()], to: p.nodes[first.Move.To], requested: requested, stopping: first.Move.Stopping, pods: len(g.localPods())}
	s.stuck = p.stuckDisk(first)
	s.fromLost = p.isLost(first.owner())
	s.toLost = p.isLost(first.Move.To)
	for _, v := range g.volumes {
		mv := moveVolume{since: v.Move.Since, empty: v.own.New}
		if c := storage.ReplicaOn(v.Copies, v.Move.To); c != nil {
			mv.replica = *c
		}
		if r, ok := p.lastReport(v.id(), v.Move.To); ok && r.Generation == v.own.Generation {
			mv.report = r
		}
		if v.own.Mirrored {
			mv = p.mirrorMoveState(v, mv.replica)
		}
		s.volumes = append(s.volumes, mv)
	}
	return s
}

func (p *pass) isLost(node string) bool {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	n := p.Cache.Nodes[node]
	return n == nil || n.Lost()
}

// startMove starts moving the volumes of a group.
func (p *pass) startMove(g *group, to storage.VolumeMove) {
	to.Since = p.now.UTC().Truncate(time.Millisecond)
	for _, v := range g.volumes {
		if v.Move != nil && v.Move.To == to.To && v.Move.Problem == to.Problem {
			continue
		}
		move := to
		v.Move = &move
		if to.To != "" {
			p.event(v, corev1.EventTypeNormal, "VolumeMoves", "moving the data from "+v.owner()+" to "+to.To+"; the Pods keep running until the final transfer")
		} else {
			p.event(v, corev1.EventTypeWarning, "VolumeStays", "no other node can take both the volume and its Pods: "+to.Problem)
		}
	}
}

// cancelMove cancels a group's move. The group's Pods restart on the current owner.
func (p *pass) cancelMove(g *group, why string) {
	for _, v := range g.volumes {
		if v.Move != nil && why != "" {
			p.event(v, corev1.EventTypeWarning, "VolumeStays", "canceled the move from "+v.owner()+" to "+v.Move.To+": "+why)
		}
		v.Move = nil
	}
}

// stopPods stops the Pods of a group, unless a disruption budget forbids that. No replacement
// starts until the data has moved; see cache.Volume.MovesTo.
func (p *pass) stopPods(g *group) error {
	localPods := g.localPods()
	p.Cache.Lock()
	allowed := p.cfg.Budgets.DisruptionsAllowed(g.volumes[0].Spec.ClaimRef.Namespace)
	problem := ""
	for _, pod := range localPods {
		if allowed == nil || !pod.Active() {
			continue
		}
		if against := allowed.BlockedBy(pod); len(against) > 0 {
			problem = "pod " + pod.Key.Name + ": " + core.BlockByBudgets(against, allowed.NeverAllows(pod)).Message
			break
		}
		allowed.Spend(pod)
	}
	p.Cache.Unlock()
	if problem != "" {
		for _, v := range g.volumes {
			v.Move.Problem = problem
		}
		p.after(placementRetryInterval)
		return nil
	}
	p.savePods(g, localPods)
	purpose := "move its data to " + g.volumes[0].Move.To
	if g.converting() != nil {
		purpose = "convert its volume"
	}
	for _, pod := range localPods {
		op, err := controller.StopPod(p.Store, pod, p.now)
		if err != nil {
			return err
		}
		if op != nil {
			p.ops = append(p.ops, op)
			p.events = append(p.events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing", "stopping the Pod to "+purpose))
		}
	}
	for _, v := range g.volumes {
		v.Move.Stopping = true
		v.Move.Problem = ""
	}
	return nil
}

// finish makes the target node the owner of a group. The target must already have all data.
func (p *pass) finish(g *group) {
	for _, v := range g.volumes {
		from := v.owner()
		to := v.Move.To
		r, _ := p.lastReport(v.id(), to)
		if v.own.Mirrored {
			p.handOver(v)
		} else {
			p.setOwner(v, to)
			if !r.At.IsZero() {
				v.Copies = append(v.Copies, storage.VolumeReplica{Node: from, At: r.At.UTC().Truncate(time.Millisecond), Bytes: r.Bytes, Files: r.Files})
			}
		}
		p.event(v, corev1.EventTypeNormal, "VolumeMoved", fmt.Sprintf("moved the data to %s from %s", to, from))
	}
}

// setOwner makes a node the owner of a volume.
func (p *pass) setOwner(v *volume, node string) {
	storage.SetVolumeNode(v.PersistentVolume, node)
	v.own.Generation++
	v.own.Quarantined = ""
	v.Move = nil
	v.state.MissingSince = time.Time{}
	v.Copies = without(v.Copies, node)
}

// Move starts moving a claim's volume and its group to another node, or to any suitable node if to
// is empty. It returns the target node.
func (c *Controller) Move(ctx context.Context, claim state.Key, to string) (string, error) {
	err := c.change(ctx, claim, func(p *pass, v *volume, g *group) error {
		from := p.nodes[v.owner()]
		disk := p.stuckDisk(v)
		switch {
		case g.missing() != nil:
			return refuse(failoverCommand(g.missing()), "node %s no longer has the data for %s", v.owner(), g.missing().claimName())
		case g.converting() != nil:
			return refuse("wait for the conversion to finish", "the volume of %s is being converted", g.converting().claimName())
		case to == v.owner():
			return refuse("", "the data of %s is already on %s", v.claimName(), to)
		case from != nil && from.ready && disk != "":
			return refuse(storage.StuckDiskAdvice(v.PersistentVolume, v.state, disk), "the disk of node %s %s, so the data of %s cannot be moved", v.owner(), disk, v.claimName())
		case v.Move != nil && v.Move.To != "" && (to == "" || to == v.Move.To):
			to = v.Move.To
			return nil
		case v.Move != nil && v.Move.Stopping:
			return refuse("wait for that move to finish", "the data of %s is already being moved to %s", v.claimName(), v.Move.To)
		case from == nil || !from.ready:
			return refuse(failoverCommand(v), "node %s has the data of %s but is not ready", v.owner(), v.claimName())
		case to == "":
			var refused string
			to, refused = p.target(g)
			if to == "" {
				return refuse("", "no other node can take both %s and its Pods: %s", v.claimName(), refused)
			}
		case p.nodes[to] == nil:
			return refuse(`list the nodes with "skein node ls"`, "node %s not found", to)
		case !p.nodes[to].ready:
			return refuse("", "node %s is not ready", to)
		default:
			if refused := p.fits(g, to); refused != "" {
				return refuse("", "node %s cannot run the Pods that use %s: %s", to, v.claimName(), refused)
			}
		}
		p.startMove(g, storage.VolumeMove{To: to})
		return nil
	})
	return to, err
}

func refuse(hint, format string, args ...any) error {
	return &store.Error{Reason: store.Refused, Hint: hint, Message: fmt.Sprintf(format, args...) + "; nothing was changed"}
}

// change applies a user's request to the volume of a claim and its current group, and commits the
// result.
func (c *Controller) change(ctx context.Context, claim state.Key, apply func(*pass, *volume, *group) error) error {
	if c.Format() < storage.FormatVolumeCopies {
		return refuse("upgrade every node first", "a node runs an older version that does not support moving volumes")
	}
	return c.Step(ctx, claim, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		release, err := c.TakeTurn(ctx)
		if err != nil {
			return 0, err
		}
		defer release()
		p, err := c.begin()
		if err != nil {
			return 0, err
		}
		i := slices.IndexFunc(p.volumes, func(v *volume) bool { return v.Claim != nil && object.KeyOf(v.Claim) == claim })
		if i < 0 {
			if _, ok := c.Store.Get(claim); !ok {
				return 0, store.NotFoundError(*object.KindsByName[claim.Kind], claim.Namespace, claim.Name)
			}
			return 0, refuse("", "persistentvolumeclaim %s/%s has no built-in volume on a node", claim.Namespace, claim.Name)
		}
		if err := apply(p, p.volumes[i], p.moveGroup(p.volumes[i])); err != nil {
			return 0, err
		}
		if err := p.write(); err != nil {
			return 0, err
		}
		if _, err := c.Commit(ctx, p.ops); err != nil {
			return 0, err
		}
		c.Events.Add(p.events...)
		c.queue.Add(controller.Everything)
		return 0, nil
	})
}
