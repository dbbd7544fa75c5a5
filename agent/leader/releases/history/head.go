package history

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
)

// ConfirmHead judges a project's newest release again, after an unchanged apply has found its services
// ready. They may have recovered long after the release has ended.
func (c *Catalog) ConfirmHead(ctx context.Context, h *Copy) error {
	head := h.Head()
	if head == nil || head.Outcome == release.Succeeded || h.Trial.Active() || !c.live.HasNamespace(h.Namespace) {
		return nil
	}
	if h.RunOf(head) != nil {
		return c.confirmRun(ctx, h)
	}
	if head.Summary != "" {
		return nil // its files are not those of the unchanged apply
	}

	live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil || head.Fingerprint != plan.Fingerprint(live) {
		return err
	}
	return c.endHead(ctx, h, release.Succeeded, live)
}

func (c *Catalog) confirmRun(ctx context.Context, h *Copy) error {
	if c.Follows(h.Run) {
		return nil
	}

	seen, err := c.live.NewObserver(h.Namespace).Observe(h.Run)
	if err != nil {
		return err
	}

	h.Run, _ = plan.Next(h.Run, seen)
	if h.Run.Outcome() != release.Succeeded {
		return nil
	}
	return c.CommitRun(ctx, h)
}

// endHead commits the outcome and the objects of a newest release that has no run.
func (c *Catalog) endHead(ctx context.Context, h *Copy, outcome release.Outcome, live plan.Objects) error {
	head := h.Head()
	head.Outcome = outcome
	head.Ended = c.live.Now()
	if err := c.Capture(h, head, live); err != nil {
		return err
	}
	return c.Commit(ctx, h)
}

// FollowHead updates the outcome of a project's newest release, if that has no run: a run without a
// release has replaced it, a recovery has dropped it, or a CLI before 0.6.0 has written the objects itself.
// It returns the delay until the next check.
func (c *Catalog) FollowHead(ctx context.Context, h *Copy) (time.Duration, error) {
	head := h.Head()
	if head == nil {
		return 0, nil
	}
	if head.Outcome == release.InProgress { // nothing will write its other objects
		live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
		if err != nil {
			return 0, err
		}
		return 0, c.endHead(ctx, h, release.Interrupted, live)
	}

	recent := c.term.Now().Sub(head.Ended) < FollowTime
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
		return 0, c.Commit(ctx, h)
	case outcome == release.RollingOut && recent:
		return time.Second, nil
	}
	return 0, nil // a resync checks again
}
