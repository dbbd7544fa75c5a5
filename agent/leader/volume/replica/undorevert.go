package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/storage"
)

// RevertForUndo starts or previews one revert of several groups. A preview makes the same checks. A
// group whose primary lacks a snapshot first moves to a mirror that has it.
func (c *Controller) RevertForUndo(ctx context.Context, req storage.UndoRevertRequest) (plan storage.UndoRevertPlan, err error) {
	err = c.commitPass(ctx, func(p *pass) error {
		var err error
		plan, err = p.requestUndoRevert(req)
		return err
	})
	if transient, ok := errors.AsType[transientError](err); ok {
		return plan, transient.error
	}
	return plan, err
}

// An undoRevert is a revert that has not started.
type undoRevert struct {
	*group

	targets map[*volume]storage.Snapshot
	nodes   map[*group]string // where each consistency group is reverted
}

func (p *pass) requestUndoRevert(req storage.UndoRevertRequest) (storage.UndoRevertPlan, error) {
	u, err := p.resolveUndoRevert(req)
	if err != nil {
		return storage.UndoRevertPlan{}, err
	}

	var parts []revertPart
	plan := storage.UndoRevertPlan{Moves: map[string]string{}}
	for _, v := range u.volumes {
		part := revertPart{volume: v, target: u.targets[v].ID, node: u.nodes[v.group]}
		parts = append(parts, part)

		plan.Bytes += p.snapshotsOn(v, part.node).ChangedSince(part.target)
		if at := u.targets[v].At; plan.At.IsZero() || at.Before(plan.At) {
			plan.At = at
		}
		if node := u.nodes[v.group]; node != v.owner() {
			plan.Moves[v.claimRef().Name] = node
		}
	}
	for _, pod := range u.startedPods() {
		plan.Pods = append(plan.Pods, pod.Key.Name)
	}

	plan.Discarded, err = p.checkRevertParts(parts, req.Discard)
	if err != nil {
		return storage.UndoRevertPlan{}, err
	}

	if req.Preview {
		return plan, nil
	}
	return plan, p.startUndoRevert(u, req)
}

// resolveUndoRevert finds the volumes of a request, their snapshots, and the nodes that revert them.
func (p *pass) resolveUndoRevert(req storage.UndoRevertRequest) (*undoRevert, error) {
	u := &undoRevert{targets: map[*volume]storage.Snapshot{}, nodes: map[*group]string{}}

	var volumes []*volume
	for _, claim := range req.Claims {
		v, err := p.volumeOfClaim(claimKey(req.Namespace, claim.Claim))
		if err != nil {
			return nil, err
		}
		if err := p.checkSupportsSnapshots(v); err != nil {
			return nil, err
		}

		target := v.state.Mirror.Snapshot(claim.Snapshot)
		if target == nil || target.Phase != storage.SnapshotReady {
			hint := fmt.Sprintf(`list the remaining snapshots with "skein volume snapshot %s -n %s --list", or restore a backup`, claim.Claim, req.Namespace)
			return nil, refuse(hint, "the snapshot of %s has expired or was deleted", v.claimName())
		}
		if err := p.checkRevertible(v); err != nil {
			return nil, err
		}
		volumes = append(volumes, v)
		u.targets[v] = *target
	}
	u.group = groupUsing(volumes)

	for _, v := range volumes {
		node, err := p.nodeToRevertOn(u, v.group)
		if err != nil {
			return nil, err
		}
		u.nodes[v.group] = node
	}
	return u, nil
}

// nodeToRevertOn returns a node that has all snapshots of a consistency group, preferably its owner.
func (p *pass) nodeToRevertOn(u *undoRevert, g *group) (string, error) {
	v := p.lackingTarget(u, g, g.owner())
	if v == nil {
		return g.owner(), nil
	}
	target := u.targets[v]

	err := refuse("restore a backup", "no node has snapshot %s of %s", target.Name, v.claimName())
	for _, node := range target.Nodes {
		refusal := p.revertMoveRefusal(u, g, node)
		if refusal == "" {
			return node, p.checkMovable(v, g, node)
		}
		err = refuse(`run "skein status" for details, and try again`,
			"%s must move to node %s, which has snapshot %s, but %s", v.claimName(), node, target.Name, refusal)
	}
	return "", err
}

// lackingTarget returns a volume of a consistency group whose snapshot is not on a node, or nil.
func (p *pass) lackingTarget(u *undoRevert, g *group, node string) *volume {
	for _, v := range g.filter(u.contains).volumes {
		report, _ := p.reports.member(v, v.state.Mirror.On(node))
		if !report.Snapshots.Has(u.targets[v].ID) {
			return v
		}
	}
	return nil
}

// revertMoveRefusal returns why a consistency group cannot move to a node and be reverted there, or "".
func (p *pass) revertMoveRefusal(u *undoRevert, g *group, node string) string {
	if !p.isReady(node) {
		return "that node is down"
	}
	if v := p.lackingTarget(u, g, node); v != nil {
		return "that node lacks the snapshot of " + v.claimName()
	}
	for _, v := range g.filter(u.contains).volumes {
		if v.completeReplicaOn(node) == nil {
			return "its mirror of " + v.claimName() + " is not in sync"
		}
	}
	if refusal := p.moveRefusal(g, node); refusal != "" {
		return "that node cannot run the Pods: " + refusal
	}

	stopsAnyway := func(pod *cache.Pod) bool { return slices.Contains(u.pods, pod) }
	others := slices.DeleteFunc(g.localPods(), stopsAnyway)
	if problem := p.budgetProblem(g.volumes[0].claimRef().Namespace, others); problem != "" {
		return "the move cannot stop " + problem
	}
	return ""
}

func (p *pass) startUndoRevert(u *undoRevert, req storage.UndoRevertRequest) error {
	for _, v := range u.volumes {
		target := u.targets[v]
		v.state.Mirror.Revert = &storage.Revert{
			Since:     p.stamp(),
			Request:   req.Request,
			Discard:   req.Discard,
			Volumes:   volumeNames(u.volumes),
			Phase:     storage.RevertStopping,
			Name:      target.Name,
			Target:    target.ID,
			EndsTrial: req.EndsTrial,
		}
		p.event(v, corev1.EventTypeNormal, "VolumeReverts", "returning the data to snapshot "+target.Name+" from "+formatTime(target.At))

		if node := u.nodes[v.group]; node != v.owner() {
			p.startMove(v.group, storage.VolumeMove{To: node})
		}
	}
	return p.stopPodsToRevert(u.group)
}

// movesToRevert reports whether a volume's revert waits for its move to the node with the snapshot.
// No other move can have a target during a revert that a user has requested.
func (v *volume) movesToRevert() bool {
	if !v.state.Reverting() || !v.hasMoveTarget() {
		return false
	}
	revert := v.state.Mirror.Revert
	return revert.Phase == storage.RevertStopping && !revert.Required
}

// revertBlocksMove reports whether a revert keeps a volume on its node.
func (v *volume) revertBlocksMove() bool { return v.state.Reverting() && !v.movesToRevert() }
