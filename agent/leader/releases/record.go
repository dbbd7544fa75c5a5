package releases

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Limits on what a client adds to a History, in bytes.
const (
	maxID   = 40
	maxName = 63
)

// Record takes, renews or ends the reservation of a client.
func (c *Controller) Record(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	if err := checkID(req.GetId()); err != nil {
		return nil, err
	}

	key := object.ProjectHistoryKey(req.GetNamespace())
	switch req.GetStep() {
	case skeinv1.ReleaseStep_RELEASE_STEP_HOLD:
		return c.reserve(ctx, key, user, req)
	case skeinv1.ReleaseStep_RELEASE_STEP_END:
		return c.endReservation(ctx, key, user, req)
	default:
		return nil, history.Refuse("", "the request has no valid step")
	}
}

// endReservation also records that an apply without changes has found all services ready.
func (c *Controller) endReservation(ctx context.Context, key state.Key, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	defer c.conflicts.EndReservation(key.Namespace, req.GetId())
	if req.GetOutcome() != skeinv1.ReleaseOutcome_RELEASE_OUTCOME_SUCCEEDED {
		return &skeinv1.RecordReleaseResponse{}, nil
	}

	blocked, err := c.conflicts.Acquire(key, history.Claimant{ID: req.GetId(), User: user})
	if blocked.Exists() || err != nil {
		return &skeinv1.RecordReleaseResponse{HeldBy: blocked.What, HeldHint: blocked.Hint}, err
	}

	err = c.histories.Update(ctx, key, func(h *history.Copy) error { return c.histories.ConfirmHead(ctx, h) })
	return &skeinv1.RecordReleaseResponse{}, err
}

// reserve takes or renews the reservation of a client.
func (c *Controller) reserve(ctx context.Context, key state.Key, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	if req.GetInterrupt() {
		if err := c.interruptTrial(ctx, key, user); err != nil {
			return nil, err
		}
	}

	before, err := c.histories.Read(key)
	if err != nil {
		return nil, err
	}
	if err := c.checkAdopted(before.History); err != nil {
		return nil, err
	}
	blocked, err := c.conflicts.Acquire(key, history.Claimant{ID: req.GetId(), User: user, AwaitsUpdate: !req.GetInterrupt()})
	if err != nil {
		return nil, err
	}
	c.conflicts.Waiters.Saw(before.History, user, req.GetId(), blocked.Exists())
	if blocked.Exists() {
		return &skeinv1.RecordReleaseResponse{HeldBy: blocked.What, HeldHint: blocked.Hint, Interruptible: blocked.Interruptible}, nil
	}
	return &skeinv1.RecordReleaseResponse{RunsReleases: true, Base: accepted.Base(before.History)}, nil
}

func checkID(id string) error {
	if id == "" || len(id) > maxID {
		return history.Refuse("", "the request needs an ID of at most %d bytes", maxID)
	}
	return nil
}
