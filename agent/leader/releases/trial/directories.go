package trial

import (
	"fmt"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

const directoryFailure = "cannot take a snapshot of the directories"

// refreshesDirectories reports whether the nodes have read the directories while the project serves, which
// leaves little for their snapshot.
func (p *planner) refreshesDirectories() bool {
	if len(p.t.Directories) == 0 {
		return true
	}

	result, done := p.need(ReadDirectories)
	if result.Problem != "" {
		p.abortWithoutSnapshot(result.Problem)
		return false
	}
	return done
}

// requestDirectories adds the trial's directories to the request for a snapshot. The rehearsal writes to an
// overlay, so it need not wait for them, unless the release edits files in the real volumes.
func (p *planner) requestDirectories(data *release.Data) {
	if len(p.t.Directories) == 0 {
		return
	}
	data.Directories = &release.DirectoryData{
		Names: p.t.Directories, Reported: p.t.ReportedDirectories, State: storage.ClaimPending, Background: len(p.h.Run.Files) == 0,
	}
}

// directories returns the state of that request, or nil.
func (p *planner) directories() *release.DirectoryData {
	if previous := p.h.Numbered(p.t.Previous); previous != nil && previous.Data != nil {
		return previous.Data.Directories
	}
	return nil
}

// directoriesFailed aborts the trial if the request has failed.
func (p *planner) directoriesFailed() bool {
	d := p.directories()
	failed := d != nil && d.State == storage.ClaimFailed
	if failed {
		p.abortWithoutSnapshot(d.Problem)
	}
	return failed
}

// hasDirectories reports whether the second run may change the directories. It otherwise waits, or aborts
// the trial.
func (p *planner) hasDirectories() bool {
	switch d := p.directories(); {
	case p.directoriesFailed():
	case d == nil || d.State == storage.ClaimSaved:
		return true
	case p.seen.Elapsed >= refusedUndoTime:
		p.abortWithoutSnapshot(fmt.Sprint("it was not complete ", refusedUndoTime, " after the rehearsal"))
	default:
		p.t.Waiting = "waiting for the snapshot of the directories"
		p.actions.Delay = resetInterval
	}
	return false
}

func (p *planner) abortWithoutSnapshot(problem string) {
	isUnchanged := p.t.In(release.TrialPreparing)
	p.abort(directoryFailure + ": " + problem)
	p.t.Problem.NoSnapshot = isUnchanged
	p.t.Problem.Hint = `"skein status" shows the state of the nodes; "skein apply --allow-no-snapshot" releases without this snapshot`
}

// forgetDirectories withdraws a request that has not succeeded. The earlier version is about to write to the
// directories again, and its mirrored volumes are as if no snapshot of those had been requested.
func (p *planner) forgetDirectories() {
	if d := p.directories(); d != nil && d.State != storage.ClaimSaved {
		previous := p.h.Numbered(p.t.Previous)
		data := *previous.Data
		data.Directories = nil
		previous.Data = &data
	}
}
