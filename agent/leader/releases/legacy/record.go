// Package legacy records the releases of clients that write the objects themselves, as 0.5.0 does. It
// gets no new features.
package legacy

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Controller records releases that have no run.
type Controller struct {
	term      *controller.Term
	live      *observe.Cluster
	histories *history.Catalog
	conflicts *history.Conflicts
}

// New returns a Controller for one term.
func New(term *controller.Term, live *observe.Cluster, histories *history.Catalog, conflicts *history.Conflicts) *Controller {
	return &Controller{term: term, live: live, histories: histories, conflicts: conflicts}
}

// Begin records a release, and requests snapshots of the data that its predecessor leaves.
func (c *Controller) Begin(ctx context.Context, h *history.Copy, user string, req *skeinv1.RecordReleaseRequest, resp *skeinv1.RecordReleaseResponse) error {
	resp.Pending = h.Pending() != nil // also those of an interrupted apply, which must not see this one's writes
	if head := h.Head(); head != nil && head.ID == req.GetId() {
		resp.Number = head.Number
		resp.Warnings = history.SnapshotWarnings(h.Numbered(head.Number - 1))
		return nil
	}
	if h.Trial.Active() { // this client would open the project before it has changed the services
		return history.Refuse("upgrade the skein command", "%s is closed after a trial", h.Subject())
	}
	if h.Hold != nil { // only a run ends a hold
		return history.Refuse("upgrade the skein command", "%s is held after a recovery", h.Subject())
	}

	blocked, err := c.conflicts.Uninterruptible(h.History, false)
	if err != nil {
		return err
	}
	resp.Pending = resp.GetPending() || blocked.Exists()

	unchanged := !req.GetChanges() && !history.HasOpenWork(h)
	if resp.GetPending() || unchanged || !c.live.HasNamespace(h.Namespace) {
		return nil // the first release of a new namespace is recorded at its end
	}
	mayUse := func(release.Image) bool { return true } // the client does not send its objects
	if err := c.conflicts.Waiters.CheckDigests(h.History, user, req.GetId(), mayUse); err != nil {
		return err
	}

	live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil {
		return err
	}
	if err := c.histories.Supersede(h, live); err != nil {
		return err
	}
	if previous := h.Head(); previous != nil {
		previous.Data = release.PendingData(c.term.UID(), c.live.ClaimsOf(live))
	}

	resp.Number = h.Add(c.histories.NewRelease(req.GetId(), user, req.GetCommit())).Number
	resp.Pending = h.Pending() != nil
	return c.histories.Commit(ctx, h)
}

var outcomes = map[skeinv1.ReleaseOutcome]release.Outcome{
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_SUCCEEDED:   release.Succeeded,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_APPLIED:     release.RollingOut,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_FAILED:      release.Failed,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_INTERRUPTED: release.Interrupted,
}

// End records the outcome of an apply.
func (c *Controller) End(ctx context.Context, h *history.Copy, user string, req *skeinv1.RecordReleaseRequest, resp *skeinv1.RecordReleaseResponse) error {
	outcome, began := outcomes[req.GetOutcome()]
	head := h.Head()
	own := head != nil && head.ID == req.GetId()
	completes := head != nil && head.Outcome != release.Succeeded && outcome == release.Succeeded && !req.GetChanges()
	isFirst := head == nil && req.GetChanges()
	concernsHead := own || completes || isFirst
	if !began || !concernsHead || h.Trial.Active() || !c.live.HasNamespace(h.Namespace) {
		return nil
	}
	if run := h.RunOf(head); run != nil {
		return c.histories.ConfirmRun(ctx, h)
	}
	if head != nil && head.Summary != "" {
		return nil // its files are not those of the unchanged apply
	}

	live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil {
		return err
	}
	switch {
	case isFirst:
		head = h.Add(c.histories.NewRelease(req.GetId(), user, req.GetCommit()))
	case !own && head.Fingerprint != plan.Fingerprint(live):
		return nil // the unchanged apply has confirmed something else
	}

	if outcome == release.Failed {
		outcome = plan.LaterOutcome(outcome, plan.ShownOutcome(live))
	}
	if err := c.finish(h, outcome, live); err != nil {
		return err
	}
	resp.Number = head.Number
	if err := c.describeEnd(h, live, resp); err != nil {
		return err
	}
	return c.histories.Commit(ctx, h)
}

// finish records the outcome and the objects of the newest release.
func (c *Controller) finish(h *history.Copy, outcome release.Outcome, live plan.Objects) error {
	head := h.Head()
	head.Outcome = outcome
	head.Ended = c.live.Now()
	return c.histories.Capture(h, head, live)
}

// describeEnd adds the warnings about a release that has just ended.
func (c *Controller) describeEnd(h *history.Copy, live plan.Objects, resp *skeinv1.RecordReleaseResponse) error {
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
		warning = history.WithoutRefusedUndo(c.term.Store, h.Namespace, warning)
		resp.DataWarning = warning.Text
		resp.DataHint = warning.Advice()
	}
	return err
}

// dataWarning returns the warning about the data of a release that has failed, or nil.
func (c *Controller) dataWarning(h *history.Copy, live plan.Objects) (*object.DataWarning, error) {
	if warning, err := object.MigrationWarning(c.term.Store, h.History); warning != nil || err != nil {
		return warning, err
	}
	for _, obj := range live {
		if plan.OutcomeOf(obj) != release.RolledBack {
			continue
		}
		rollout, err := c.live.RolloutOf(object.KeyOf(obj))
		if err != nil {
			return nil, err
		}
		if warning, err := object.RollbackWarning(c.term.Store, rollout); warning != nil || err != nil {
			return warning, err
		}
	}
	return nil, nil
}

// FollowHead updates the outcome of a project's newest release, if that has no run.
func (c *Controller) FollowHead(ctx context.Context, h *history.Copy) (time.Duration, error) {
	head := h.Head()
	if head == nil {
		return 0, nil
	}
	if head.Outcome == release.InProgress {
		if left := c.conflicts.ReservationLeft(h.Namespace, head.ID); left > 0 {
			return left, nil
		}
		live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
		if err != nil {
			return 0, err
		}
		if err := c.finish(h, release.Interrupted, live); err != nil {
			return 0, err
		}
		return 0, c.histories.Commit(ctx, h)
	}

	recent := c.term.Now().Sub(head.Ended) < history.FollowTime
	if !recent && head.Outcome != release.RollingOut {
		return 0, nil
	}
	live, err := c.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	if err != nil {
		return 0, err
	}

	outcome := head.Outcome
	if len(live) > 0 && head.Fingerprint == plan.Fingerprint(live) {
		outcome = plan.LaterOutcome(outcome, plan.ShownOutcome(live))
	} else if outcome == release.RollingOut {
		outcome = release.Replaced
	}
	switch {
	case outcome != head.Outcome:
		head.Outcome = outcome
		return 0, c.histories.Commit(ctx, h)
	case outcome == release.RollingOut && recent:
		return time.Second, nil
	}
	return 0, nil // a resync checks again
}
