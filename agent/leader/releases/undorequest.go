package releases

import (
	"cmp"
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/undo"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Undo checks an undo and returns its effects. If the request has a confirmed plan, Undo also
// commits the intent, which the controller then carries out.
func (c *Controller) Undo(ctx context.Context, req undocheck.Request) (out *skeinv1.UndoPlan, err error) {
	key := object.ProjectHistoryKey(req.GetNamespace())
	if req.GetDeployment() != "" {
		key = object.DeploymentHistoryKey(req.GetNamespace(), req.GetDeployment())
	}

	id := ""
	if req.GetConfirmed() != nil {
		id = req.GetId()
		if err := checkID(id); err != nil {
			return nil, err
		}
		defer c.conflicts.EndReservation(key.Namespace, id) // the intent then excludes others
	}

	err = c.histories.Update(ctx, key, func(h *history.Copy) error {
		if h.Undo != nil && h.Undo.ID == id || h.LastUndo != nil && h.LastUndo.ID == id {
			out = req.GetConfirmed()
			return nil
		}
		if h.Trial.Active() && h.Trial.ID == id { // acquire would take the request for the trial's own
			return history.Refuse("", "the request has the ID of the trial in progress")
		}
		blocked, err := c.conflicts.AcquireToCommit(h, history.Claimant{ID: id, User: req.User, WithData: req.GetData()})
		if err != nil {
			return err
		}
		if blocked.Exists() {
			hint := "try again when it has finished; " + cmp.Or(blocked.Hint, `"skein status" shows its progress`)
			return history.Refuse(hint, "%s is in progress", blocked.What)
		}

		out, err = c.requestUndo(ctx, h, req)
		return err
	})
	return out, err
}

func (c *Controller) requestUndo(ctx context.Context, h *history.Copy, req undocheck.Request) (*skeinv1.UndoPlan, error) {
	project, err := c.histories.Read(object.ProjectHistoryKey(h.Namespace))
	if err != nil {
		return nil, err
	}
	if err := refuseHeld(project.History); err != nil {
		return nil, err
	}

	intent, out, err := c.undos.Check(ctx, h, req)
	if err != nil {
		return nil, err
	}

	confirmed := req.GetConfirmed()
	if confirmed == nil {
		return out, nil
	}
	if confirmed.GetFrom() != out.GetFrom() || confirmed.GetTo() != out.GetTo() || !slices.Equal(confirmed.GetClaims(), out.GetClaims()) {
		return nil, history.Refuse("run the command again", "%s has changed meanwhile", h.Subject())
	}

	h.Undo = intent
	h.Undo.ID = req.GetId()
	h.Undo.User = req.User
	h.Undo.Submitter = req.Submitter
	h.Undo.Since = c.live.Now()
	h.Undo.Generation = c.live.Generation()
	h.Undo.Phase = release.UndoStopping
	if !h.Undo.WithData() {
		undo.CommitToTarget(h.History, nil, c.live.Now())
	}
	return out, c.histories.Commit(ctx, h)
}
