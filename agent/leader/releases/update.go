package releases

import (
	"context"
	"errors"

	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An UpdateRequest moves image references of a project to other digests.
type UpdateRequest struct {
	Namespace string
	ID        string            // requests with the same ID submit only one release
	Digests   map[string]string // by familiar reference
	Preview   bool              // only return the plan or the refusal

	// These fields are set if a user requests the update. It then has that user's rights.
	User      string
	Submitter *release.Submitter
}

// SubmitUpdate submits a release that changes only digests. It runs as a trial if the project has data.
// The response has no plan if the project has those digests. The caller must not hold the turn.
func (c *Controller) SubmitUpdate(ctx context.Context, update UpdateRequest) (*skeinv1.SubmitReleaseResponse, error) {
	req := SubmitRequest{User: update.User, Submitter: update.Submitter}
	req.SubmitReleaseRequest = &skeinv1.SubmitReleaseRequest{
		Id: update.ID, Apply: &skeinv1.ApplyRequest{Namespace: update.Namespace, DryRun: update.Preview},
	}
	if update.Submitter == nil {
		req.Submitter = imageupdate.Submitter()
		req.User = req.Submitter.Name
		req.Unattended = true
	}

	req.Check = func(ctx context.Context) (*Checked, error) { return c.checkUpdate(ctx, req, update.Digests) }
	resp, err := c.Submit(ctx, req)
	if errors.Is(err, errBusy) {
		return &skeinv1.SubmitReleaseResponse{HeldBy: "another release"}, nil
	}
	if errors.Is(err, errUpToDate) {
		return &skeinv1.SubmitReleaseResponse{}, nil
	}
	return resp, err
}

var (
	errBusy     = errors.New("another release is in progress")
	errUpToDate = errors.New("the project has these digests")
)

// checkUpdate derives an update from the live project and does its dry run. It adds the dependencies
// and the trial's settings to the message of req, because they must be read under the project's lock.
func (c *Controller) checkUpdate(ctx context.Context, req SubmitRequest, digests map[string]string) (*Checked, error) {
	h, err := c.histories.Read(object.ProjectHistoryKey(req.GetApply().GetNamespace()))
	switch {
	case err != nil:
		return nil, err
	case !req.GetApply().GetDryRun() && h.HasRequest(req.GetId()):
		return &Checked{}, nil
	case h.Hold != nil:
		return nil, refuseHeld(h.History)
	case h.Run.Active(), h.Undo != nil, h.Trial.Active(): // the live objects may be of two versions
		return nil, errBusy
	}

	update, err := c.updates.Convert(ctx, h, req.Submitter, digests)
	if err != nil {
		return nil, err
	}
	if update == nil {
		return nil, errUpToDate
	}

	req.Dependencies = dependenciesOf(update.Services)
	req.Trial = update.Trial
	return &Checked{Results: update.Results, updates: update.Digests, services: update.Services}, nil
}

// dependenciesOf is the inverse of graphOf.
func dependenciesOf(services []release.Service) (list []*skeinv1.ServiceDependency) {
	for _, service := range services {
		for _, e := range service.Needs {
			list = append(list, &skeinv1.ServiceDependency{
				Service: service.Name, On: e.On, Container: e.Container, Condition: string(e.Condition),
				Optional: e.Optional, TimeoutMs: e.Timeout.Milliseconds(), FromSidecar: e.FromSidecar,
			})
		}
	}
	return list
}
