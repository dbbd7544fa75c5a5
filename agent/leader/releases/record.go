package releases

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (

	// followTime is how long after its end the outcome of a release can change. It exceeds the
	// default progress deadline and the trial period of a revision.
	followTime = 20 * time.Minute

	// Limits on what a client adds to a History, in bytes.
	maxID      = 40
	maxHash    = 64
	maxSubject = 100
	maxName    = 63
)

// Record takes, renews or ends the hold of a client. For a client that applies the objects itself, it
// also records the beginning and the end of the release.
func (c *Controller) Record(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	if err := checkID(req.GetId()); err != nil {
		return nil, err
	}
	if c.term.Format() < release.Format {
		return &skeinv1.RecordReleaseResponse{Unsupported: true}, nil
	}

	key := object.ProjectHistoryKey(req.GetNamespace())
	if req.GetStep() == skeinv1.ReleaseStep_RELEASE_STEP_HOLD {
		if err := c.yieldTrial(ctx, key, req.GetId(), user); err != nil {
			return nil, err
		}
	}

	blocked, err := c.acquire(key, claimant{id: req.GetId(), user: user})
	if blocked.exists() || err != nil {
		return &skeinv1.RecordReleaseResponse{HeldBy: blocked.what, HeldHint: blocked.hint}, err
	}

	resp := &skeinv1.RecordReleaseResponse{RunsReleases: c.runsReleases()}
	switch req.GetStep() {
	case skeinv1.ReleaseStep_RELEASE_STEP_BEGIN:
		err = c.update(ctx, key, func(h *history) error { return c.begin(ctx, h, user, req, resp) })
	case skeinv1.ReleaseStep_RELEASE_STEP_END:
		err = c.update(ctx, key, func(h *history) error { return c.end(ctx, h, user, req, resp) })
		if err == nil {
			c.dropHold(key.Namespace, req.GetId())
		}
	default:
	}
	return resp, err
}

func (c *Controller) hasNamespace(name string) bool {
	_, exists := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: name})
	return exists && !c.term.Cache.IsTerminating(name)
}

// begin records a release, and requests snapshots of the data that its predecessor leaves.
func (c *Controller) begin(ctx context.Context, h *history, user string, req *skeinv1.RecordReleaseRequest, resp *skeinv1.RecordReleaseResponse) error {
	resp.Pending = h.Pending() != nil // also those of an interrupted apply, which must not see this one's writes
	if head := h.Head(); head != nil && head.ID == req.GetId() {
		resp.Number = head.Number
		resp.Warnings = snapshotWarnings(h.Numbered(head.Number - 1))
		return nil
	}
	if h.Trial.Active() { // this client would open the project before it has changed the services
		return refuse("upgrade the skein command", "%s is closed after a trial", h.Subject())
	}

	blocked, err := c.uninterruptible(h.History, false)
	if err != nil {
		return err
	}
	resp.Pending = resp.GetPending() || blocked.exists()

	unchanged := !req.GetChanges() && !hasOpenWork(h)
	if resp.GetPending() || unchanged || !c.hasNamespace(h.Namespace) {
		return nil // the first release of a new namespace is recorded at its end
	}

	live, err := c.projectObjects(h.Namespace, projectKinds)
	if err != nil {
		return err
	}
	if err := c.supersede(h, live); err != nil {
		return err
	}
	if previous := h.Head(); previous != nil {
		previous.Data = release.PendingData(c.term.UID(), c.claimsOf(live))
	}

	resp.Number = h.Add(c.newRelease(req.GetId(), user, req.GetCommit())).Number
	resp.Pending = h.Pending() != nil
	return c.commit(ctx, h)
}

// snapshotWarnings describes the snapshots of a release that have failed. r may be nil.
func snapshotWarnings(r *release.Release) (warnings []string) {
	if r == nil {
		return nil
	}
	for _, claim := range r.Data.In(storage.ClaimFailed) {
		warnings = append(warnings, fmt.Sprintf("cannot take a snapshot of persistentvolumeclaim/%s, so an undo of this release cannot include the data: %s",
			claim.Claim, claim.Problem))
	}
	return warnings
}

// laterOutcome returns the outcome of a release whose workloads show another one by now.
func laterOutcome(recorded, shown release.Outcome) release.Outcome {
	if recorded == release.RollingOut || shown == release.RolledBack && (recorded == release.Succeeded || recorded == release.Failed) {
		return shown
	}
	return recorded
}

var outcomes = map[skeinv1.ReleaseOutcome]release.Outcome{
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_SUCCEEDED:   release.Succeeded,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_APPLIED:     release.RollingOut,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_FAILED:      release.Failed,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_INTERRUPTED: release.Interrupted,
}

// end records the outcome of an apply.
func (c *Controller) end(ctx context.Context, h *history, user string, req *skeinv1.RecordReleaseRequest, resp *skeinv1.RecordReleaseResponse) error {
	outcome, began := outcomes[req.GetOutcome()]
	head := h.Head()
	own := head != nil && head.ID == req.GetId()
	completes := head != nil && head.Outcome != release.Succeeded && outcome == release.Succeeded && !req.GetChanges()
	isFirst := head == nil && req.GetChanges()
	concernsHead := own || completes || isFirst
	if !began || !concernsHead || h.Trial.Active() || !c.hasNamespace(h.Namespace) {
		return nil
	}
	if run := h.RunOf(head); run != nil {
		return c.confirmRun(ctx, h)
	}
	if head != nil && head.Summary != "" {
		return nil // its files are not those of the unchanged apply
	}

	live, err := c.projectObjects(h.Namespace, projectKinds)
	if err != nil {
		return err
	}
	switch {
	case isFirst:
		head = h.Add(c.newRelease(req.GetId(), user, req.GetCommit()))
	case !own && head.Fingerprint != fingerprintOf(live):
		return nil // the unchanged apply has confirmed something else
	}

	if outcome == release.Failed {
		outcome = laterOutcome(outcome, shownOutcome(live))
	}
	if err := c.finish(h, outcome, live); err != nil {
		return err
	}
	resp.Number = head.Number
	if err := c.describeEnd(h, live, resp); err != nil {
		return err
	}
	return c.commit(ctx, h)
}

// confirmRun judges an ended run again, after an unchanged apply has found its services ready. They may
// have recovered long after the run's runner has stopped.
func (c *Controller) confirmRun(ctx context.Context, h *history) error {
	if c.follows(h.Run) {
		return nil
	}

	seen, err := c.newObserver(h.Namespace).observe(h.Run)
	if err != nil {
		return err
	}

	h.Run, _ = plan.Next(h.Run, seen)
	if h.Run.Outcome() != release.Succeeded {
		return nil
	}
	return c.commitRun(ctx, h)
}

// finish records the outcome and the objects of the newest release.
func (c *Controller) finish(h *history, outcome release.Outcome, live plan.Objects) error {
	head := h.Head()
	head.Outcome = outcome
	head.Ended = c.now()
	return c.capture(h, head, live)
}

// describeEnd adds the warnings about a release that has just ended.
func (c *Controller) describeEnd(h *history, live plan.Objects, resp *skeinv1.RecordReleaseResponse) error {
	head := h.Head()
	resp.Warnings = nil
	if head.ContentSize == 0 && len(live.Workloads()) > 0 {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("an undo cannot return to %s, because its objects exceed %d MiB when compressed",
			h.Label(head.Number), release.MaxContent>>20))
	}
	if head.Outcome == release.Succeeded || head.Outcome == release.RollingOut {
		return nil
	}

	warning, err := c.dataWarning(h, live)
	if warning != nil {
		warning = WithoutRefusedUndo(c.term.Store, h.Namespace, warning)
		resp.DataWarning = warning.Text
		resp.DataHint = warning.Advice()
	}
	return err
}

// dataWarning returns the warning about the data of a release that has failed, or nil.
func (c *Controller) dataWarning(h *history, live plan.Objects) (*object.DataWarning, error) {
	if warning, err := object.MigrationWarning(c.term.Store, h.History); warning != nil || err != nil {
		return warning, err
	}
	for _, obj := range live {
		if outcomeOf(obj) != release.RolledBack {
			continue
		}
		rollout, err := c.rolloutOf(object.KeyOf(obj))
		if err != nil {
			return nil, err
		}
		if warning, err := object.RollbackWarning(c.term.Store, rollout); warning != nil || err != nil {
			return warning, err
		}
	}
	return nil, nil
}

// followHead updates the outcome of a project's newest release, if that has no run.
func (c *Controller) followHead(ctx context.Context, h *history) (time.Duration, error) {
	head := h.Head()
	if head == nil {
		return 0, nil
	}
	if head.Outcome == release.InProgress {
		if left := c.holdLeft(h.Namespace, head.ID); left > 0 {
			return left, nil
		}
		live, err := c.projectObjects(h.Namespace, projectKinds)
		if err != nil {
			return 0, err
		}
		if err := c.finish(h, release.Interrupted, live); err != nil {
			return 0, err
		}
		return 0, c.commit(ctx, h)
	}

	recent := c.term.Now().Sub(head.Ended) < followTime
	if !recent && head.Outcome != release.RollingOut {
		return 0, nil
	}
	live, err := c.projectObjects(h.Namespace, workloadKinds)
	if err != nil {
		return 0, err
	}

	outcome := head.Outcome
	if len(live) > 0 && head.Fingerprint == fingerprintOf(live) {
		outcome = laterOutcome(outcome, shownOutcome(live))
	} else if outcome == release.RollingOut {
		outcome = release.Replaced
	}
	switch {
	case outcome != head.Outcome:
		head.Outcome = outcome
		return 0, c.commit(ctx, h)
	case outcome == release.RollingOut && recent:
		return time.Second, nil
	}
	return 0, nil // a resync checks again
}
