package replica

import (
	"context"
	"errors"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// JoinCut records that a node has reached a stage of a joint cut, and waits until all have.
func (c *Controller) JoinCut(ctx context.Context, node, id string, stage storage.CutStage) error {
	return c.memory.barriers.Join(ctx, node, id, stage)
}

// SnapshotForRelease advances a request, and returns the state of each claim. The mirrored claims with
// data get one snapshot, and always have the same state. A snapshot that fails is not an error.
func (c *Controller) SnapshotForRelease(ctx context.Context, req storage.ReleaseSnapshotRequest) (claims []storage.ReleaseClaim, err error) {
	err = c.inTurn(ctx, func(ctx context.Context) error {
		// Most calls poll an attempt, which needs no pass over all volumes.
		poll := c.newPass()
		if err := poll.view.ReadNamespace(req.Namespace); err != nil {
			return err
		}
		if poll.snapshots.HasAttempt(req) {
			claims = poll.snapshots.SnapshotClaims(req)
			return nil
		}

		return c.runPass(ctx, func(p *pass) error {
			claims = p.snapshots.SnapshotClaims(req)
			return nil
		})
	})
	return claims, err
}

// commitPass is like handleRequest for a request that concerns several groups.
func (c *Controller) commitPass(ctx context.Context, apply func(*pass) error) error {
	return c.inTurn(ctx, func(ctx context.Context) error { return c.runPass(ctx, apply) })
}

// inTurn calls attempt with the turn held, and again after a conflict.
func (c *Controller) inTurn(ctx context.Context, attempt func(context.Context) error) error {
	return c.term.Step(ctx, controller.Everything, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		release, err := c.term.TakeTurn(ctx)
		if err != nil {
			return 0, err
		}
		defer release()

		return 0, attempt(ctx)
	})
}

// runPass commits a pass whose only step is apply. The caller holds the turn.
func (c *Controller) runPass(ctx context.Context, apply func(*pass) error) error {
	p, err := c.beginPass()
	if err != nil {
		return err
	}
	if err := apply(p); err != nil {
		return err
	}

	if err := p.write(); err != nil {
		return err
	}
	return p.txn.Commit(ctx) // the changed VolumeStates trigger the next pass
}

// RetainReleaseSnapshots records why the snapshots of a namespace's releases are kept, and deletes those
// without a reason. reasons is keyed by a snapshot's ID or request. A snapshot that has replaced a
// deleted one takes over its name.
func (c *Controller) RetainReleaseSnapshots(ctx context.Context, namespace string, reasons map[string]storage.KeepReason) error {
	// A pass reads all volumes, and a new leader calls this for every namespace.
	if c.newPass().snapshots.IsRetained(namespace, reasons) {
		return nil
	}

	return c.commitPass(ctx, func(p *pass) error {
		p.snapshots.RetainForReleases(namespace, reasons)
		return nil
	})
}

// ReadyForTrial returns why the claims could not have a snapshot and return to it now, or "".
func (c *Controller) ReadyForTrial(ctx context.Context, namespace string, claims []string) string {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err.Error()
	}
	defer release()

	p, err := c.beginPass()
	if err != nil {
		return err.Error()
	}
	for _, name := range claims {
		v, err := p.view.VolumeOfClaim(model.ClaimKey(namespace, name))
		if err == nil {
			err = p.reverts.CheckReadyForTrial(v)
		}
		if transient, ok := errors.AsType[refuse.TransientError](err); ok {
			err = transient.Cause
		}
		if err != nil {
			return store.Cause(err)
		}
	}
	return ""
}

// FillingDisk describes a primary that is about to run out of room for one of the claims, or returns "".
func (c *Controller) FillingDisk(namespace string, claims []string) string {
	for _, name := range claims {
		c.term.Cache.Lock()
		claim := c.term.Cache.Claims[model.ClaimKey(namespace, name)]
		c.term.Cache.Unlock()
		if claim == nil {
			continue
		}

		v, _ := c.volumes.FindVolume(claim.Volume) // the next pass reports an error
		if v != nil && c.newView().IsShortOfRoom(v, v.Owner(), model.MinRoom) {
			return "node " + v.Owner() + " is running out of disk space for " + v.ClaimName()
		}
	}
	return ""
}

// RevertForUndo starts or previews one revert of several groups. A preview makes the same checks. A
// group whose primary lacks a snapshot first moves to a mirror that has it.
func (c *Controller) RevertForUndo(ctx context.Context, req storage.UndoRevertRequest) (plan storage.UndoRevertPlan, err error) {
	err = c.commitPass(ctx, func(p *pass) error {
		var err error
		plan, err = p.reverts.RequestUndo(req)
		return err
	})
	if transient, ok := errors.AsType[refuse.TransientError](err); ok {
		return plan, transient.Cause
	}
	return plan, err
}
