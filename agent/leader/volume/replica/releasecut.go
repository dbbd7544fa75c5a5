package replica

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

// cutBackoff is added to the delay with each void attempt after the first. An attempt runs the Pods'
// hooks, and may pause their writes for a second.
const cutBackoff = 2 * time.Second

// SnapshotForRelease advances a request, and returns the state of each claim. The mirrored claims with
// data get one snapshot, and always have the same state. A snapshot that fails is not an error.
func (c *Controller) SnapshotForRelease(ctx context.Context, req storage.ReleaseSnapshotRequest) (claims []storage.ReleaseClaim, err error) {
	err = c.commitPass(ctx, func(p *pass) error {
		claims = p.snapshotClaims(req)
		return nil
	})
	return claims, err
}

func (p *pass) snapshotClaims(req storage.ReleaseSnapshotRequest) []storage.ReleaseClaim {
	var claims []storage.ReleaseClaim
	var volumes []*volume
	byClaim := map[string]*volume{}
	for _, name := range req.Claims {
		v, state := p.volumeToSave(req.Namespace, name)
		claims = append(claims, storage.ReleaseClaim{Claim: name, State: state})
		if v != nil && byClaim[name] == nil {
			byClaim[name] = v
			volumes = append(volumes, v)
		}
	}
	if len(volumes) == 0 {
		return claims
	}

	progress := p.advanceReleaseCut(volumes, req)
	for i, name := range req.Claims {
		v := byClaim[name]
		if v == nil {
			continue
		}

		claims[i] = progress
		claims[i].Claim = name
		if progress.State == storage.ClaimSaved {
			claims[i].Volume = v.pv.Name
		}
	}
	return claims
}

// volumeToSave returns the volume of a claim, or nil and the reason why it gets no snapshot.
func (p *pass) volumeToSave(namespace, claim string) (*volume, storage.ClaimState) {
	key := claimKey(namespace, claim)
	v, err := p.volumeOfClaim(key)
	switch {
	case err != nil && p.isBound(key):
		return nil, storage.ClaimNotMirrored
	case err != nil, v.ownership.Mirrored && !v.hasData(), !v.ownership.Mirrored && v.ownership.New:
		return nil, storage.ClaimEmpty
	case !v.ownership.Mirrored:
		return nil, storage.ClaimNotMirrored
	}
	return v, storage.ClaimPending
}

// advanceReleaseCut starts an attempt if one is due, and returns the state that the volumes share.
func (p *pass) advanceReleaseCut(volumes []*volume, req storage.ReleaseSnapshotRequest) storage.ReleaseClaim {
	snapshot, found := p.currentAttempt(volumes, req.Request)
	if found && snapshot.Phase == storage.SnapshotReady {
		return storage.ReleaseClaim{State: storage.ClaimSaved, Snapshot: snapshot.ID}
	}

	var err error
	if !found {
		err = p.startReleaseCut(volumes, req)
	}
	transient, mayPass := errors.AsType[transientError](err)

	switch {
	case err == nil:
		return storage.ReleaseClaim{State: storage.ClaimPending, Problem: p.describeCutWait(volumes)}
	case !mayPass:
		return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: store.Cause(err)}
	case req.Final:
		return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: store.Cause(transient.error)}
	}
	return storage.ReleaseClaim{State: storage.ClaimPending, Problem: store.Cause(transient.error)}
}

// currentAttempt returns the pending or ready snapshot that all volumes have for a request. It deletes
// one that only some have, as when a volume has got its first data since.
func (p *pass) currentAttempt(volumes []*volume, request string) (snapshot storage.Snapshot, found bool) {
	for _, v := range volumes {
		for _, snapshot := range v.releaseSnapshots() {
			if snapshot.Request != request {
				continue
			}

			lacksIt := func(other *volume) bool {
				part := other.state.Mirror.Snapshot(snapshot.ID)
				return part == nil || part.Phase != snapshot.Phase
			}
			if !slices.ContainsFunc(volumes, lacksIt) {
				return snapshot, true
			}
			p.dropReleaseSnapshot(snapshot, "it does not cover all volumes of the release")
		}
	}
	return storage.Snapshot{}, false
}

// describeCutWait says what the pending snapshot of the volumes waits for.
func (p *pass) describeCutWait(volumes []*volume) string {
	nodes := ownersOf(volumes)
	for _, node := range nodes {
		if !p.isReady(node) {
			return "node " + node + " is not ready"
		}
	}
	return "it is still being taken on " + strings.Join(nodes, ", ")
}

// ownersOf returns the distinct owners of the volumes, sorted.
func ownersOf(volumes []*volume) []string {
	var nodes []string
	for _, v := range volumes {
		nodes = append(nodes, v.owner())
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// startReleaseCut starts one snapshot of all volumes.
func (p *pass) startReleaseCut(volumes []*volume, req storage.ReleaseSnapshotRequest) error {
	if err := p.checkReleaseCut(volumes, req); err != nil {
		return err
	}

	nodes := ownersOf(volumes)
	snapshot := p.startCut(volumes, storage.Snapshot{
		Name:    unusedName(volumes, req.Name),
		Reason:  storage.SnapshotBeforeRelease,
		Request: req.Request,
		Expires: p.stamp().Add(storage.KeepReleaseSnapshots),
		Joint:   len(nodes) > 1,
	})
	if snapshot.Joint {
		p.ctrl.jointCuts.start(snapshot.ID, nodes)
	}

	// A user who reverts one claim to this snapshot must not lose the data of other services.
	for _, v := range volumes {
		g := v.group.filter(func(other *volume) bool { return slices.Contains(volumes, other) })
		v.state.Mirror.Snapshot(snapshot.ID).Volumes = volumeNames(g.volumes)
	}
	return nil
}

// checkReleaseCut returns an error unless an attempt can start now. That is a transientError only if
// all obstacles may pass.
func (p *pass) checkReleaseCut(volumes []*volume, req storage.ReleaseSnapshotRequest) error {
	var transient error
	for _, v := range volumes {
		for _, err := range []error{p.checkEarlierAttempts(v, req), p.checkCanSave(v)} {
			if _, mayPass := errors.AsType[transientError](err); mayPass {
				transient = err
			} else if err != nil {
				return err
			}
		}
	}
	return transient
}

// checkEarlierAttempts returns the problem of a request's last attempt, unless it is time for another.
func (p *pass) checkEarlierAttempts(v *volume, req storage.ReleaseSnapshotRequest) error {
	failure := v.state.Mirror.SnapshotFailure
	if failure == nil || failure.Request != req.Request {
		return nil
	}
	problem := refuse("", "%s", failure.Problem)
	if !failure.Void {
		return problem
	}

	var delay time.Duration
	var due time.Time
	for _, attempt := range v.state.Mirror.Snapshots {
		if attempt.Request == req.Request {
			abandoned := attempt.Expires.Add(-keepDeletedRecord)
			due = abandoned.Add(delay)
			delay += cutBackoff
		}
	}
	if req.Final || p.now.Before(due) {
		return transientError{problem}
	}
	return nil
}

// checkCanSave returns an error unless a volume can take a release's snapshot now.
func (p *pass) checkCanSave(v *volume) error {
	if err := p.checkSupportsSnapshots(v); err != nil {
		return err
	}
	if err := v.checkSlot(); err != nil {
		return err
	}

	err := p.checkIdle(v)
	if revert := v.state.Mirror.Revert; revert != nil && revert.Problem == "" {
		return transientError{err}
	}
	return err
}
