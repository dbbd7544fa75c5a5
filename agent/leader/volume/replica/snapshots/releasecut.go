package snapshots

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

// cutBackoff is added to the delay with each void attempt after the first. An attempt runs the Pods'
// hooks, and may pause their writes for a second.
const cutBackoff = 2 * time.Second

// SnapshotClaims advances a release's request, and returns the state of each claim.
func (m *Manager) SnapshotClaims(req storage.ReleaseSnapshotRequest) []storage.ReleaseClaim {
	var claims []storage.ReleaseClaim
	var volumes []*model.Volume
	byClaim := map[string]*model.Volume{}
	for _, name := range req.Claims {
		v, state := m.volumeToSave(req.Namespace, name)
		claims = append(claims, storage.ReleaseClaim{Claim: name, State: state})
		if v != nil && byClaim[name] == nil {
			byClaim[name] = v
			volumes = append(volumes, v)
		}
	}
	if len(volumes) == 0 {
		return claims
	}

	progress := m.advanceReleaseCut(volumes, req)
	for i, name := range req.Claims {
		v := byClaim[name]
		if v == nil {
			continue
		}

		claims[i] = progress
		claims[i].Claim = name
		if progress.State == storage.ClaimSaved {
			claims[i].Volume = v.PV.Name
		}
	}
	return claims
}

// HasAttempt reports whether SnapshotClaims would only report on an attempt that has been started.
func (m *Manager) HasAttempt(req storage.ReleaseSnapshotRequest) bool {
	var volumes []*model.Volume
	for _, name := range req.Claims {
		if v, _ := m.volumeToSave(req.Namespace, name); v != nil {
			volumes = append(volumes, v)
		}
	}
	if len(volumes) == 0 {
		return false
	}

	attempts := releaseSnapshots(volumes[0])
	first := slices.IndexFunc(attempts, func(s storage.Snapshot) bool { return s.Request == req.Request })
	return first >= 0 && allHave(volumes, attempts[first])
}

// allHave reports whether all volumes list a snapshot in the same phase.
func allHave(volumes []*model.Volume, snapshot storage.Snapshot) bool {
	return !slices.ContainsFunc(volumes, func(v *model.Volume) bool {
		part := v.State.Mirror.Snapshot(snapshot.ID)
		return part == nil || part.Phase != snapshot.Phase
	})
}

// volumeToSave returns the volume of a claim, or nil and the reason why it gets no snapshot.
func (m *Manager) volumeToSave(namespace, claim string) (*model.Volume, storage.ClaimState) {
	key := model.ClaimKey(namespace, claim)
	v, err := m.View.VolumeOfClaim(key)
	switch {
	case err != nil && m.isBound(key):
		return nil, storage.ClaimNotMirrored
	case err != nil, v.Ownership.Mirrored && !v.HasData(), !v.Ownership.Mirrored && v.Ownership.New:
		return nil, storage.ClaimEmpty
	case !v.Ownership.Mirrored:
		return nil, storage.ClaimNotMirrored
	}
	return v, storage.ClaimPending
}

// advanceReleaseCut starts an attempt if one is due, and returns the state that the volumes share.
func (m *Manager) advanceReleaseCut(volumes []*model.Volume, req storage.ReleaseSnapshotRequest) storage.ReleaseClaim {
	snapshot, found := m.currentAttempt(volumes, req.Request)
	if found && snapshot.Phase == storage.SnapshotReady {
		return storage.ReleaseClaim{State: storage.ClaimSaved, Snapshot: snapshot.ID}
	}

	var err error
	if !found {
		snapshot, err = m.startReleaseCut(volumes, req)
	}
	transient, mayPass := errors.AsType[refuse.TransientError](err)

	switch {
	case err == nil && req.Partner:
		return storage.ReleaseClaim{State: storage.ClaimPending, Snapshot: snapshot.ID}
	case err == nil:
		return storage.ReleaseClaim{State: storage.ClaimPending, Problem: m.describeCutWait(volumes)}
	case !mayPass:
		return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: store.Cause(err)}
	case req.Final:
		return storage.ReleaseClaim{State: storage.ClaimFailed, Problem: store.Cause(transient.Cause)}
	}
	return storage.ReleaseClaim{State: storage.ClaimPending, Problem: store.Cause(transient.Cause)}
}

// currentAttempt returns the pending or ready snapshot that all volumes have for a request. It deletes
// one that only some have, as when a volume has got its first data since.
func (m *Manager) currentAttempt(volumes []*model.Volume, request string) (snapshot storage.Snapshot, found bool) {
	for _, v := range volumes {
		for _, snapshot := range releaseSnapshots(v) {
			if snapshot.Request != request {
				continue
			}

			if allHave(volumes, snapshot) {
				return snapshot, true
			}
			m.dropReleaseSnapshot(snapshot, "it does not cover all volumes of the release")
		}
	}
	return storage.Snapshot{}, false
}

// describeCutWait says what the pending snapshot of the volumes waits for.
func (m *Manager) describeCutWait(volumes []*model.Volume) string {
	nodes := ownersOf(volumes)
	for _, node := range nodes {
		if !m.View.IsReady(node) {
			return "node " + node + " is not ready"
		}
	}
	return "it is still being taken on " + strings.Join(nodes, ", ")
}

// ownersOf returns the distinct owners of the volumes, sorted.
func ownersOf(volumes []*model.Volume) []string {
	var nodes []string
	for _, v := range volumes {
		nodes = append(nodes, v.Owner())
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// startReleaseCut starts one snapshot of all volumes.
func (m *Manager) startReleaseCut(volumes []*model.Volume, req storage.ReleaseSnapshotRequest) (storage.Snapshot, error) {
	if err := m.checkReleaseCut(volumes, req); err != nil {
		return storage.Snapshot{}, err
	}

	nodes := ownersOf(volumes)
	if req.Partner {
		nodes = append(nodes, storage.CutPartner)
	}
	snapshot := m.StartCut(volumes, storage.Snapshot{
		Name:    UnusedName(volumes, req.Name),
		Reason:  storage.SnapshotBeforeRelease,
		Request: req.Request,
		Expires: m.View.Stamp().Add(storage.KeepReleaseSnapshots),
		Joint:   len(nodes) > 1,
	})
	if snapshot.Joint {
		m.Barriers.start(snapshot.ID, nodes)
	}

	// A user who reverts one claim to this snapshot must not lose the data of other services.
	for _, v := range volumes {
		g := v.Group.Filter(func(other *model.Volume) bool { return slices.Contains(volumes, other) })
		v.State.Mirror.Snapshot(snapshot.ID).Volumes = model.VolumeNames(g.Volumes)
	}
	return snapshot, nil
}

// checkReleaseCut returns an error unless an attempt can start now. That is a TransientError only if
// all obstacles may pass.
func (m *Manager) checkReleaseCut(volumes []*model.Volume, req storage.ReleaseSnapshotRequest) error {
	var transient error
	for _, v := range volumes {
		for _, err := range []error{m.checkEarlierAttempts(v, req), m.checkCanSave(v)} {
			if _, mayPass := errors.AsType[refuse.TransientError](err); mayPass {
				transient = err
			} else if err != nil {
				return err
			}
		}
	}
	return transient
}

// checkEarlierAttempts returns the problem of a request's last attempt, unless it is time for another.
func (m *Manager) checkEarlierAttempts(v *model.Volume, req storage.ReleaseSnapshotRequest) error {
	failure := v.State.Mirror.SnapshotFailure
	if failure == nil || failure.Request != req.Request {
		return nil
	}
	problem := refuse.Errorf("", "%s", failure.Problem)
	if !failure.Void {
		return problem
	}

	var delay time.Duration
	var due time.Time
	for _, attempt := range v.State.Mirror.Snapshots {
		if attempt.Request == req.Request {
			abandoned := attempt.Expires.Add(-keepDeletedRecord)
			due = abandoned.Add(delay)
			delay += cutBackoff
		}
	}
	if req.Final || m.View.Now.Before(due) {
		return refuse.Transient(problem)
	}
	return nil
}

// checkCanSave returns an error unless a volume can take a release's snapshot now.
func (m *Manager) checkCanSave(v *model.Volume) error {
	if err := m.View.CheckSupportsSnapshots(v); err != nil {
		return err
	}
	if err := checkSlot(v); err != nil {
		return err
	}

	err := m.checkIdle(v)
	if revert := v.State.Mirror.Revert; revert != nil && revert.Problem == "" {
		return refuse.Transient(err)
	}
	return err
}
