package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// Move starts moving a claim's volume and its group to another node, or to any suitable node if to
// is empty. It returns the target node.
func (c *Controller) Move(ctx context.Context, claim state.Key, to string) (string, error) {
	err := c.handleRequest(ctx, claim, func(p *pass, v *volume, g *group) error {
		if err := p.checkNoTrial(g.volumes...); err != nil {
			return err
		}
		target, err := p.requestMove(v, g, to)
		if err != nil {
			return err
		}
		to = target
		return nil
	})
	return to, err
}

// requestMove starts the move that a user has requested, unless it is in progress already.
func (p *pass) requestMove(v *volume, g *group, to string) (target string, err error) {
	if err := p.checkMovable(v, g, to); err != nil {
		return "", err
	}

	if v.hasMoveTarget() && (to == "" || to == v.move.To) {
		return v.move.To, nil
	}
	if v.moveIsStopping() {
		return "", refuse("wait for that move to finish",
			"the data of %s is already being moved to %s", v.claimName(), v.move.To)
	}
	if !p.isReady(v.owner()) {
		return "", refuse(failoverHint(v),
			"node %s has the data of %s but is not ready", v.owner(), v.claimName())
	}

	target, err = p.resolveTarget(v, g, to)
	if err != nil {
		return "", err
	}
	p.startMove(g, storage.VolumeMove{To: target})
	return target, nil
}

// checkMovable makes the checks that apply even if the requested move is in progress already.
func (p *pass) checkMovable(v *volume, g *group, to string) error {
	if missing := g.missing(); missing != nil {
		return refuse(failoverHint(missing),
			"node %s no longer has the data for %s", v.owner(), missing.claimName())
	}
	if converting := g.converting(); converting != nil {
		return refuse("wait for the conversion to finish",
			"the volume of %s is being converted", converting.claimName())
	}
	if reverting := g.reverting(); reverting != nil {
		return refuse("wait for the revert to finish", "%s is being reverted", reverting.claimName())
	}
	if to == v.owner() {
		return refuse("", "the data of %s is already on %s", v.claimName(), to)
	}
	if disk := p.stuckDisk(v); disk != "" && p.isReady(v.owner()) {
		return refuse(storage.StuckDiskAdvice(v.pv, v.state, disk),
			"the disk of node %s %s, so the data of %s cannot be moved", v.owner(), disk, v.claimName())
	}
	return nil
}

// resolveTarget checks the node that a user has named for a move, or chooses one if to is empty.
func (p *pass) resolveTarget(v *volume, g *group, to string) (string, error) {
	if to == "" {
		target, refusal := p.moveTarget(g)
		if target == "" {
			return "", refuse("", "no other node can take both %s and its Pods: %s", v.claimName(), refusal)
		}
		return target, nil
	}

	if !p.inCluster(to) {
		return "", refuse(`list the nodes with "skein node ls"`, "node %s not found", to)
	}
	if !p.isReady(to) {
		return "", refuse("", "node %s is not ready", to)
	}
	if refusal := p.moveRefusal(g, to); refusal != "" {
		return "", refuse("", "node %s cannot run the Pods that use %s: %s", to, v.claimName(), refusal)
	}
	return to, nil
}

// hasMoveTarget reports whether a volume is moving to a known node. The move for a drain has no
// target as long as no node can take the volume.
func (v *volume) hasMoveTarget() bool { return v.move != nil && v.move.To != "" }

// moveIsStopping reports whether a move or a conversion keeps Pods from using the volume.
func (v *volume) moveIsStopping() bool { return v.move != nil && v.move.Stopping }

// move advances the move of a volume and its group. It starts a move if the owner is being drained
// together with its volumes.
func (p *pass) move(v *volume) error {
	if v.claim == nil || core.IsEphemeralClaim(v.claim) {
		v.move = nil // deleted and ephemeral data stays where it is
		return nil
	}
	draining := p.nodeIs(v.owner(), drainsVolumes) || p.leavesWithMirrors(v)
	if v.move == nil && !draining {
		return nil
	}

	g := p.movingWith(v)
	if slices.ContainsFunc(g.volumes, (*volume).revertBlocksMove) {
		return nil
	}
	if v.move != nil && !g.allAtStage(v.move) {
		// A Pod has started using another volume together with v. That volume's data has not been
		// sent and its Pods have not been stopped, so the move starts again for the whole group.
		restarted := storage.VolumeMove{To: v.move.To, Drain: v.move.Drain, Problem: v.move.Problem}
		p.cancelMove(g, "")
		p.startMove(g, restarted)
	}
	if g.volumes[0] != v || g.converting() != nil {
		return nil // the first volume handles the whole group
	}
	if missing := g.missing(); missing != nil {
		p.cancelMove(g, "node "+v.owner()+" no longer has the data for "+missing.claimName())
		return nil
	}

	if v.hasMoveTarget() {
		requested := !v.move.Drain || draining
		return p.advanceMove(g, requested)
	}
	if draining && p.isReady(v.owner()) { // a node that is down cannot send
		p.startDrainMove(g)
	} else {
		p.cancelMove(g, "")
	}
	return nil
}

func (g *group) allAtStage(move *storage.VolumeMove) bool {
	for _, v := range g.volumes {
		if !sameStage(v.move, move) {
			return false
		}
	}
	return true
}

// advanceMove takes the next step of a move that has a target.
func (p *pass) advanceMove(g *group, requested bool) error {
	progress := p.moveState(g, requested)
	action, why := progress.next(p.now)

	switch action {
	case actionWait:
		problem := ""
		if progress.stuckDisk != "" {
			problem = "the disk of node " + g.owner() + " " + progress.stuckDisk
		}
		g.setMoveProblem(problem)
		p.requeueAfter(transferFailureTimeout)
	case actionStop:
		return p.stopPods(g)
	case actionFinish:
		p.finishMove(g)
	case actionAbort:
		p.cancelMove(g, why)
	}
	return nil
}

func (g *group) setMoveProblem(problem string) {
	for _, v := range g.volumes {
		if v.move.Problem == problem {
			continue
		}
		v.move = &storage.VolumeMove{
			To:       v.move.To,
			Since:    v.move.Since,
			Drain:    v.move.Drain,
			Stopping: v.move.Stopping,
			Problem:  problem,
		}
	}
}

// startDrainMove starts moving a group off its owner, and returns the target node. If no node can
// take the group, it records why, schedules a retry and returns "".
func (p *pass) startDrainMove(g *group) string {
	target, refusal := p.moveTarget(g)
	p.startMove(g, storage.VolumeMove{To: target, Drain: true, Problem: refusal})
	if target == "" {
		p.requeueAfter(placementRetryInterval)
	}
	return target
}

// startMove starts moving the volumes of a group, except those that have such a move already.
func (p *pass) startMove(g *group, move storage.VolumeMove) {
	move.Since = p.now.UTC().Truncate(time.Millisecond)
	for _, v := range g.volumes {
		if v.move != nil && v.move.To == move.To && v.move.Problem == move.Problem {
			continue
		}

		if n := p.nodes[move.To]; n != nil && v.ownership.Mirrored {
			n.reserveCopy(v)
		}
		volumeMove := move // later steps modify each volume's move separately
		v.move = &volumeMove
		if move.To != "" {
			p.event(v, corev1.EventTypeNormal, "VolumeMoves", "moving the data from "+v.owner()+
				" to "+move.To+"; the Pods keep running until the final transfer")
		} else {
			p.event(v, corev1.EventTypeWarning, "VolumeStays",
				"no other node can take both the volume and its Pods: "+move.Problem)
		}
	}
}

// cancelMove cancels a group's move. The group's Pods restart on the current owner. No event is
// recorded if why is empty.
func (p *pass) cancelMove(g *group, why string) {
	for _, v := range g.volumes {
		if v.move != nil && why != "" {
			p.event(v, corev1.EventTypeWarning, "VolumeStays",
				"canceled the move from "+v.owner()+" to "+v.move.To+": "+why)
		}
		v.move = nil
	}
}

// stopPods stops the Pods of a group, unless a disruption budget forbids that. No replacement
// starts until the data has moved; see cache.Volume.MovesTo.
func (p *pass) stopPods(g *group) error {
	localPods := g.localPods()
	if problem := p.budgetProblem(g.volumes[0].claimRef().Namespace, localPods); problem != "" {
		for _, v := range g.volumes {
			v.move.Problem = problem
		}
		p.requeueAfter(placementRetryInterval)
		return nil
	}

	p.savePods(g, localPods)

	purpose := "move its data to " + g.volumes[0].move.To
	if g.converting() != nil {
		purpose = "convert its volume"
	}
	for _, pod := range localPods {
		op, err := controller.StopPodExtended(p.term.Store, pod, p.now)
		if err != nil {
			return err
		}
		if op == nil {
			continue
		}
		p.ops = append(p.ops, op)
		p.eventAbout(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
			"stopping the Pod to "+purpose)
	}

	for _, v := range g.volumes {
		v.move.Stopping = true
		v.move.Problem = ""
	}
	return nil
}

// budgetProblem returns why disruption budgets forbid stopping all of the Pods at once, or "".
func (p *pass) budgetProblem(namespace string, pods []*cache.Pod) string {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	allowed := p.ctrl.cfg.Budgets.DisruptionsAllowed(namespace)
	if allowed == nil {
		return ""
	}
	for _, pod := range pods {
		if !pod.Active() {
			continue
		}
		if budgets := allowed.BlockedBy(pod); len(budgets) > 0 {
			block := core.BlockByBudgets(budgets, allowed.NeverAllows(pod))
			return "pod " + pod.Key.Name + ": " + block.Message
		}
		allowed.Spend(pod)
	}
	return ""
}

// finishMove makes the target node the owner of a group. The target must already have all data.
func (p *pass) finishMove(g *group) {
	for _, v := range g.volumes {
		from := v.owner()
		to := v.move.To
		if v.ownership.Mirrored {
			p.handOverMirror(v, to)
		} else {
			p.handOverDirectory(v, to)
		}
		p.event(v, corev1.EventTypeNormal, "VolumeMoved",
			fmt.Sprintf("moved the data to %s from %s", to, from))
	}
}

func (p *pass) handOverMirror(v *volume, to string) {
	mirror := v.state.Mirror
	if record, ok := mirror.HandOver(mirror.On(to).Image); ok {
		p.setPrimary(v, record)
	}
}

// handOverDirectory completes the move of a directory. The old owner's data equals the final
// transfer, so it becomes a replica.
func (p *pass) handOverDirectory(v *volume, to string) {
	from := v.owner()
	final, _ := p.reports.replica(v.id(), to)

	v.setOwner(to)
	if final.At.IsZero() {
		return
	}
	v.replicas = append(v.replicas, storage.VolumeReplica{
		Node:  from,
		At:    final.At.UTC().Truncate(time.Millisecond),
		Bytes: final.Bytes,
		Files: final.Files,
	})
}
