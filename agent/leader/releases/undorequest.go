package releases

import (
	"cmp"
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An UndoRequest is a user's request for an undo or its preview.
type UndoRequest struct {
	*skeinv1.UndoReleaseRequest
	User      string
	Writer    store.Writer       // must be allowed to make each change
	Submitter *release.Submitter // the same user, for the run; may be nil
	// CheckImages returns an error unless the nodes have the images or can pull them. It may be nil.
	CheckImages func(context.Context, string, []release.Image) error
	// RevertTo gives a Deployment the template and the configuration of one of its Revisions.
	RevertTo func(*appsv1.Deployment, *object.Revision) error
}

// A target is the state to which an undo returns.
type target struct {
	undo   release.Undo // with From, To, Revision and Replaced
	commit release.Commit
	data   *release.Data // may be nil
	saved  plan.Objects
	live   plan.Objects
}

// Undo checks an undo and returns its effects. If the request has a confirmed plan, Undo also
// commits the intent, which the controller then carries out.
func (c *Controller) Undo(ctx context.Context, req UndoRequest) (out *skeinv1.UndoPlan, err error) {
	if c.term.Format() < release.Format || c.cfg.Objects == nil {
		return nil, errOlderNode
	}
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
		defer c.dropHold(key.Namespace, id) // the intent then excludes others
	}

	err = c.update(ctx, key, func(h *history) error {
		if h.Undo != nil && h.Undo.ID == id || h.LastUndo != nil && h.LastUndo.ID == id {
			out = req.GetConfirmed()
			return nil
		}
		if h.Trial.Active() && h.Trial.ID == id { // acquire would take the request for the trial's own
			return refuse("", "the request has the ID of the trial in progress")
		}
		blocked, err := c.acquire(key, claimant{id: id, user: req.User, withData: req.GetData()})
		if err != nil {
			return err
		}
		if blocked.exists() {
			hint := "try again when it has finished; " + cmp.Or(blocked.hint, `"skein status" shows its progress`)
			return refuse(hint, "%s is in progress", blocked.what)
		}

		out, err = c.requestUndo(ctx, h, req)
		return err
	})
	return out, err
}

func (c *Controller) requestUndo(ctx context.Context, h *history, req UndoRequest) (*skeinv1.UndoPlan, error) {
	if h.Pending() != nil {
		return nil, refuse("try again in a moment", "a snapshot of %s is being taken", h.Subject())
	}
	choose := c.deploymentTarget
	if h.IsProject() {
		choose = c.projectTarget
	}
	t, err := choose(h, req)
	if err != nil {
		return nil, err
	}

	out := &skeinv1.UndoPlan{From: t.undo.From, To: t.undo.To, Commit: t.commit.Message()}
	if err := c.checkClaimsExist(h, t); err != nil {
		return nil, err
	}
	claims, dataErr := c.claimsToRevert(h, t)
	out.HasData = dataErr == nil
	if req.GetData() {
		if dataErr != nil {
			return nil, dataErr
		}
		t.undo.Claims = claims
		t.undo.Discard = req.GetDiscard()
		if err := c.planData(ctx, h, t, out); err != nil {
			return nil, err
		}
	}
	if err := c.planObjects(ctx, h, req.Writer, t, out); err != nil {
		return nil, err
	}
	if err := checkImages(ctx, req, t); err != nil {
		return nil, err
	}

	confirmed := req.GetConfirmed()
	if confirmed == nil {
		return out, nil
	}
	if confirmed.GetFrom() != out.GetFrom() || confirmed.GetTo() != out.GetTo() || !slices.Equal(confirmed.GetClaims(), out.GetClaims()) {
		return nil, refuse("run the command again", "%s has changed meanwhile", h.Subject())
	}

	h.Undo = &t.undo
	h.Undo.ID = req.GetId()
	h.Undo.User = req.User
	h.Undo.Submitter = req.Submitter
	h.Undo.Since = c.now()
	h.Undo.Generation = c.generation()
	h.Undo.Phase = release.UndoStopping
	if !h.Undo.WithData() {
		c.commitToTarget(h, nil)
	}
	return out, c.commit(ctx, h)
}

func historyHint(h *history) string { return `run "` + h.Command("history") + `" to see the choices` }

func (c *Controller) projectTarget(h *history, req UndoRequest) (*target, error) {
	if h.Head() == nil {
		return nil, refuse(`each "skein apply" that changes a Compose project records one`, "%s has no releases", h.Subject())
	}
	live, err := c.projectObjects(h.Namespace, projectKinds)
	if err != nil {
		return nil, err
	}
	replaced := c.endStuckUndo(h)
	if err := c.supersede(h, live); err != nil {
		return nil, err
	}

	head := h.Head()
	isDown := len(live.Workloads()) == 0
	var r *release.Release
	switch {
	case req.GetTo() != 0:
		r = h.Numbered(req.GetTo())
	case isDown:
		r = head
	default:
		r = h.DefaultTarget(req.GetData())
	}
	switch {
	case r == nil && req.GetTo() != 0:
		return nil, refuse(historyHint(h), "%s has no release %d", h.Subject(), req.GetTo())
	case r == nil:
		return nil, refuse(historyHint(h), "%s has no earlier release", h.Subject())
	case r == head && !isDown:
		return nil, refuse(historyHint(h), "release %d of %s is already running", r.Number, h.Subject())
	case req.GetTo() == 0 && !isDown && repeatsUndo(head, r, req.GetData()):
		return nil, refuse(`to go to another release, add --to-revision; "`+h.Command("history")+`" lists them`,
			"%s has already returned to release %d", h.Subject(), head.ReturnsTo)
	case req.GetTo() == 0 && req.GetData() && object.DataIsOutdated(c.term.Store, h.History, r):
		return nil, refuse(`choose a release with --to-revision; "`+h.Command("history")+`" lists them`,
			"release %d is the last that succeeded, but its data is more than a day older than release %d", r.Number, head.Number)
	}

	saved, err := c.readContent(h, r.Number)
	if err != nil {
		return nil, err
	}
	undo := release.Undo{From: head.Number, To: r.Number, Replaced: replaced}
	return &target{undo: undo, commit: r.Commit, data: r.Data, saved: saved, live: live}, nil
}

// repeatsUndo reports whether an undo to the default target would reverse the undo that is the newest
// release, or would set aside the data that has been written since. A script that runs twice must do
// neither.
func repeatsUndo(head, target *release.Release, withData bool) bool {
	if head.Origin != release.ByUndo || head.IsIncompleteUndo(withData) {
		return false
	}
	return target.Number > head.ReturnsTo || withData
}

func (c *Controller) rolloutOf(key state.Key) (*object.Rollout, error) {
	row, ok := c.term.Store.Get(key)
	if !ok {
		return nil, store.NotFoundError(*object.KindsByName[key.Kind], key.Namespace, key.Name)
	}
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		return nil, err
	}
	return object.NewRollout(d, c.term.Store.List(object.KindRevision, key.Namespace, object.OwnerIndex(row.UID)))
}

func (c *Controller) deploymentTarget(h *history, req UndoRequest) (*target, error) {
	if !req.GetData() {
		return nil, refuse("", "the request names a Deployment, but does not ask for its data")
	}
	rollout, err := c.rolloutOf(deploymentKey(h.Namespace, req.GetDeployment()))
	if err != nil {
		return nil, err
	}
	d := rollout.Deployment
	if d.DeletionTimestamp != nil {
		return nil, refuse("", "%s is being deleted", h.Subject())
	}
	if h.DeploymentUID != d.UID {
		h.History = &release.History{ObjectMeta: h.ObjectMeta, DeploymentUID: d.UID}
	}
	replaced := c.endStuckUndo(h)

	rev := rollout.LastGood()
	if req.GetTo() != 0 {
		rev = rollout.Numbered(req.GetTo())
	} else if record := rollout.DataTarget(h.History); record != nil {
		rev = rollout.Named(record.Revision)
	} else if rollout.RollbackTarget != nil {
		rev = rollout.Current()
	}
	switch {
	case rev == nil && req.GetTo() != 0:
		return nil, refuse(historyHint(h), "%s has no revision %d", h.Subject(), req.GetTo())
	case rev == nil:
		return nil, refuse(historyHint(h), "%s has no earlier successful revision", h.Subject())
	}

	desired := d.DeepCopy()
	if err := req.RevertTo(desired, rev); err != nil {
		return nil, err
	}
	newest := rollout.Revisions[0]
	t := &target{
		undo:  release.Undo{From: newest.Spec.Number, To: rev.Spec.Number, Revision: newest.Name, Replaced: replaced},
		saved: plan.Objects{desired}, live: plan.Objects{d},
	}
	if record := h.Newest(func(r *release.Release) bool { return r.Revision == rev.Name }); record != nil {
		t.data = record.Data
	}
	_, err = c.putContent(h, t.undo.To, t.saved) // admission keeps a Deployment below the limit
	return t, err
}

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}
