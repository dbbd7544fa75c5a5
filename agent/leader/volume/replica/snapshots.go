package replica

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// TakeSnapshot requests a snapshot of a claim and the mirrored claims that its Pods also use.
func (c *Controller) TakeSnapshot(
	ctx context.Context, claim state.Key, req storage.SnapshotRequest,
) (plan storage.SnapshotPlan, err error) {
	if req.Name != "" && len(validation.IsDNS1123Label(req.Name)) > 0 {
		return plan, refuse.Errorf(`use at most 63 lower-case letters, digits and dashes, such as "before-migration"`,
			"%q is not a valid name for a snapshot", req.Name)
	}

	err = c.handleSnapshotRequest(ctx, claim, req.Request, func(p *pass, v *model.Volume) error {
		if err := p.view.CheckNoTrial(v.Group.Volumes...); err != nil {
			return err
		}
		var err error
		plan, err = p.snapshots.Request(v, req)
		return err
	})
	return plan, err
}

// KeepSnapshot removes the expiry of a snapshot, and returns the claims that have it.
func (c *Controller) KeepSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error) {
	err = c.handleSnapshotRequest(ctx, claim, "", func(p *pass, v *model.Volume) error {
		var err error
		claims, err = p.snapshots.Keep(v, name)
		return err
	})
	return claims, err
}

// Revert starts to return a claim to a snapshot, together with the other claims that the snapshot
// covers.
func (c *Controller) Revert(ctx context.Context, claim state.Key, req storage.RevertRequest) (plan storage.RevertPlan, err error) {
	err = c.handleSnapshotRequest(ctx, claim, req.Request, func(p *pass, v *model.Volume) error {
		var err error
		plan, err = p.reverts.Request(v, req)
		return err
	})
	return plan, err
}

// SkipResyncSnapshot lets the current resyncs of a claim's group continue without a snapshot.
func (c *Controller) SkipResyncSnapshot(ctx context.Context, claim state.Key) error {
	return c.handleSnapshotRequest(ctx, claim, "", func(p *pass, v *model.Volume) error {
		return p.snapshots.SkipResyncSnapshot(v)
	})
}

const (
	// A request waits for a state that usually passes quickly, such as a new leader without reports.
	settleTimeout = 5 * time.Second
	settlePoll    = 100 * time.Millisecond
	// maxRequestID limits the length of a request's ID, which is stored in Raft.
	maxRequestID = 64
)

// handleSnapshotRequest applies a request to a mirrored volume that has a confirmed record. If apply
// returns a TransientError, it is called again until settleTimeout has passed.
func (c *Controller) handleSnapshotRequest(
	ctx context.Context, claim state.Key, requestID string, apply func(*pass, *model.Volume) error,
) error {
	if len(requestID) > maxRequestID {
		return refuse.Errorf("", "the request's ID is longer than %d bytes", maxRequestID)
	}
	checkAndApply := func(p *pass, v *model.Volume, _ *model.Group) error {
		if err := p.view.CheckSupportsSnapshots(v); err != nil {
			return err
		}
		return apply(p, v)
	}

	deadline := time.Now().Add(settleTimeout)
	for {
		err := c.handleRequest(ctx, claim, checkAndApply)
		transient, ok := errors.AsType[refuse.TransientError](err)
		if !ok {
			return err
		}
		if time.Now().After(deadline) {
			return transient.Cause
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(settlePoll):
		}
	}
}

// DeleteSnapshot deletes a snapshot from all volumes that it covers, and returns their claims. It
// does not wait for the nodes.
func (c *Controller) DeleteSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error) {
	err = c.handleSnapshotRequest(ctx, claim, "", func(p *pass, v *model.Volume) error {
		var err error
		claims, err = p.snapshots.Delete(v, name)
		return err
	})
	return claims, err
}
