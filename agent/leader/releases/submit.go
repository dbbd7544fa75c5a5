package releases

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A SubmitRequest is the desired state of a project.
type SubmitRequest struct {
	*skeinv1.SubmitReleaseRequest
	User      string
	Submitter *release.Submitter
	// Unattended is true for an automatic update. It replaces no other work, and starts no stopped service.
	Unattended bool
	// Restricted is true if the user may change only some workloads, and so holds no reservation.
	Restricted bool
	// Check does a dry run of the request as its user.
	Check func(context.Context) (*Checked, error)
}

// Checked is the result of the dry run of a release.
type Checked struct {
	Manifests []manifest.Manifest
	Results   []store.Result
	Warnings  []string

	// An update has these instead of Manifests.
	updates  []release.DigestUpdate
	services []release.Service
}

// objects returns the objects as they were submitted. An update has none.
func (c *Checked) objects() (objects plan.Objects) {
	for i := range c.Manifests {
		objects = append(objects, c.Manifests[i].Object)
	}
	return objects
}

type checkedRequest struct {
	SubmitRequest
	*Checked
}

func (req SubmitRequest) check(ctx context.Context) (checkedRequest, error) {
	checked, err := req.Check(ctx)
	return checkedRequest{req, checked}, err
}

// Submit plans a release and, unless the request is a dry run, stores it. A runner then carries it out.
func (c *Controller) Submit(ctx context.Context, req SubmitRequest) (*skeinv1.SubmitReleaseResponse, error) {
	key := object.ProjectHistoryKey(req.GetApply().GetNamespace())
	if req.GetApply().GetDryRun() {
		return c.preview(ctx, key, req)
	}

	if err := checkID(req.GetId()); err != nil {
		return nil, err
	}
	if err := c.writer.CheckUploads(ctx, key.Namespace, req.GetFiles()); err != nil {
		return nil, err
	}

	var resp *skeinv1.SubmitReleaseResponse
	err := c.histories.Update(ctx, key, func(h *history.Copy) error {
		checked, err := req.check(ctx) // under the lock, so that an earlier run changes no object afterwards
		if err != nil {
			return err
		}

		resp, err = c.submit(ctx, h, checked)
		return err
	})
	if err == nil && resp.GetHeldBy() == "" && !resp.GetBaseMoved() {
		c.conflicts.MarkWatching(key.Namespace, req.GetId())
	}
	if req.Unattended || req.Restricted {
		c.conflicts.EndReservation(key.Namespace, req.GetId())
	}
	return resp, err
}

func (c *Controller) preview(ctx context.Context, key state.Key, req SubmitRequest) (*skeinv1.SubmitReleaseResponse, error) {
	h, err := c.histories.Read(key)
	if err != nil {
		return nil, err
	}
	if err := c.checkAdopted(h.History); err != nil {
		return nil, err
	}

	checked, err := req.check(ctx)
	if err != nil {
		return nil, err
	}
	d, err := c.draftApply(h, checked)
	if err != nil {
		return nil, err
	}

	description, err := c.describe(key.Namespace, d)
	if err != nil {
		return nil, err
	}
	coverage, err := c.coverageOf(ctx, key.Namespace, d.resulting(), req.GetCoverage())
	if err != nil {
		return nil, err
	}
	own, err := c.hasOwnChanges(ctx, h, checked, d)
	return &skeinv1.SubmitReleaseResponse{Plan: description, OwnChanges: own, Coverage: coverage.Message()}, err
}

func (c *Controller) submit(ctx context.Context, h *history.Copy, req checkedRequest) (*skeinv1.SubmitReleaseResponse, error) {
	resp := &skeinv1.SubmitReleaseResponse{Id: req.GetId()}
	if h.HasRequest(req.GetId()) {
		return resp, nil
	}

	busy := h.Run.Active() || h.Undo != nil || h.Trial.Active()
	if req.Unattended && busy {
		return &skeinv1.SubmitReleaseResponse{HeldBy: "another release"}, nil
	}
	blocked, err := c.acquire(h, req.SubmitRequest)
	if blocked.Exists() || err != nil {
		c.conflicts.Waiters.ExpectRetry(h.History, req.User, req.GetId())
		return &skeinv1.SubmitReleaseResponse{HeldBy: blocked.What, HeldHint: blocked.Hint}, err
	}
	if moved, err := c.checkBase(h, req); moved || err != nil {
		return &skeinv1.SubmitReleaseResponse{BaseMoved: moved}, err
	}

	d, err := c.draftApply(h, req)
	if err != nil {
		return nil, err
	}
	if err := c.authorizeStops(ctx, req, d); err != nil {
		return nil, err
	}
	if req.GetOneOff() {
		return c.submitOneOff(ctx, h, req, d)
	}
	resp.Plan, err = c.describe(h.Namespace, d)
	if err != nil {
		return nil, err
	}

	coverage, err := c.coverageOf(ctx, h.Namespace, d.resulting(), req.GetCoverage())
	if err != nil {
		return nil, err
	}
	resp.Coverage = coverage.Message()

	if err := c.recordUnwritten(ctx, req); err != nil {
		return nil, err
	}
	if d.isRelease {
		return resp, c.storeRelease(ctx, h, req, d)
	}

	// Only records can differ, such as the stored variables and the owners of fields.
	if err := c.writeNow(ctx, req, req.Manifests, d.recordDeletes...); err != nil {
		return nil, err
	}

	switch {
	case h.Run.Active() && h.Run.Halt == nil:
		resp.Id = h.Run.ID
	case len(d.run.Select((*release.Step).HasWork)) > 0:
		c.histories.ReplaceRun(h)
		return resp, c.storeRun(ctx, h, req, d.run)
	default:
		resp.Id = ""
	}
	return resp, nil
}

// acquire reserves the project for a request, or returns what it must wait for. A one-off Pod and a
// restricted user concern only a part of the project, so they must not end the work of other commands.
func (c *Controller) acquire(h *history.Copy, req SubmitRequest) (history.Obstacle, error) {
	blocked, err := c.conflicts.AcquireToWrite(h, req.GetId(), req.User)
	isPartial := req.Restricted || req.GetOneOff()
	if blocked.Exists() || err != nil || !isPartial {
		return blocked, err
	}

	const hint = `"skein status" shows how a user with the edit role can continue`
	switch {
	case h.Hold != nil:
		return blocked, history.Refuse(hint, "%s is held, because it may be older than its data", h.Subject())
	case h.Undo != nil, h.Trial.Active():
		return blocked, history.Refuse(hint, "an undo or a trial of %s is stuck", h.Subject())
	case h.Run.Active() && !req.mayReplace(h.Run):
		return history.Obstacle{What: history.DescribeRun(h.History)}, nil
	}
	return blocked, nil
}

// mayReplace reports whether a request for a part of the project may end an active run.
func (req SubmitRequest) mayReplace(run *release.Run) bool {
	if run.Number == 0 && run.Written() {
		return true // it only waits for its Pods
	}
	isOwn := run.Submitter != nil && run.Submitter.User == req.Submitter.User
	return isOwn && !req.GetOneOff()
}

// authorizeStops checks that a restricted user may restart the services whose Pods a draft deletes. The dry
// run covers only the objects that change.
func (c *Controller) authorizeStops(ctx context.Context, req checkedRequest, d *draft) error {
	if !req.Restricted {
		return nil
	}
	user, err := c.writer.ActAs(ctx, req.Submitter, req.User)
	if err != nil {
		return err
	}

	namespace := req.GetApply().GetNamespace()
	isSingle := func(claim string) bool { return d.run.File(claim).Single }
	for _, s := range d.run.Select(func(s *release.Step) bool { return s.Service != "" && !s.New }) {
		if s.Revive && !s.NewProgram {
			if err := user.Can(authz.Action("delete", "", "pods").In(namespace, "")); err != nil {
				return err
			}
		}
		if slices.ContainsFunc(s.Files, isSingle) {
			if err := user.Can(authz.OnKey("patch", observe.KeyOf(namespace, s.Workload))); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkBase reports whether the client must convert its files again. It returns an error if the request
// would reverse a release for which it has waited.
func (c *Controller) checkBase(h *history.Copy, req checkedRequest) (moved bool, _ error) {
	if h.Head() == nil && h.Hold == nil {
		return false, nil // the apply itself may have recreated a preview
	}

	waiters := &c.conflicts.Waiters
	if req.GetBase() != "" && req.GetBase() != accepted.Base(h.History) {
		waiters.ExpectRetry(h.History, req.User, req.GetId())
		return true, nil
	}

	images := plan.ListImages(req.objects())
	return false, waiters.CheckVerdicts(h.History, req.User, req.GetId(), images, req.GetTrial() != nil)
}

// storeRelease adds a release to the History, and requests a snapshot of the data that it inherits.
func (c *Controller) storeRelease(ctx context.Context, h *history.Copy, req checkedRequest, d *draft) error {
	if err := c.ensureNamespace(ctx, req); err != nil {
		return err
	}

	if d.trial == nil && !d.Held {
		plan.Inherit(d.run, h.LastRunOf(h.Head()), d.Seen)
	}
	covered := d.Desired
	if req.Unattended { // a user has stopped no service for an automatic update
		covered = nil
	}
	if err := c.histories.Supersede(h, d.Live, covered); err != nil {
		return err
	}

	previous := h.Head()
	endangersData := previous != nil && plan.EndangersData(d.run, previous.Images, plan.ListImages(d.Desired))
	var saved []string // directories
	if endangersData && c.cfg.Directories.Enabled() {
		saved = directories.Writable(c.term.Store, h.Namespace, slices.Concat(d.Live, d.Desired)...)
	}
	outlook, err := c.cfg.Directories.Outlook(h.Namespace, saved)
	if err != nil {
		return err
	}
	reported := slices.Sorted(maps.Keys(outlook.Problems))

	moved, err := object.DockerProjectOf(c.term.Store, h.Namespace)
	if err != nil {
		return err
	}
	comesFromDocker := moved != nil && moved.Phase.Inward() && len(d.Live.Workloads()) == 0

	switch {
	case comesFromDocker: // the data is not that of the previous release, because Docker may have run any version
	case d.trial != nil: // it takes the snapshot once the project is closed
		h.Trial = d.trial
		h.Trial.Previous = previous.Number
		h.Trial.Number = previous.Number + 1
		if h.Trial.Overlay != nil && !req.GetAllowNoSnapshot() {
			h.Trial.Directories = saved
			h.Trial.ReportedDirectories = reported
		}
		plan.FromStop(d.run, h.Trial.Exited)
	case previous != nil && !d.Held:
		mounts := object.MountsOf(c.term.Store, d.Live...)
		isNew := func(claim string) bool { return !mounts.Claims[claim] && slices.Contains(req.GetNewClaims(), claim) }
		previous.Data = release.PendingData(c.term.UID(), slices.DeleteFunc(c.live.ClaimsOf(d.Live), isNew))
		if len(saved) > 0 {
			previous.Data.Directories = &release.DirectoryData{Names: saved, Reported: reported, State: storage.ClaimPending}
		}
		d.run.NeedsSnapshot = endangersData && !req.GetAllowNoSnapshot()
		if len(d.Live.Workloads()) > 0 {
			d.run.Previous = previous.Number
		}
	}

	next := h.Add(c.histories.NewRelease(req.GetId(), req.User, req.GetCommit()))
	if d.Held { // the nodes' records have the numbers of the lost releases
		h.Hold.Release = max(h.Hold.Release, next.Number-1)
		next.Number = h.Hold.Release + 1
	}
	next.Images = plan.ListImages(d.Desired)
	next.Services = d.services
	if req.Unattended {
		next.Origin = release.ByUpdate
	}

	d.run.Number = next.Number
	d.run.Steps[0].Writes = append(d.recordWrites, d.run.Steps[0].Writes...)
	d.run.Steps[0].Deletes = append(d.recordDeletes, d.run.Steps[0].Deletes...)
	return c.storeRun(ctx, h, req, d.run)
}

// ensureNamespace creates the namespace of a new project, because the History is stored in it.
func (c *Controller) ensureNamespace(ctx context.Context, req checkedRequest) error {
	if c.live.HasNamespace(req.GetApply().GetNamespace()) {
		return nil
	}

	isOther := func(m manifest.Manifest) bool { return m.Kind.Name != object.KindNamespace }
	return c.writeNow(ctx, req, slices.DeleteFunc(slices.Clone(req.Manifests), isOther))
}

// writeNow applies manifests that need no release.
func (c *Controller) writeNow(ctx context.Context, req checkedRequest, list []manifest.Manifest, deletes ...release.Change) error {
	user, err := c.writer.ActAs(ctx, req.Submitter, req.User)
	if err != nil {
		return err
	}

	opt := store.ApplyOptions{Force: true}
	for _, change := range deletes {
		opt.Remove = append(opt.Remove, observe.KeyOf(req.GetApply().GetNamespace(), change.Ref))
	}
	applied, err := c.cfg.Objects().Apply(ctx, user.Writer, list, opt)
	if err != nil {
		return err
	}
	user.Audit(applied.Results)

	return nil
}

// recordUnwritten records the versions of local files that need no write.
func (c *Controller) recordUnwritten(ctx context.Context, req checkedRequest) error {
	user, err := c.writer.ActAs(ctx, req.Submitter, req.User)
	if err != nil {
		return err
	}

	for _, files := range req.GetFiles() {
		if !files.GetRecordOnly() {
			continue
		}
		if err := c.writer.RecordFiles(ctx, user, req.GetApply().GetNamespace(), files); err != nil {
			return err
		}
	}
	return nil
}

func (c *Controller) storeRun(ctx context.Context, h *history.Copy, req checkedRequest, run *release.Run) error {
	data, err := proto.Marshal(req.SubmitReleaseRequest)
	if err != nil {
		return fmt.Errorf("encode the release: %w", err)
	}
	if _, err := c.histories.PutSealed(h, h.SubmissionName(), data); err != nil {
		return err
	}

	run.ID = req.GetId()
	run.Submitter = req.Submitter
	if err := c.histories.StartRun(h, run); err != nil {
		return err
	}
	return c.histories.Commit(ctx, h)
}

// Cancel keeps the pending steps of the run with an ID from beginning. Without an ID, it ends whichever
// run is active, but refuses to interrupt a revert. It returns the summary of a run that it has affected.
func (c *Controller) Cancel(ctx context.Context, user, namespace, id string) (summary string, err error) {
	err = c.histories.Update(ctx, object.ProjectHistoryKey(namespace), func(h *history.Copy) error {
		if h.Trial.Active() {
			summary, err = c.cancelTrial(ctx, h, user, id)
			return err
		}

		run := h.Run
		reverts := h.Undo != nil && !h.Undo.Stuck() && !run.Active()
		if reverts && id == "" {
			return history.Refuse(`try again when it has finished; "skein status" shows its progress`, "an undo of %s by %s is in progress", h.Subject(), h.Undo.User)
		}
		if !run.Active() && id == "" {
			return c.histories.RecordBeforeDown(ctx, h)
		}
		if !run.Active() {
			return nil
		}

		switch {
		case id == "":
			plan.Abandon(run, release.CauseInterrupted, user+" has taken the project down", c.live.Now())
		case id == run.ID && slices.ContainsFunc(run.In(release.StepPending), (*release.Step).HasWork):
			run.HaltFor(&release.Problem{Cause: release.CauseInterrupted, Message: user + " has canceled the release"})
		default:
			return nil
		}

		summary = run.Summary()
		return c.histories.CommitRun(ctx, h)
	})
	return summary, err
}
