package updates

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/updates/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// retryInterval separates the attempts to start an update that is due.
	retryInterval = 5 * time.Minute
	// previewInterval separates the dry runs of a later update, which show a refusal in advance.
	previewInterval = time.Hour
)

// An attempt is a dry run of an update, and its submission if it is due.
type attempt struct {
	changes []release.DigestChange
	due     bool
	release int64     // the project's newest
	at      time.Time // on the monotonic clock
}

// attempt makes an attempt unless it would repeat a recent one. It returns the delay until the next.
func (w *worker) attempt(ctx context.Context, p *project, actions plan.Actions) (time.Duration, error) {
	next := attempt{changes: actions.Scheduled, due: actions.Install, release: p.state.Reviewed, at: time.Now()}
	interval := previewInterval
	if next.due {
		interval = min(retryInterval, p.image(next.changes[0].Reference).Interval)
	}
	repeats := slices.Equal(next.changes, w.last.changes) && next.due == w.last.due && next.release == w.last.release
	if wait := interval - time.Since(w.last.at); repeats && wait > 0 {
		return wait, nil
	}
	w.last = next

	req := releases.UpdateRequest{Namespace: w.namespace, ID: w.term.UID(), Digests: digestsOf(next.changes), Preview: true}
	resp, err := w.submit(ctx, req)
	if err == nil && resp.GetHeldBy() == "" && next.due {
		req.Preview = false
		return 0, w.startAlone(ctx, p, req, next.changes)
	}

	p.state.Refusal = problemOf(err)
	plan.Next(&p.Input, p.state)
	return 0, w.save(ctx, p)
}

// startAlone starts an automatic update, unless other work has begun since the plan.
func (w *worker) startAlone(ctx context.Context, p *project, req releases.UpdateRequest, changes []release.DigestChange) error {
	select {
	case w.starting <- struct{}{}:
		defer func() { <-w.starting }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	other, err := w.maintenance(w.namespace)
	if err != nil {
		return err
	}
	h, err := object.ReadHistory(w.term.Store, object.ProjectHistoryKey(w.namespace))
	if err != nil {
		return err
	}
	if other != "" || object.Version(h) != object.Version(p.History) {
		w.last = attempt{}
		return nil
	}

	_, err = w.begin(ctx, p, req, changes)
	return err
}

// begin records an update and then submits it, so that the next leader finds its result.
func (c *Controller) begin(ctx context.Context, p *project, req releases.UpdateRequest, changes []release.DigestChange) (*skeinv1.SubmitReleaseResponse, error) {
	p.Now = c.now()
	p.state.Refusal = nil
	p.state.Current = &release.Update{ID: req.ID, User: req.User, Changes: changes, Started: p.Now}
	plan.Next(&p.Input, p.state)
	if err := c.save(ctx, p); err != nil {
		return nil, err
	}

	resp, err := c.submit(ctx, req)
	var refusal *store.Error
	if !errors.As(err, &refusal) && resp.GetHeldBy() == "" {
		return resp, err // after any other error, the release may still be stored
	}

	p.state.Current = nil
	if req.User == "" {
		p.state.Refusal = problemOf(err)
	}
	plan.Next(&p.Input, p.state)
	if saveErr := c.save(ctx, p); saveErr != nil { // the record expires by itself
		c.term.Log.Debug("cannot withdraw an update", "namespace", req.Namespace, "err", saveErr)
	}
	return resp, err
}

func (c *Controller) submit(ctx context.Context, req releases.UpdateRequest) (*skeinv1.SubmitReleaseResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, plan.SubmitTimeout/2)
	defer cancel()

	resp, err := c.releases.SubmitUpdate(ctx, req)
	if err == nil && resp.GetHeldBy() == "" && resp.GetPlan() == nil {
		return nil, refuse(applyhint.Run(req.Namespace, "--pull"), "the project's objects already name the new images")
	}
	return resp, err
}

// An InstallRequest is a user's request for the available update of a project.
type InstallRequest struct {
	Namespace string
	ID        string // of the release; a repeated request has no effect
	Preview   bool   // only return the plan
	User      string
	Submitter *release.Submitter
}

// Install submits the images that the last checks have found, whatever their mode, window, age and
// earlier results. It omits those that lack a platform, that only stopped services use, or that need the
// Compose file to be converted again.
func (c *Controller) Install(ctx context.Context, req InstallRequest) (resp *skeinv1.SubmitReleaseResponse, err error) {
	if req.User == "" || req.Submitter == nil {
		return nil, errors.New("install an update: the request has no user")
	}

	req.ID = cmp.Or(req.ID, c.term.UID())
	err = c.term.Step(ctx, object.UpdatesKey(req.Namespace), func(ctx context.Context, _ state.Key) (time.Duration, error) {
		resp, err = c.install(ctx, req)
		return 0, err
	})
	return resp, err
}

func (c *Controller) install(ctx context.Context, req InstallRequest) (*skeinv1.SubmitReleaseResponse, error) {
	p, err := c.observe(req.Namespace)
	if err != nil {
		return nil, err
	}
	if !p.enabled {
		return nil, refuse(`set "x-skein: {update: notify}" in its Compose file`, "project "+req.Namespace+" does not check for updates")
	}

	plan.Next(&p.Input, p.state)
	changes, omitted := plan.ForUser(&p.Input, p.state)
	switch {
	case wasSubmitted(p.History, req.ID):
		return &skeinv1.SubmitReleaseResponse{Id: req.ID}, nil
	case p.state.Current != nil && p.state.Current.ID != req.ID:
		return &skeinv1.SubmitReleaseResponse{HeldBy: "another update"}, nil
	case p.state.Error != "":
		return nil, refuse("apply the Compose file again", p.state.Error)
	case len(changes) == 0 && len(omitted) > 0:
		return nil, refuse(omitted[0].Hint, omitted[0].Message)
	case len(changes) == 0:
		return nil, refuse("", "no update is available for project "+req.Namespace)
	}

	update := releases.UpdateRequest{
		Namespace: req.Namespace, ID: req.ID, Digests: digestsOf(changes), Preview: req.Preview, User: req.User, Submitter: req.Submitter,
	}
	if req.Preview {
		return c.submit(ctx, update)
	}
	return c.begin(ctx, p, update, changes)
}

func wasSubmitted(h *release.History, id string) bool {
	if h.Trial != nil && h.Trial.ID == id {
		return true
	}
	return h.Newest(func(r *release.Release) bool { return r.ID == id }) != nil
}

func digestsOf(changes []release.DigestChange) map[string]string {
	digests := map[string]string{}
	for _, change := range changes {
		digests[change.Reference] = change.To
	}
	return digests
}

func refuse(hint, reason string) error {
	return &store.Error{Reason: store.Refused, Hint: hint, Message: reason + "; nothing was changed", Why: reason}
}

// problemOf returns the Refusal for the error of a submission, which may be nil.
func problemOf(err error) *release.Problem {
	if err == nil {
		return nil
	}

	problem := &release.Problem{Cause: release.CauseDenied, Message: plan.Clean(err.Error())}
	var refusal *store.Error
	if errors.As(err, &refusal) {
		problem.Message = plan.Clean(cmp.Or(refusal.Why, refusal.Message))
		problem.Hint = plan.Clean(refusal.Hint)
	}
	return problem
}
