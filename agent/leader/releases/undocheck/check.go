// Package undocheck chooses the target of an undo, checks that it can be reached, and describes the
// effects. It commits nothing.
package undocheck

import (
	"context"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Volumes reverts volumes, or previews that. The caller must not hold the turn.
type Volumes interface {
	RevertForUndo(ctx context.Context, req storage.UndoRevertRequest) (storage.UndoRevertPlan, error)
}

// A Checker checks requests for undos.
type Checker struct {
	term        *controller.Term
	live        *observe.Cluster
	histories   *history.Catalog
	writer      *write.Client
	volumes     Volumes
	directories Directories
}

// New returns a Checker for one term.
func New(term *controller.Term, live *observe.Cluster, histories *history.Catalog, writer *write.Client, volumes Volumes, dirs Directories) *Checker {
	return &Checker{term: term, live: live, histories: histories, writer: writer, volumes: volumes, directories: dirs}
}

// A Request is a user's request for an undo or its preview.
type Request struct {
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

	directories *directoryChoice
}

// Check returns the intent and the effects of an undo. It prepares h for that intent.
func (c *Checker) Check(ctx context.Context, h *history.Copy, req Request) (*release.Undo, *skeinv1.UndoPlan, error) {
	if h.Pending() != nil {
		return nil, nil, history.Refuse("try again in a moment", "a snapshot of %s is being taken", h.Subject())
	}
	choose := c.deploymentTarget
	if h.IsProject() {
		choose = c.projectTarget
	}
	t, err := choose(h, req)
	if err != nil {
		return nil, nil, err
	}

	out := &skeinv1.UndoPlan{From: t.undo.From, To: t.undo.To, Commit: t.commit.Message()}
	if err := c.checkClaimsExist(h, t); err != nil {
		return nil, nil, err
	}
	t.directories, err = c.chooseDirectories(h, t, req)
	if err != nil {
		return nil, nil, err
	}
	claims, dataErr := c.claimsToRevert(h, t)
	out.HasData = dataErr == nil
	if req.GetData() {
		if dataErr != nil {
			return nil, nil, dataErr
		}
		t.undo.Claims = claims
		t.undo.Discard = req.GetDiscard()
		if err := c.planData(ctx, h, t, req, out); err != nil {
			return nil, nil, err
		}
	}
	if err := c.planObjects(ctx, h, req.Writer, t, out); err != nil {
		return nil, nil, err
	}
	if err := checkImages(ctx, req, t); err != nil {
		return nil, nil, err
	}
	return &t.undo, out, nil
}

// checkImages refuses a target whose new Pods could not get their images.
func checkImages(ctx context.Context, req Request, t *target) error {
	if req.CheckImages == nil {
		return nil
	}

	starting := slices.DeleteFunc(t.saved.Workloads(), plan.HasEnded)
	running := plan.ListImages(t.live)
	needed := slices.DeleteFunc(plan.ListImages(starting), func(image release.Image) bool { return slices.Contains(running, image) })
	return req.CheckImages(ctx, req.GetNamespace(), needed)
}

// planObjects checks that the user may write the target's objects and that they pass admission. It adds
// the objects, variables and files that go back to out.
func (c *Checker) planObjects(ctx context.Context, h *history.Copy, by store.Writer, t *target, out *skeinv1.UndoPlan) error {
	writes, deletes, err := c.writer.CompareSaved(ctx, by, t.saved, t.live, h.Numbered(t.undo.To))
	if err != nil {
		return err
	}

	deletes = slices.DeleteFunc(deletes, func(change release.Change) bool { return plan.HasChange(writes, change.Ref) })
	for _, change := range slices.Concat(writes, deletes) {
		ref := &skeinv1.ObjectRef{Kind: strings.ToLower(change.Kind), Namespace: h.Namespace, Name: change.Name}
		out.Changes = append(out.Changes, &skeinv1.Applied{Object: ref, Action: change.Action})
	}

	if h.IsProject() {
		out.Variables = changedVariables(t.saved, t.live)
	}

	files, warnings, err := c.writer.FilesToReturn(ctx, h.Namespace, &t.undo, t.saved, t.live)
	if err != nil {
		return err
	}
	out.Warnings = slices.Concat(warnings, openedPortWarnings(t), removedLabelWarnings(t))
	for _, file := range files {
		if err := by.Can(write.FilesPermission(h.Namespace, file.Claim)); err != nil {
			return err
		}
		out.Files = append(out.Files, file.Path)
	}
	return nil
}
