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
	// littleLeft is how much the last copy may have had to send for the rest to follow at once:
	// a second at 1 Gbit/s.
	littleLeft = 64 << 20
	// steadyAfter is when a move goes on though each copy has to send more than that: the Pods
	// write faster than the rest can get less.
	steadyAfter = 10 * time.Minute
	// patience is how long copies may fail until a move is given up.
	patience = 30 * time.Second
)

// A situation is what decides about the next step of a move.
type situation struct {
	from, to *node // nil: it is not in the cluster
	lost     bool  // the verdict on from
	lostTo   bool
	wanted   bool // whoever asked for the move still does
	stopping bool
	stuck    string // what the disk of from has that lets nothing leave it, as core.StuckDisk says
	pods     int    // of the log, on the owner
	parts    []part
}

// A part is one volume of those that go together.
type part struct {
	since  time.Time // when its move was asked for
	copied storage.VolumeCopy
	report Report // the last since this leader leads, the zero value if there was none
	empty  bool   // no container has been started with it
}

// A step is what a move needs next.
type step int

const (
	wait   step = iota
	stop        // the Pods, as little is left to be sent
	finish      // the new owner has everything
	giveUp      // the data stays where it is
)

// next decides about the next step of a move, and says why it is given up.
func (s *situation) next(now time.Time) (do step, why string) {
	switch {
	case s.from == nil || s.lost:
		return giveUp, "the node that has the data is lost"
	case s.to == nil || s.lostTo:
		return giveUp, "the node that it was to go to is lost"
	case !s.wanted && !s.stopping:
		return giveUp, "the node is not drained any more"
	case s.stopping && s.pods > 0:
		return wait, ""
	}
	do = finish
	if !s.stopping {
		do = stop
	}
	for _, one := range s.parts {
		if one.copied.Problem != "" && now.Sub(one.copied.Since) > patience {
			return giveUp, "it cannot be copied: " + one.copied.Problem
		}
		if s.stopping && !one.whole() || !s.stopping && !one.nearly(now) {
			do = wait
		}
	}
	if do == stop && s.stuck != "" {
		do = wait // what they leave could not be sent
	}
	return do, ""
}

// whole tells whether the new owner has everything that the last Pod has left.
func (t *part) whole() bool {
	return t.report.Stopped && t.report.Move.Equal(t.since) && (!t.report.At.IsZero() || t.empty)
}

// nearly tells whether so little is left to be sent that the Pods can stop.
func (t *part) nearly(now time.Time) bool {
	if t.empty {
		return true
	}
	return !t.report.At.IsZero() && t.report.Problem == "" && t.report.Move.Equal(t.since) && (t.report.Sent <= littleLeft || now.Sub(t.since) > steadyAfter)
}

// move brings the move of a volume, and of those that go with it, a step further, and begins one
// if its node is drained with its volumes.
func (p *pass) move(v *volume) error {
	if v.Claim == nil || core.GoesWithPod(v.Claim) {
		v.Move = nil // its data is in the bin, or its Pod's own, and stays there
		return nil
	}
	drained := p.drained(v.owner())
	if v.Move == nil && !drained {
		return nil
	}
	g := p.together(v)
	if g.volumes[0] != v {
		return nil // the first of them speaks for all
	}
	if gone := g.missing(); gone != nil {
		p.stay(g, "node "+v.owner()+" no longer has the data of "+gone.claimName())
		return nil
	}
	if v.Move == nil || v.Move.To == "" {
		if at := p.nodes[v.owner()]; !drained || at == nil || !at.ready { // who is lost sends nothing
			p.stay(g, "")
			return nil
		}
		to, refused := p.target(g)
		p.startMove(g, storage.VolumeMove{To: to, Drain: true, Problem: refused})
		if to == "" {
			p.after(lookForRoom)
		}
		return nil
	}
	for _, other := range g.volumes {
		if other.Move == nil { // a Pod has begun to use it beside the others
			other.Move = &storage.VolumeMove{To: v.Move.To, Since: v.Move.Since, Drain: v.Move.Drain, Stopping: v.Move.Stopping}
		}
	}
	s := p.situation(g, !v.Move.Drain || drained)
	switch do, why := s.next(p.now); do {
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
		p.after(patience)
	case stop:
		return p.stopPods(g)
	case finish:
		p.finish(g)
	case giveUp:
		p.stay(g, why)
	}
	return nil
}

// lookForRoom is how often a node is looked for that takes a volume.
const lookForRoom = 5 * time.Second

// drained tells whether a node is to be left, and its volumes with it.
func (p *pass) drained(node string) bool {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	n := p.Cache.Nodes[node]
	return n != nil && takesVolumes(n)
}

// takesVolumes tells whether a node is drained with its volumes.
func takesVolumes(n *cache.Node) bool { return n.Drain.Leaving != nil && n.Drain.Leaving.Volumes }

func (p *pass) situation(g *group, wanted bool) *situation { //nolint:revive // wanted is a fact, not a mode
	first := g.volumes[0]
	s := &situation{from: p.nodes[first.owner()], to: p.nodes[first.Move.To], wanted: wanted, stopping: first.Move.Stopping, pods: len(g.here())}
	s.stuck = p.stuckDisk(first)
	s.lost, s.lostTo = p.isLost(first.owner()), p.isLost(first.Move.To)
	for _, v := range g.volumes {
		one := part{since: v.Move.Since, empty: v.Annotations[storage.AnnotationVolumeNew] != ""}
		if c := storage.CopyOn(v.Copies, v.Move.To); c != nil {
			one.copied = *c
		}
		if r, told := p.lastReport(v.id(), v.Move.To); told && r.Generation == storage.VolumeGeneration(v.PersistentVolume) {
			one.report = r
		}
		s.parts = append(s.parts, one)
	}
	return s
}

func (p *pass) isLost(node string) bool {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	n := p.Cache.Nodes[node]
	return n == nil || n.Lost()
}

// startMove has the volumes of a group move.
func (p *pass) startMove(g *group, to storage.VolumeMove) {
	to.Since = p.now.UTC().Truncate(time.Millisecond)
	for _, v := range g.volumes {
		if v.Move != nil && v.Move.To == to.To && v.Move.Problem == to.Problem {
			continue
		}
		this := to
		v.Move = &this
		if to.To != "" {
			p.event(v, corev1.EventTypeNormal, "VolumeMoves", "the data goes from "+v.owner()+" to "+to.To+"; its Pods run until little is left to be sent")
		} else {
			p.event(v, corev1.EventTypeWarning, "VolumeStays", "no other node takes the data and its Pods: "+to.Problem)
		}
	}
}

// stay takes the move of a group back. Its Pods start again where the data is.
func (p *pass) stay(g *group, why string) {
	for _, v := range g.volumes {
		if v.Move != nil && why != "" {
			p.event(v, corev1.EventTypeWarning, "VolumeStays", "the data stays on "+v.owner()+" and does not go to "+v.Move.To+": "+why)
		}
		v.Move = nil
	}
}

// stopPods stops the Pods of a group, unless a budget needs them. No other starts until the data
// is there, see the cache's Volume.MovesTo.
func (p *pass) stopPods(g *group) error {
	here := g.here()
	p.Cache.Lock()
	left := p.cfg.Budgets.DisruptionsAllowed(g.volumes[0].Spec.ClaimRef.Namespace)
	problem := ""
	for _, pod := range here {
		if left == nil || !pod.Active() {
			continue
		}
		if against := left.Against(pod); len(against) > 0 {
			problem = "pod " + pod.Key.Name + ": " + core.BlockByBudgets(against, left.Never(pod)).Message
			break
		}
		left.Spend(pod)
	}
	p.Cache.Unlock()
	if problem != "" {
		for _, v := range g.volumes {
			v.Move.Problem = problem
		}
		p.after(lookForRoom)
		return nil
	}
	p.keepPods(g, here)
	for _, pod := range here {
		op, err := controller.StopPod(p.Store, pod, p.now)
		if err != nil {
			return err
		}
		if op != nil {
			p.ops = append(p.ops, op)
			p.events = append(p.events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing", "stopped: its data goes on to "+g.volumes[0].Move.To))
		}
	}
	for _, v := range g.volumes {
		v.Move = &storage.VolumeMove{To: v.Move.To, Since: v.Move.Since, Drain: v.Move.Drain, Stopping: true}
	}
	return nil
}

// finish makes the node that has everything the owner of a group.
func (p *pass) finish(g *group) {
	for _, v := range g.volumes {
		from, to := v.owner(), v.Move.To
		r, _ := p.lastReport(v.id(), to)
		p.own(v, to)
		if !r.At.IsZero() {
			v.Copies = append(v.Copies, storage.VolumeCopy{Node: from, At: r.At.UTC().Truncate(time.Millisecond), Bytes: r.Bytes, Files: r.Files})
		}
		p.event(v, corev1.EventTypeNormal, "VolumeMoved", fmt.Sprintf("the data is on %s now, and not on %s any more", to, from))
	}
}

// own makes a node the owner of a volume.
func (p *pass) own(v *volume, node string) {
	storage.SetVolumeNode(v.PersistentVolume, node)
	storage.SetVolumeGeneration(v.PersistentVolume, storage.VolumeGeneration(v.PersistentVolume)+1)
	storage.SetVolumeFrom(v.PersistentVolume, "")
	v.Move, v.state.MissingSince = nil, time.Time{}
	v.Copies = without(v.Copies, node)
}

// Move has the volume of a claim go to another node, and those that go with it. to is empty where
// any will do. It answers with the node.
func (c *Controller) Move(ctx context.Context, claim state.Key, to string) (string, error) {
	err := c.change(ctx, claim, func(p *pass, v *volume, g *group) error {
		from, disk := p.nodes[v.owner()], p.stuckDisk(v)
		switch {
		case g.missing() != nil:
			return refuse(failoverCommand(g.missing()), "node %s no longer has the data of %s", v.owner(), g.missing().claimName())
		case to == v.owner():
			return refuse("", "the data of %s is on %s already", v.claimName(), to)
		case from != nil && from.ready && disk != "":
			return refuse(storage.PastStuckDisk(v.PersistentVolume, v.state, disk), "the disk of node %s %s, and the data of %s cannot leave it", v.owner(), disk, v.claimName())
		case v.Move != nil && v.Move.To != "" && (to == "" || to == v.Move.To):
			to = v.Move.To
			return nil
		case v.Move != nil && v.Move.Stopping:
			return refuse("wait until it is there", "the data of %s is on its way to %s", v.claimName(), v.Move.To)
		case from == nil || !from.ready:
			return refuse(failoverCommand(v), "node %s has the data of %s, and is not there to send it", v.owner(), v.claimName())
		case to == "":
			var refused string
			if to, refused = p.target(g); to == "" {
				return refuse("", "no other node takes the data of %s and its Pods: %s", v.claimName(), refused)
			}
		case p.nodes[to] == nil:
			return refuse("see them with \"skein node ls\"", "there is no node %s", to)
		case !p.nodes[to].ready:
			return refuse("", "node %s is not ready", to)
		default:
			if refused := p.fits(g, to); refused != "" {
				return refuse("", "node %s does not take the Pods that use %s: %s", to, v.claimName(), refused)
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

// change has a person's wish about the volume of a claim written, with its group as it is then.
func (c *Controller) change(ctx context.Context, claim state.Key, do func(*pass, *volume, *group) error) error {
	if c.Format() < storage.FormatVolumeCopies {
		return refuse("upgrade every node first", "a node has an older build, which knows nothing of moves")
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
			if _, there := c.Store.Get(claim); !there {
				return 0, store.NotFoundError(*object.KindsByName[claim.Kind], claim.Namespace, claim.Name)
			}
			return 0, refuse("", "persistentvolumeclaim %s/%s has no data on a node of its own", claim.Namespace, claim.Name)
		}
		if err := do(p, p.volumes[i], p.together(p.volumes[i])); err != nil {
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
