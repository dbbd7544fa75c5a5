package releases

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/store"
)

// runUndo hands a project's undo to the planner. Without data, the run makes all
// changes. With data, the objects are already those of the target, and the run starts the services.
func (c *Controller) runUndo(ctx context.Context, h *history.Copy) error {
	u := h.Undo

	in, err := c.undoInput(ctx, h)
	if err != nil {
		return err
	}

	files, warnings, err := c.writer.FilesToReturn(ctx, h.Namespace, u, in.Desired, in.Live)
	if err != nil {
		return err
	}
	in.Files = files

	run := plan.Compile(in)
	run.ID = u.ID
	run.Number = h.Head().Number
	run.Target = u.To
	run.Warnings = warnings
	if !u.WithData() { // on reverted data, neither may the newer code return, nor a lost right stop the undo
		run.Submitter = u.Submitter
		if len(in.Live.Workloads()) > 0 {
			run.Previous = u.From
		}
	}

	h.Head().Images = plan.ListImages(in.Desired)
	if target := h.Numbered(u.To); target != nil {
		h.Head().Services = slices.Clone(target.Services)
	}

	u.Problem = ""
	if err := c.histories.StartRun(h, run); err != nil {
		return err
	}
	return c.histories.Commit(ctx, h)
}

func (c *Controller) undoInput(ctx context.Context, h *history.Copy) (plan.Input, error) {
	in, err := c.live.Input(h.Namespace)
	if err != nil {
		return in, err
	}

	in.Desired, err = c.histories.ReadContent(h, h.Undo.To)
	if err != nil {
		return in, err
	}

	target := h.Numbered(h.Undo.To)
	in.Undo = true
	in.Stopped = h.Undo.WithData()
	in.Dependencies = plan.RecordedGraph(target, in.Desired)
	if in.Stopped {
		return in, nil
	}

	in.Writes, in.Deletes, err = c.writer.CompareSaved(ctx, store.Cluster(write.UndoManager(h)), in.Desired, in.Live, target)
	return in, err
}
