package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// commitPass is like handleRequest for a request that concerns several groups.
func (c *Controller) commitPass(ctx context.Context, apply func(*pass) error) error {
	return c.term.Step(ctx, controller.Everything, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		release, err := c.term.TakeTurn(ctx)
		if err != nil {
			return 0, err
		}
		defer release()

		p, err := c.beginPass()
		if err != nil {
			return 0, err
		}
		if err := apply(p); err != nil {
			return 0, err
		}

		if err := p.write(); err != nil {
			return 0, err
		}
		return 0, p.commit(ctx) // the changed VolumeStates trigger the next pass
	})
}

// SnapshotForRelease starts the snapshots that a request still lacks, and returns the state of each
// claim. A claim that cannot have a snapshot is not an error.
func (c *Controller) SnapshotForRelease(ctx context.Context, req storage.ReleaseSnapshotRequest) (claims []storage.ReleaseClaim, err error) {
	err = c.commitPass(ctx, func(p *pass) error {
		claims = nil
		for _, name := range req.Claims {
			claim := p.snapshotClaim(name, req)
			claim.Claim = name
			claims = append(claims, claim)
		}
		return nil
	})
	return claims, err
}

func (p *pass) snapshotClaim(name string, req storage.ReleaseSnapshotRequest) storage.ReleaseClaim {
	key := claimKey(req.Namespace, name)
	v, err := p.volumeOfClaim(key)
	switch {
	case err != nil && p.isBound(key):
		return storage.ReleaseClaim{State: storage.ClaimNotMirrored}
	case err != nil, v.ownership.Mirrored && !v.hasData(), !v.ownership.Mirrored && v.ownership.New:
		return storage.ReleaseClaim{State: storage.ClaimEmpty}
	case !v.ownership.Mirrored:
		return storage.ReleaseClaim{State: storage.ClaimNotMirrored}
	}

	if v.snapshotFor(req.Request) == nil {
		err := p.startReleaseCut(v, req)
		if transient, ok := errors.AsType[transientError](err); ok && !req.Final {
			return storage.ReleaseClaim{State: storage.ClaimPending}
		} else if ok {
			err = transient.error
		}
		if err != nil {
			return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: store.Cause(err)}
		}
	}

	snapshot := v.snapshotFor(req.Request)
	switch failure := v.state.Mirror.SnapshotFailure; {
	case snapshot.Phase == storage.SnapshotPending:
		return storage.ReleaseClaim{State: storage.ClaimPending}
	case snapshot.Phase == storage.SnapshotReady:
		return storage.ReleaseClaim{State: storage.ClaimSaved, Volume: v.pv.Name, Snapshot: snapshot.ID}
	case failure != nil && failure.ID == snapshot.ID:
		return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: failure.Problem}
	}
	return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: "the snapshot was deleted"}
}

func (p *pass) isBound(claim state.Key) bool {
	row, exists := p.term.Store.Get(claim)
	if !exists {
		return false
	}
	decoded, err := object.Decode[corev1.PersistentVolumeClaim](row)
	return err == nil && decoded.Spec.VolumeName != ""
}

// snapshotFor returns the snapshot of a request in any phase, or nil.
func (v *volume) snapshotFor(request string) *storage.Snapshot {
	snapshots := v.state.Mirror.Snapshots
	if i := slices.IndexFunc(snapshots, func(s storage.Snapshot) bool { return s.Request == request }); i >= 0 {
		return &snapshots[i]
	}
	return nil
}

// startReleaseCut starts a snapshot of v and of the other requested volumes of its group.
func (p *pass) startReleaseCut(v *volume, req storage.ReleaseSnapshotRequest) error {
	g := v.group.filter(func(other *volume) bool {
		requested := other.claim != nil && slices.Contains(req.Claims, other.claim.Name)
		return requested && other.ownership.Mirrored && other.hasData() && other.snapshotFor(req.Request) == nil
	})
	for _, member := range g.volumes {
		if err := p.checkReleaseCut(member); err != nil {
			return err
		}
	}

	for _, member := range g.volumes {
		if existing := member.releaseSnapshots(); len(existing) >= storage.MaxReleaseSnapshots {
			p.dropReleaseSnapshot(existing[0], "newer releases have replaced it")
		}
	}
	p.startCut(g.volumes, storage.Snapshot{
		Name:    unusedName(g.volumes, req.Name),
		Reason:  storage.SnapshotBeforeRelease,
		Request: req.Request,
		Expires: p.stamp().Add(storage.KeepReleaseSnapshots),
	})
	return nil
}

func (p *pass) checkReleaseCut(v *volume) error {
	if err := p.checkSupportsSnapshots(v); err != nil {
		return err
	}
	if others := v.countSnapshots() - len(v.releaseSnapshots()); others > storage.MaxSnapshots {
		return refuse("", "%s already has %d other snapshots", v.claimName(), others)
	}

	// An old mirror process stays until it is replaced, so the release does not wait for it.
	err := p.checkIdle(v)
	transient, ok := errors.AsType[transientError](err)
	if _, serving := p.servingReport(v); ok && serving && v.pendingSnapshot() == nil {
		return transient.error
	}
	return err
}

// releaseSnapshots returns the snapshots that releases have taken of a volume, oldest first.
func (v *volume) releaseSnapshots() []storage.Snapshot {
	return slices.DeleteFunc(slices.Clone(v.state.Mirror.Snapshots), func(s storage.Snapshot) bool {
		return s.Reason != storage.SnapshotBeforeRelease || s.Phase == storage.SnapshotDeleted
	})
}

// dropReleaseSnapshot deletes a snapshot from all its volumes, unless a revert needs it.
func (p *pass) dropReleaseSnapshot(snapshot storage.Snapshot, reason string) {
	volumes := p.cutTogether(&snapshot)
	if slices.ContainsFunc(volumes, func(v *volume) bool { return v.revertNeeds(snapshot.ID) }) {
		return
	}
	for _, v := range volumes {
		p.markDeleted(v.state.Mirror.Snapshot(snapshot.ID))
		p.event(v, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+snapshot.Name+" because "+reason)
	}
}

// yieldReleaseSnapshots deletes the oldest snapshot of a release, except the newest one, while a
// disk is short of room. A node drops snapshots by age once they take as much as is free, and the
// oldest may be a user's.
func (p *pass) yieldReleaseSnapshots(v *volume) {
	releases := v.releaseSnapshots()
	if len(releases) < 2 || v.countSnapshots() == len(releases) {
		return
	}
	isBeingDeleted := func(s storage.Snapshot) bool { return s.Phase == storage.SnapshotDeleted && len(s.Nodes) > 0 }
	if slices.ContainsFunc(v.state.Mirror.Snapshots, isBeingDeleted) {
		return // the sizes are about to change
	}

	for _, member := range v.state.Mirror.Members {
		report, _ := p.reports.member(v, member)
		if n := p.nodes[member.Node]; n != nil && n.ready && 2*report.Snapshots.Bytes() > n.freeForData() {
			p.dropReleaseSnapshot(releases[0], "node "+member.Node+" needs the room for other snapshots")
			return
		}
	}
}

// DeleteReleaseSnapshots deletes the snapshots of a namespace's releases for which keep is false.
func (c *Controller) DeleteReleaseSnapshots(ctx context.Context, namespace string, keep func(storage.Snapshot) bool) error {
	return c.commitPass(ctx, func(p *pass) error {
		for _, v := range p.volumes {
			if v.claimRef().Namespace != namespace || !p.supportsSnapshots(v) {
				continue
			}
			for _, snapshot := range v.releaseSnapshots() {
				if !keep(snapshot) {
					p.dropReleaseSnapshot(snapshot, "no undo needs it any more")
				}
			}
		}
		return nil
	})
}

// RevertForUndo starts or previews one revert of several groups.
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

func (p *pass) requestUndoRevert(req storage.UndoRevertRequest) (plan storage.UndoRevertPlan, err error) {
	var volumes []*volume
	targets := map[*volume]storage.Snapshot{}
	for _, claim := range req.Claims {
		v, err := p.volumeOfClaim(claimKey(req.Namespace, claim.Claim))
		if err != nil {
			return plan, err
		}
		if err := p.checkSupportsSnapshots(v); err != nil {
			return plan, err
		}

		target := v.state.Mirror.Snapshot(claim.Snapshot)
		if target == nil || target.Phase != storage.SnapshotReady {
			hint := fmt.Sprintf(`list the remaining snapshots with "skein volume snapshot %s -n %s --list", or restore a backup`, claim.Claim, req.Namespace)
			return plan, refuse(hint, "the snapshot of %s has expired or was deleted", v.claimName())
		}
		if err := p.checkRevertible(v, *target); err != nil {
			return plan, err
		}
		volumes = append(volumes, v)
		targets[v] = *target
	}

	g := groupUsing(volumes)
	for _, v := range volumes {
		target := targets[v]
		if err := p.checkRoomToRevert(g, target.ID); err != nil {
			return plan, err
		}

		report, _ := p.reports.primary(v)
		plan.Bytes += report.Snapshots.BytesSince(target.ID)
		if plan.At.IsZero() || target.At.Before(plan.At) {
			plan.At = target.At
		}
	}
	for _, pod := range g.startedPods() {
		plan.Pods = append(plan.Pods, pod.Key.Name)
	}
	if req.Preview {
		return plan, nil
	}

	for _, v := range volumes {
		target := targets[v]
		v.state.Mirror.Revert = &storage.Revert{
			Since:   p.stamp(),
			Request: req.Request,
			Volumes: volumeNames(volumes),
			Phase:   storage.RevertStopping,
			Name:    target.Name,
			Target:  target.ID,
		}
		p.event(v, corev1.EventTypeNormal, "VolumeReverts", "returning the data to snapshot "+target.Name+" from "+formatTime(target.At))
	}
	return plan, p.stopPodsToRevert(g)
}
