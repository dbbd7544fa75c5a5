package undo

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

const stoppingPods = "stopping the Pods"

// RevertID identifies the revert of an undo.
func RevertID(u *release.Undo) string { return "undo-" + u.ID }

// startRevert stops the Pods and requests the revert. Pods without volumes stop in parallel with the
// revert, because nothing starts before they are gone.
func (p *planner) startRevert() {
	if _, done := p.need(StopPods); !done {
		return
	}
	if !p.hasSavedDirectories() {
		return
	}
	if len(p.u.Claims) == 0 && p.u.Directories != nil {
		CommitToTarget(p.h, p.recordSetAside(), p.seen.Now)
		return
	}
	if len(p.u.Claims) == 0 { // all data was under an overlay
		CommitToTarget(p.h, nil, p.seen.Now)
		return
	}
	if slices.ContainsFunc(p.u.Claims, p.wasRequested) { // as by a former leader
		enterReverting(p.u)
		return
	}

	result, done := p.need(Revert)
	switch {
	case !done:
	case result.Refusal == nil:
		enterReverting(p.u)
	case p.seen.Elapsed >= revertStartTimeout:
		p.fail(result.Refusal.Error())
	default:
		p.wait("waiting to revert the data: " + store.Cause(result.Refusal))
	}
}

func (p *planner) wasRequested(claim storage.ReleaseClaim) bool {
	mirror := p.seen.Mirrors[claim.Volume]
	return p.isReverting(mirror) || p.wasReverted(mirror)
}

func (p *planner) isReverting(m *storage.MirrorState) bool {
	return m != nil && m.Revert != nil && m.Revert.Request == RevertID(p.u)
}

func (p *planner) wasReverted(m *storage.MirrorState) bool {
	return m != nil && m.LastRevert != nil && m.LastRevert.Request == RevertID(p.u)
}

// awaitRevert follows the revert. If that fails, the volumes keep their data, and the current release
// starts again, unless the undo has replaced a stuck one.
func (p *planner) awaitRevert() {
	if _, done := p.need(StopPods); !done {
		return
	}

	for _, claim := range p.u.Claims {
		mirror := p.seen.Mirrors[claim.Volume]
		switch {
		case p.isReverting(mirror):
			p.wait(revertWait(p.u, mirror.Revert))
			return
		case !p.wasReverted(mirror):
			p.fail("persistentvolumeclaim/" + claim.Claim + " was deleted or replaced meanwhile; check which data the volumes have")
			return
		case mirror.LastRevert.Problem != "":
			p.fail("the revert failed: " + mirror.LastRevert.Problem)
			return
		}
	}
	CommitToTarget(p.h, p.recordSetAside(), p.seen.Now)
}

// recordSetAside returns the newer data after a revert, and names its snapshot in the undo.
func (p *planner) recordSetAside() *release.Data {
	data := &release.Data{SetAside: true}
	for _, claim := range p.u.Claims {
		entry := storage.ReleaseClaim{Claim: claim.Claim, State: storage.ClaimFailed, Problem: "the snapshot was lost"}
		if p.u.Discard {
			entry.Problem = "an undo has discarded that data"
		}

		mirror := p.seen.Mirrors[claim.Volume]
		if snapshot := mirror.SnapshotNamed(mirror.LastRevert.SetAside); snapshot != nil {
			entry = storage.ReleaseClaim{Claim: claim.Claim, State: storage.ClaimSaved, Volume: claim.Volume, Snapshot: snapshot.ID}
			p.u.SetAside = snapshot.Name
			p.u.SetAsideUntil = snapshot.Expires
		}
		data.Claims = append(data.Claims, entry)
	}

	p.recordDirectories(data)

	for _, claim := range p.u.Kept { // they must not prevent the undo of this undo
		data.Claims = append(data.Claims, storage.ReleaseClaim{Claim: claim, State: storage.ClaimKept})
	}
	return data
}

// enterReverting starts the phase in which the revert runs, which first waits for the Pods to stop.
func enterReverting(u *release.Undo) {
	enter(u, release.UndoReverting)
	u.Waiting = stoppingPods
}

// revertWait returns the reason for a wait, or "" while data is reverted. Once it has been "", a
// volume whose Pods stop later does not take the progress back.
func revertWait(u *release.Undo, r *storage.Revert) string {
	switch {
	case r.Problem != "":
		return "the revert makes no progress: " + r.Problem
	case r.Phase == storage.RevertStopping && u.Waiting != "":
		return stoppingPods
	}
	return ""
}
