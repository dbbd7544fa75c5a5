package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Revert starts to return a claim to a snapshot, together with the other claims that the snapshot
// covers.
func (c *Controller) Revert(ctx context.Context, claim state.Key, req storage.RevertRequest) (plan storage.RevertPlan, err error) {
	err = c.handleSnapshotRequest(ctx, claim, req.Request, func(p *pass, v *volume) error {
		var err error
		plan, err = p.requestRevert(v, req)
		return err
	})
	return plan, err
}

func (p *pass) requestRevert(v *volume, req storage.RevertRequest) (storage.RevertPlan, error) {
	if plan, repeated := p.repeatedRevert(v, req); repeated {
		return plan, nil
	}

	snapshot, err := v.revertTarget(req)
	if err != nil {
		return storage.RevertPlan{}, err
	}

	// The data of a deleted claim stays as it is.
	isDeleted := func(other *volume) bool { return other.claim == nil }
	g := groupUsing(slices.DeleteFunc(p.mirroredNamed(snapshot.Volumes), isDeleted))
	if err := p.checkNoTrial(g.volumes...); err != nil {
		return storage.RevertPlan{}, err
	}
	for _, member := range g.volumes {
		if err := p.checkRevertible(member); err != nil {
			return storage.RevertPlan{}, err
		}
		if report, _ := p.reports.primary(member); !report.Snapshots.Has(snapshot.ID) {
			return storage.RevertPlan{}, p.refuseSnapshotElsewhere(member, snapshot)
		}
	}

	var parts []revertPart
	for _, member := range g.volumes {
		parts = append(parts, revertPart{volume: member, target: snapshot.ID, node: member.owner()})
	}
	discarded, err := p.checkRevertParts(parts, req.Discard)
	if err != nil {
		return storage.RevertPlan{}, err
	}

	plan := revertPlan(g, snapshot)
	plan.Discarded = discarded
	if req.Preview {
		return plan, nil
	}

	plan.Since = p.stamp()
	for _, member := range g.volumes {
		member.state.Mirror.Revert = &storage.Revert{
			Since:   plan.Since,
			Request: req.Request,
			Volumes: volumeNames(g.volumes),
			Phase:   storage.RevertStopping,
			Name:    snapshot.Name,
			Target:  snapshot.ID,
			Discard: req.Discard,
		}
		p.event(member, corev1.EventTypeNormal, "VolumeReverts",
			"returning the data to snapshot "+snapshot.Name+" from "+formatTime(snapshot.At))
	}
	return plan, p.stopPodsToRevert(g)
}

// repeatedRevert recognizes a request that has already started a revert.
func (p *pass) repeatedRevert(v *volume, req storage.RevertRequest) (plan storage.RevertPlan, repeated bool) {
	mirror := v.state.Mirror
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

	plan.Claims = []string{v.claimRef().Name}
	if snapshot := mirror.SnapshotNamed(req.Name); snapshot != nil {
		plan.At = snapshot.At
		plan.Claims = shortClaimNames(p.cutTogether(snapshot))
	}
	return plan, true
}

func (v *volume) revertTarget(req storage.RevertRequest) (storage.Snapshot, error) {
	snapshot := v.state.Mirror.SnapshotNamed(req.Name)
	claim := v.claimRef()

	switch {
	case snapshot == nil:
		return storage.Snapshot{}, refuseUnknownSnapshot(v, req.Name)
	case req.ID != "" && req.ID != snapshot.ID:
		return storage.Snapshot{}, refuse("run the command again",
			"snapshot %s of %s was replaced meanwhile", req.Name, v.claimName())
	case snapshot.Reason == storage.SnapshotRetired:
		hint := fmt.Sprintf(`copy files out of it with "skein cp -n %s %s@%s:PATH DESTINATION"`,
			claim.Namespace, claim.Name, req.Name)
		return storage.Snapshot{}, refuse(hint, "%s is a former copy of %s, which can only be read", req.Name, v.claimName())
	}
	return *snapshot, nil
}

// checkRevertible returns an error unless a volume can return to a snapshot now.
func (p *pass) checkRevertible(v *volume) error {
	if err := p.checkAvailable(v); err != nil {
		return err
	}
	if slices.ContainsFunc(v.group.volumes, func(other *volume) bool { return other.hasMoveTarget() }) {
		return refuse("wait for the move or the drain to finish", "the data of %s is being moved", v.claimName())
	}

	if problem := p.checkPrimary(v); problem != "" {
		return refuse(`run "skein status" for details`, "%s cannot be reverted, because %s", v.claimName(), problem)
	}
	if v.countSnapshots() >= mirrorstate.MaxSnapshots {
		return refuse(deleteSnapshotHint(v),
			"%s has too many snapshots to take one of its present data", v.claimName())
	}
	return nil
}

// refuseSnapshotElsewhere explains why a volume cannot return to a snapshot that its primary lacks.
func (p *pass) refuseSnapshotElsewhere(v *volume, target storage.Snapshot) error {
	var nodes []string
	if listed := v.state.Mirror.Snapshot(target.ID); listed != nil {
		nodes = slices.DeleteFunc(slices.Clone(listed.Nodes), func(node string) bool { return node == v.owner() })
	}
	if len(nodes) == 0 {
		return refuse(`choose another snapshot, or read this one's other claims with "skein cp"`,
			"snapshot %s covers %s, which has lost its part of it", target.Name, v.claimName())
	}

	claim := v.claimRef()
	move := func(node string) string {
		return fmt.Sprintf(`run "skein volume move %s -n %s --to %s" first`, claim.Name, claim.Namespace, node)
	}
	if i := slices.IndexFunc(nodes, p.isReady); i >= 0 {
		return refuse(move(nodes[i]), "snapshot %s of %s is only on node %s, and the volume is on %s",
			target.Name, v.claimName(), strings.Join(nodes, ", "), v.owner())
	}
	return refuse("bring back node "+nodes[0]+", and "+move(nodes[0]),
		"snapshot %s of %s is only on node %s, which is down", target.Name, v.claimName(), strings.Join(nodes, ", "))
}

func revertPlan(g *group, snapshot storage.Snapshot) storage.RevertPlan {
	plan := storage.RevertPlan{ID: snapshot.ID, At: snapshot.At, Claims: shortClaimNames(g.volumes)}

	var leftOut []*volume
	for _, v := range g.volumes {
		for _, other := range v.group.volumes {
			if !g.contains(other) && !slices.Contains(leftOut, other) {
				leftOut = append(leftOut, other)
			}
		}
	}
	plan.LeftOut = shortClaimNames(leftOut)

	for _, pod := range g.startedPods() {
		plan.Pods = append(plan.Pods, pod.Key.Name)
	}
	slices.Sort(plan.Pods)
	return plan
}
