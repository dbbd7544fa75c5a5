package trial

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

// User is the author of the undo of a trial.
const User = "skein"

const (
	// refusedUndoTime is how long that undo may be impossible, as during a failover, before it is stuck.
	refusedUndoTime = time.Minute
	// undoRetryInterval is the delay after an undo that has begun and failed.
	undoRetryInterval = 15 * time.Second
)

// Data returns the snapshots to which a History's trial returns.
func Data(h *release.History) []storage.ReleaseClaim {
	return h.Numbered(h.Trial.Previous).Data.In(storage.ClaimSaved)
}

// undo has the trial undone with its data, and tries again for as long as the project is closed. The
// undo's run ends the phase; see Join.
func (p *planner) undo() {
	if p.h.Undo != nil {
		p.awaitUndo(p.undoProblem())
		return
	}
	if p.t.Overlaid {
		p.dropOverlay()
		return
	}
	if _, done := p.poll(StopAll); !done {
		return
	}

	last := p.h.LastUndo
	hasFailed := last != nil && last.ID == p.t.Recovery
	switch {
	case p.t.IsStuck() && p.seen.TakenDown:
		End(p.h, p.seen.Now)
	case p.t.Generation != p.seen.Generation: // the project may have opened since, and taken writes
		p.t.Stuck = "the cluster was recovered meanwhile; check which code and data are in use"
		p.actions.Delay = undoRetryInterval
	case !p.seen.HasSnapshot:
		p.t.Stuck = describeLostSnapshot(p.t)
		p.actions.Delay = undoRetryInterval
	case hasFailed && p.stamp().Sub(last.Ended) < undoRetryInterval:
		p.awaitUndo(last.Problem)
	default:
		p.requestUndo()
	}
}

func describeLostSnapshot(t *release.Trial) string {
	if t.Overlay == nil {
		return "the snapshot was lost"
	}
	return plan.Clip(fmt.Sprintf("the snapshot was lost, so the new version's writes are in %s, but not in %s; restore a backup if they must match",
		strings.Join(t.Claims, ", "), strings.Join(t.Overlay.Names(), ", ")))
}

// warnPartialFiles reports the interrupted writes of local files that no snapshot reverts. Their claims
// still record the earlier version, so the undo finds nothing to return.
func (p *planner) warnPartialFiles() {
	for _, f := range p.h.Run.Files {
		interrupted := f.InFlight() || f.State == release.FileFailed
		if interrupted && !slices.Contains(p.t.Claims, f.Claim) {
			p.t.Warnings = append(p.t.Warnings, plan.Clip("the write of "+f.Path+" was interrupted, so volume "+f.Claim+" may keep some of the new files"))
		}
	}
}

// dropOverlay lets the nodes discard the overlay, which also frees its room for the revert. A Pod that does
// not stop keeps its overlay, and the undo reports it.
func (p *planner) dropOverlay() {
	result, done := p.poll(EndRehearsal)
	switch {
	case !done:
	case result.Running == "", p.seen.Elapsed >= refusedUndoTime:
		p.t.Overlaid = false
	default:
		p.actions.Delay = pollInterval
	}
}

func (p *planner) requestUndo() {
	revert, done := p.poll(PlanRevert)
	if !done {
		return
	}
	if revert.Problem != "" {
		p.awaitUndo(revert.Problem)
		return
	}

	p.t.Recovery = p.seen.NewID
	p.t.Waiting = ""
	p.h.Undo = &release.Undo{
		ID: p.t.Recovery, User: User, Since: p.stamp(), From: p.t.Number, To: p.t.Previous, Claims: Data(p.h), Discard: revert.Discard,
		Overlaid: p.t.Overlay != nil, Generation: p.t.Generation, Phase: release.UndoStopping,
	}
}

// undoProblem returns why the undo in progress does not advance, or "".
func (p *planner) undoProblem() string {
	u := p.h.Undo
	switch {
	case p.seen.RevertProblem != "":
		return p.seen.RevertProblem
	case !u.Stuck() && p.seen.Elapsed >= stopTimeout:
		return fmt.Sprintf("the undo has not ended after %s: %s", stopTimeout, u.Step())
	}
	return u.Problem
}

// awaitUndo records a problem of the way back, at first as a wait. problem may be empty.
func (p *planner) awaitUndo(problem string) {
	p.actions.Delay = slowInterval
	switch {
	case problem == "":
		p.t.Waiting = ""
	case p.seen.Elapsed < refusedUndoTime:
		p.t.Waiting = plan.Clip("waiting to revert the data: " + problem)
	default:
		p.t.Stuck = plan.Clip(problem)
	}
}
