package releases

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// submitOneOff stores the run that prepares a project for a one-off Pod. It adds no release, so an undo
// keeps its target and its snapshot.
func (c *Controller) submitOneOff(ctx context.Context, h *history.Copy, req checkedRequest, d *draft) (*skeinv1.SubmitReleaseResponse, error) {
	if d.changesLiveWorkload() { // another command has created it since the client looked
		return &skeinv1.SubmitReleaseResponse{BaseMoved: true}, nil
	}
	if err := c.recordUnwritten(ctx, req); err != nil {
		return nil, err
	}

	if len(d.Desired.Workloads()) == 0 && len(d.Files) == 0 {
		return &skeinv1.SubmitReleaseResponse{}, c.writeNow(ctx, req, req.Manifests)
	}
	if err := c.ensureNamespace(ctx, req); err != nil {
		return nil, err
	}

	plan.AddLiveServices(d.run, d.Input)
	d.run.Steps[0].Writes = append(d.recordWrites, d.run.Steps[0].Writes...)
	c.histories.SetRunAside(h)
	return &skeinv1.SubmitReleaseResponse{Id: req.GetId()}, c.storeRun(ctx, h, req, d.run)
}

func (d *draft) changesLiveWorkload() bool {
	live := d.Live.Workloads()
	return slices.ContainsFunc(d.Writes, func(change release.Change) bool { return live.Find(change.Ref) != nil })
}
