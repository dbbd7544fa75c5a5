package undo

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

// DirectoryRevert returns the revert of an undo's directories.
func DirectoryRevert(u *release.Undo) directory.Revert {
	return directory.Revert{Request: RevertID(u), Snapshot: u.Directories.Snapshot, Directories: u.Directories.Names, Discard: u.Discard, Undo: u.ID}
}

// isOwn reports whether a revert is that of the undo. r may be nil.
func (p *planner) isOwn(r *directory.Revert) bool { return r != nil && r.Request == RevertID(p.u) }

// hasSavedDirectories reports whether the present state of the directories is saved, so that nothing but a
// failure of their node can keep them from returning.
func (p *planner) hasSavedDirectories() bool {
	if p.u.Directories == nil {
		return true
	}

	switch current, last := p.seen.Directories.Revert, p.seen.Directories.LastRevert; {
	case p.isOwn(current) && current.Phase != directory.RevertSaving:
		return true
	case p.isOwn(current) && current.Problem != "":
		p.wait("waiting to save the present data: " + current.Problem)
	case p.isOwn(current):
		p.wait(savingDirectories)
	case p.isOwn(last):
		p.fail("cannot revert the directories: " + last.Problem)
	default:
		p.requestDirectories()
	}
	return false
}

const savingDirectories = "stopping the Pods, and saving the present data"

func (p *planner) requestDirectories() {
	result, done := p.need(SaveDirectories)
	switch {
	case !done:
	case result.Refusal != nil:
		p.fail(result.Refusal.Error())
	default:
		p.wait(savingDirectories)
	}
}

// hasRevertedDirectories reports whether the directories are known to have their earlier files.
func (p *planner) hasRevertedDirectories() bool {
	if !p.u.RevertsDirectories() {
		return true
	}

	switch current, last := p.seen.Directories.Revert, p.seen.Directories.LastRevert; {
	case p.isOwn(current) && current.Phase == directory.RevertWriting:
		p.u.Problem = plan.Clip(current.Problem)
		p.wait(revertingDirectories)
	case p.isOwn(last) && last.Problem == "":
		reverted := *p.u.Directories
		reverted.Reverted = true
		p.u.Directories = &reverted
		enter(p.u, release.UndoRestoring)
	default:
		p.continueDirectories()
	}
	return false
}

const revertingDirectories = "reverting the directories"

func (p *planner) continueDirectories() {
	result, done := p.need(RevertDirectories)
	switch {
	case !done:
	case result.Refusal != nil:
		p.u.Problem = plan.Clip(store.Cause(result.Refusal))
		p.actions.Delay = retryInterval
	default:
		p.wait(revertingDirectories)
	}
}

// recordDirectories adds the newer state of the directories to the data that an undo has set aside.
func (p *planner) recordDirectories(data *release.Data) {
	if p.u.Directories == nil {
		return
	}

	data.Directories = &release.DirectoryData{Names: slices.Clone(p.u.Directories.Names), State: storage.ClaimFailed, Problem: "an undo has discarded that data"}
	revert := DirectoryRevert(p.u)
	if snapshot := p.seen.Directories.Snapshot(revert.SetAside()); snapshot != nil {
		data.Directories.State = storage.ClaimSaved
		data.Directories.Snapshot = snapshot.ID
		data.Directories.Problem = ""
		if p.u.SetAside == "" {
			p.u.SetAside = snapshot.Name
			p.u.SetAsideUntil = snapshot.Expires
		}
	}
}
