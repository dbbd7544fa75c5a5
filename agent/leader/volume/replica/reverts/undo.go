package reverts

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
)

// An undoRevert is a revert that has not started.
type undoRevert struct {
	*model.Group

	targets map[*model.Volume]storage.Snapshot
	nodes   map[*model.Group]string // where each consistency group is reverted
}

// RequestUndo starts or previews one revert of several groups.
func (rv *Reverter) RequestUndo(req storage.UndoRevertRequest) (storage.UndoRevertPlan, error) {
	u, err := rv.resolveUndoRevert(req)
	if err != nil {
		return storage.UndoRevertPlan{}, err
	}

	var parts []revertPart
	plan := storage.UndoRevertPlan{Moves: map[string]string{}}
	for _, v := range u.Volumes {
		part := revertPart{volume: v, target: u.targets[v].ID, node: u.nodes[v.Group]}
		parts = append(parts, part)

		plan.Bytes += rv.snapshotsOn(v, part.node).ChangedSince(part.target)
		if at := u.targets[v].At; plan.At.IsZero() || at.Before(plan.At) {
			plan.At = at
		}
		if node := u.nodes[v.Group]; node != v.Owner() {
			plan.Moves[v.ClaimRef().Name] = node
		}
	}
	for _, pod := range u.StartedPods() {
		plan.Pods = append(plan.Pods, pod.Key.Name)
	}

	plan.Discarded, err = rv.checkRevertParts(parts, req.Discard)
	if err != nil {
		return storage.UndoRevertPlan{}, err
	}

	if req.Preview {
		return plan, nil
	}
	return plan, rv.startUndoRevert(u, req)
}

// resolveUndoRevert finds the volumes of a request, their snapshots, and the nodes that revert them.
func (rv *Reverter) resolveUndoRevert(req storage.UndoRevertRequest) (*undoRevert, error) {
	u := &undoRevert{targets: map[*model.Volume]storage.Snapshot{}, nodes: map[*model.Group]string{}}

	var volumes []*model.Volume
	for _, claim := range req.Claims {
		v, err := rv.View.VolumeOfClaim(model.ClaimKey(req.Namespace, claim.Claim))
		if err != nil {
			return nil, err
		}
		if err := rv.View.CheckSupportsSnapshots(v); err != nil {
			return nil, err
		}

		target := v.State.Mirror.Snapshot(claim.Snapshot)
		if target == nil || target.Phase != storage.SnapshotReady {
			hint := fmt.Sprintf(`list the remaining snapshots with "skein volume snapshot %s -n %s --list", or restore a backup`, claim.Claim, req.Namespace)
			return nil, refuse.Errorf(hint, "the snapshot of %s has expired or was deleted", v.ClaimName())
		}
		if err := rv.checkRevertible(v); err != nil {
			return nil, err
		}
		volumes = append(volumes, v)
		u.targets[v] = *target
	}
	u.Group = model.GroupUsing(volumes)

	for _, v := range volumes {
		node, err := rv.nodeToRevertOn(u, v.Group)
		if err != nil {
			return nil, err
		}
		u.nodes[v.Group] = node
	}
	return u, nil
}

// nodeToRevertOn returns a node that has all snapshots of a consistency group, preferably its owner.
func (rv *Reverter) nodeToRevertOn(u *undoRevert, g *model.Group) (string, error) {
	v := rv.lackingTarget(u, g, g.Owner())
	if v == nil {
		return g.Owner(), nil
	}
	target := u.targets[v]

	err := refuse.Errorf("restore a backup", "no node has snapshot %s of %s", target.Name, v.ClaimName())
	for _, node := range target.Nodes {
		refusal := rv.revertMoveRefusal(u, g, node)
		if refusal == "" {
			return node, rv.Moves.CheckMovable(v, g, node)
		}
		err = refuse.Errorf(`run "skein status" for details, and try again`,
			"%s must move to node %s, which has snapshot %s, but %s", v.ClaimName(), node, target.Name, refusal)
	}
	return "", err
}

// lackingTarget returns a volume of a consistency group whose snapshot is not on a node, or nil.
func (rv *Reverter) lackingTarget(u *undoRevert, g *model.Group, node string) *model.Volume {
	for _, v := range g.Filter(u.Contains).Volumes {
		report, _ := rv.View.Reports.Member(v, v.State.Mirror.On(node))
		if !report.Snapshots.Has(u.targets[v].ID) {
			return v
		}
	}
	return nil
}

// revertMoveRefusal returns why a consistency group cannot move to a node and be reverted there, or "".
func (rv *Reverter) revertMoveRefusal(u *undoRevert, g *model.Group, node string) string {
	if !rv.View.IsReady(node) {
		return "that node is down"
	}
	if v := rv.lackingTarget(u, g, node); v != nil {
		return "that node lacks the snapshot of " + v.ClaimName()
	}
	for _, v := range g.Filter(u.Contains).Volumes {
		if v.CompleteReplicaOn(node) == nil {
			return "its mirror of " + v.ClaimName() + " is not in sync"
		}
	}
	if refusal := rv.Targets.MoveRefusal(g, node); refusal != "" {
		return "that node cannot run the Pods: " + refusal
	}

	stopsAnyway := func(pod *cache.Pod) bool { return slices.Contains(u.Pods, pod) }
	others := slices.DeleteFunc(g.LocalPods(), stopsAnyway)
	if problem := rv.Pods.BudgetProblem(g.Volumes[0].ClaimRef().Namespace, others); problem != "" {
		return "the move cannot stop " + problem
	}
	return ""
}

func (rv *Reverter) startUndoRevert(u *undoRevert, req storage.UndoRevertRequest) error {
	for _, v := range u.Volumes {
		target := u.targets[v]
		v.State.Mirror.Revert = &storage.Revert{
			Since:     rv.View.Stamp(),
			Request:   req.Request,
			Discard:   req.Discard,
			Volumes:   model.VolumeNames(u.Volumes),
			Phase:     storage.RevertStopping,
			Name:      target.Name,
			Target:    target.ID,
			EndsTrial: req.EndsTrial,
		}
		rv.Txn.Event(v, corev1.EventTypeNormal, "VolumeReverts", "returning the data to snapshot "+target.Name+" from "+model.FormatTime(target.At))

		if node := u.nodes[v.Group]; node != v.Owner() {
			rv.Moves.Start(v.Group, storage.VolumeMove{To: node})
		}
	}
	return rv.Pods.StopForRevert(u.Group)
}
