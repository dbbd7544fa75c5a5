package trial

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	quietTimeout = 5 * time.Minute // for running tasks, resyncs and backups to end
	stopTimeout  = 10 * time.Minute
)

// prepare does everything that is possible while the project serves.
func (p *planner) prepare() {
	if !p.succeeds(Pull, "cannot pull the images") {
		return
	}
	if p.t.Overlay != nil && !p.succeeds(CheckOverlay, "cannot rehearse the release") {
		return
	}
	if !p.refreshesDirectories() {
		return
	}
	exam, done := p.poll(Examine)
	if !done {
		return
	}

	waited := p.seen.Elapsed - max(p.seen.Results[Pull].At, p.seen.Results[ReadDirectories].At)
	switch {
	case exam.Refusal != nil:
		p.reject(release.VerdictAborted, exam.Refusal)
	case exam.Problem == "":
		p.pause(exam)
	case waited >= quietTimeout:
		p.abort(fmt.Sprintf("the trial could not begin within %s: %s", quietTimeout, exam.Problem))
	default:
		p.t.Waiting = plan.Clip("waiting to begin: " + exam.Problem)
		p.actions.Delay = slowInterval
	}
}

func (p *planner) pause(exam Result) {
	enterPhase(p.t, release.TrialHolding)
	p.t.Baseline = exam.Baseline
	p.t.Exited = exam.Exited // a service may have finished since the request
	p.t.Term = p.seen.Term
	p.t.StopsChecked = true
	p.t.Paused = p.seen.Now.UTC()
	p.h.Run.Stopped = true
}

// hold waits until all routers hold new requests, and the running ones have finished.
func (p *planner) hold() {
	if !p.succeeds(Confirm, "cannot hold the requests") {
		return
	}

	// A slower request still has its service's grace period, as in any release.
	if _, done := p.need(Drain); done {
		enterPhase(p.t, release.TrialStopping)
	}
}

// stop stops each service once those that depend on it have stopped.
func (p *planner) stop() {
	result, done := p.poll(StopInOrder)
	switch {
	case !done:
	case result.Running == "":
		enterPhase(p.t, release.TrialClosing)
		p.t.Overlaid = p.t.Overlay != nil
	case p.seen.Elapsed >= stopTimeout:
		p.abort(fmt.Sprintf("pod %s did not stop within %s", result.Running, stopTimeout))
	default:
		p.actions.Delay = pollInterval
	}
}

// close waits until all nodes enforce the closure, and requests the snapshot.
func (p *planner) close() {
	const failure = "cannot close the project"
	if !p.succeeds(Confirm, failure) {
		return
	}
	if !p.succeeds(ClearUsers, failure) {
		return
	}

	claims := slices.Concat(p.seen.Mounted, p.t.Claims)
	slices.Sort(claims)

	enterPhase(p.t, release.TrialSaving)
	if len(p.t.Claims) == 0 {
		p.t.Waiting = "preparing the overlay"
	}
	previous := p.h.Numbered(p.t.Previous)
	previous.Data = release.PendingData(p.seen.NewID, slices.Compact(claims))
	previous.Data.AfterStop = true
	p.requestDirectories(previous.Data)
	p.actions.Capture = previous.Number // a stopped service must stay so after an undo
}

// save lets the run begin once all data is in the snapshot.
func (p *planner) save() {
	if p.h.Pending() != nil {
		p.actions.Delay = pollInterval
		return
	}

	if p.directoriesFailed() {
		return
	}

	data := p.h.Numbered(p.t.Previous).Data
	for _, name := range p.t.Claims {
		claim := cmp.Or(data.Claim(name), &storage.ReleaseClaim{})
		if claim.State != storage.ClaimSaved && claim.State != storage.ClaimEmpty {
			p.abort("cannot take a snapshot of persistentvolumeclaim/" + name + ": " + cmp.Or(claim.Problem, "it is not mirrored"))
			return
		}
	}
	if !p.seen.HasSnapshot {
		p.abort("the volumes have no snapshot")
		return
	}

	p.overlayEmpty(data)
	enterPhase(p.t, release.TrialStarting)
}

// overlayEmpty adds the volumes that have no snapshot because they are unused to the overlay. A second
// run would otherwise find the writes of the rehearsal in them.
func (p *planner) overlayEmpty(data *release.Data) {
	if !p.t.Rehearses || p.t.Unisolated {
		return
	}

	for _, claim := range data.In(storage.ClaimEmpty) {
		if !slices.Contains(p.t.Claims, claim.Claim) {
			continue
		}

		overlay := *cmp.Or(p.t.Overlay, &release.Overlay{ID: p.seen.NewID})
		overlay.Claims = append(slices.Clone(overlay.Claims), claim.Claim)
		p.t.Overlay = &overlay
		p.t.Overlaid = true
	}
}
