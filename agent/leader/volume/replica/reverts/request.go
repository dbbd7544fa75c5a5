package reverts

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Request starts or previews a user's revert of v and the other volumes of a snapshot.
func (rv *Reverter) Request(v *model.Volume, req storage.RevertRequest) (storage.RevertPlan, error) {
	if plan, repeated := rv.repeatedRevert(v, req); repeated {
		return plan, nil
	}

	snapshot, err := revertTarget(v, req)
	if err != nil {
		return storage.RevertPlan{}, err
	}

	// The data of a deleted claim stays as it is.
	isDeleted := func(other *model.Volume) bool { return other.Claim == nil }
	g := model.GroupUsing(slices.DeleteFunc(rv.View.MirroredNamed(snapshot.Volumes), isDeleted))
	if err := rv.View.CheckNoTrial(g.Volumes...); err != nil {
		return storage.RevertPlan{}, err
	}
	for _, member := range g.Volumes {
		if err := rv.checkRevertible(member); err != nil {
			return storage.RevertPlan{}, err
		}
		if report, _ := rv.View.Reports.Primary(member); !report.Snapshots.Has(snapshot.ID) {
			return storage.RevertPlan{}, rv.refuseSnapshotElsewhere(member, snapshot)
		}
	}

	var parts []revertPart
	for _, member := range g.Volumes {
		parts = append(parts, revertPart{volume: member, target: snapshot.ID, node: member.Owner()})
	}
	discarded, err := rv.checkRevertParts(parts, req.Discard)
	if err != nil {
		return storage.RevertPlan{}, err
	}

	plan := revertPlan(g, snapshot)
	plan.Discarded = discarded
	if req.Preview {
		return plan, nil
	}

	plan.Since = rv.View.Stamp()
	for _, member := range g.Volumes {
		member.State.Mirror.Revert = &storage.Revert{
			Since:   plan.Since,
			Request: req.Request,
			Volumes: model.VolumeNames(g.Volumes),
			Phase:   storage.RevertStopping,
			Name:    snapshot.Name,
			Target:  snapshot.ID,
			Discard: req.Discard,
		}
		rv.Txn.Event(member, corev1.EventTypeNormal, "VolumeReverts",
			"returning the data to snapshot "+snapshot.Name+" from "+model.FormatTime(snapshot.At))
	}
	return plan, rv.Pods.StopForRevert(g)
}

// repeatedRevert recognizes a request that has already started a revert.
func (rv *Reverter) repeatedRevert(v *model.Volume, req storage.RevertRequest) (plan storage.RevertPlan, repeated bool) {
	mirror := v.State.Mirror
	plan.ID = req.ID

	switch {
	case req.Request == "" || req.Preview:
		return plan, false
	case mirror.Revert != nil && mirror.Revert.Request == req.Request:
		plan.Since = mirror.Revert.Since
	case mirror.LastRevert != nil && mirror.LastRevert.Request == req.Request:
		plan.Since = mirror.LastRevert.Since
	default:
		return plan, false
	}

	plan.Claims = []string{v.ClaimRef().Name}
	if snapshot := mirror.SnapshotNamed(req.Name); snapshot != nil {
		plan.At = snapshot.At
		plan.Claims = model.ShortClaimNames(rv.View.CutTogether(snapshot))
	}
	return plan, true
}

func revertTarget(v *model.Volume, req storage.RevertRequest) (storage.Snapshot, error) {
	snapshot := v.State.Mirror.SnapshotNamed(req.Name)
	claim := v.ClaimRef()

	switch {
	case snapshot == nil:
		return storage.Snapshot{}, refuse.UnknownSnapshot(v, req.Name)
	case req.ID != "" && req.ID != snapshot.ID:
		return storage.Snapshot{}, refuse.Errorf("run the command again",
			"snapshot %s of %s was replaced meanwhile", req.Name, v.ClaimName())
	case snapshot.Reason == storage.SnapshotRetired:
		hint := fmt.Sprintf(`copy files out of it with "skein cp -n %s %s@%s:PATH DESTINATION"`,
			claim.Namespace, claim.Name, req.Name)
		return storage.Snapshot{}, refuse.Errorf(hint, "%s is a former copy of %s, which can only be read", req.Name, v.ClaimName())
	}
	return *snapshot, nil
}

// checkRevertible returns an error unless a volume can return to a snapshot now.
func (rv *Reverter) checkRevertible(v *model.Volume) error {
	if err := rv.Snapshots.CheckAvailable(v); err != nil {
		return err
	}
	if slices.ContainsFunc(v.Group.Volumes, func(other *model.Volume) bool { return other.HasMoveTarget() }) {
		return refuse.Errorf("wait for the move or the drain to finish", "the data of %s is being moved", v.ClaimName())
	}

	if problem := rv.Planner.CheckPrimary(v); problem != "" {
		return refuse.Errorf(`run "skein status" for details`, "%s cannot be reverted, because %s", v.ClaimName(), problem)
	}
	if v.CountSnapshots() >= mirrorstate.MaxSnapshots {
		return refuse.Errorf(refuse.DeleteSnapshotHint(v),
			"%s has too many snapshots to take one of its present data", v.ClaimName())
	}
	return nil
}

// refuseSnapshotElsewhere explains why a volume cannot return to a snapshot that its primary lacks.
func (rv *Reverter) refuseSnapshotElsewhere(v *model.Volume, target storage.Snapshot) error {
	var nodes []string
	if listed := v.State.Mirror.Snapshot(target.ID); listed != nil {
		nodes = slices.DeleteFunc(slices.Clone(listed.Nodes), func(node string) bool { return node == v.Owner() })
	}
	if len(nodes) == 0 {
		return refuse.Errorf(`choose another snapshot, or read this one's other claims with "skein cp"`,
			"snapshot %s covers %s, which has lost its part of it", target.Name, v.ClaimName())
	}

	claim := v.ClaimRef()
	move := func(node string) string {
		return fmt.Sprintf(`run "skein volume move %s -n %s --to %s" first`, claim.Name, claim.Namespace, node)
	}
	if i := slices.IndexFunc(nodes, rv.View.IsReady); i >= 0 {
		return refuse.Errorf(move(nodes[i]), "snapshot %s of %s is only on node %s, and the volume is on %s",
			target.Name, v.ClaimName(), strings.Join(nodes, ", "), v.Owner())
	}
	return refuse.Errorf("bring back node "+nodes[0]+", and "+move(nodes[0]),
		"snapshot %s of %s is only on node %s, which is down", target.Name, v.ClaimName(), strings.Join(nodes, ", "))
}

func revertPlan(g *model.Group, snapshot storage.Snapshot) storage.RevertPlan {
	plan := storage.RevertPlan{ID: snapshot.ID, At: snapshot.At, Claims: model.ShortClaimNames(g.Volumes)}

	var leftOut []*model.Volume
	for _, v := range g.Volumes {
		for _, other := range v.Group.Volumes {
			if !g.Contains(other) && !slices.Contains(leftOut, other) {
				leftOut = append(leftOut, other)
			}
		}
	}
	plan.LeftOut = model.ShortClaimNames(leftOut)

	for _, pod := range g.StartedPods() {
		plan.Pods = append(plan.Pods, pod.Key.Name)
	}
	slices.Sort(plan.Pods)
	return plan
}
