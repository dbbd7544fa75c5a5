package releases

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An UndoRequest is a user's request for an undo or its preview.
type UndoRequest struct {
	*skeinv1.UndoReleaseRequest
	User   string
	Writer store.Writer // must be allowed to make each change
	// RevertTo gives a Deployment the template and the configuration of one of its Revisions.
	RevertTo func(*appsv1.Deployment, *object.Revision) error
}

// A target is the state to which an undo returns.
type target struct {
	undo   release.Undo // with From, To, Revision and Replaced
	commit release.Commit
	data   *release.Data // may be nil
	saved  objects
	live   objects
}

// Undo checks an undo and returns its effects. If the request has a confirmed plan, Undo also
// commits the intent, which the controller then carries out.
func (c *Controller) Undo(ctx context.Context, req UndoRequest) (plan *skeinv1.UndoPlan, err error) {
	if c.term.Format() < release.Format || c.cfg.Objects == nil {
		return nil, refuse(`upgrade every node first; "skein get nodes -o wide" shows their versions`,
			"a node runs an older version that does not support releases")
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
			plan = req.GetConfirmed()
			return nil
		}
		obstacle, err := c.acquire(key, id, req.User, req.GetData())
		if err != nil {
			return err
		}
		if obstacle != "" {
			return refuse(`try again when it has finished; "skein status" shows its progress`, "%s is in progress", obstacle)
		}

		plan, err = c.requestUndo(ctx, h, req)
		return err
	})
	return plan, err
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

	plan := &skeinv1.UndoPlan{From: t.undo.From, To: t.undo.To, Commit: t.commit.Message()}
	plan.HasData = !object.DataKeptUntil(c.term.Store, h.Namespace, t.data).IsZero()
	if err := c.checkClaimsExist(h, t); err != nil {
		return nil, err
	}
	if req.GetData() {
		if err := c.planData(ctx, h, t, plan); err != nil {
			return nil, err
		}
	}
	if err := c.planObjects(ctx, req.Writer, t, plan); err != nil {
		return nil, err
	}

	confirmed := req.GetConfirmed()
	if confirmed == nil {
		return plan, nil
	}
	if confirmed.GetFrom() != plan.GetFrom() || confirmed.GetTo() != plan.GetTo() || !slices.Equal(confirmed.GetClaims(), plan.GetClaims()) {
		return nil, refuse("run the command again", "%s has changed meanwhile", h.Subject())
	}

	h.Undo = &t.undo
	h.Undo.ID = req.GetId()
	h.Undo.User = req.User
	h.Undo.Since = c.now()
	h.Undo.Generation = c.generation()
	h.Undo.Phase = release.UndoStopping
	if !h.Undo.WithData() {
		c.commitToTarget(h, nil)
	}
	return plan, c.commit(ctx, h)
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
	isDown := len(live.workloads()) == 0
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
	}

	saved, err := c.readContent(h, r.Number)
	if err != nil {
		return nil, err
	}
	undo := release.Undo{From: head.Number, To: r.Number, Replaced: replaced}
	return &target{undo: undo, commit: r.Commit, data: r.Data, saved: saved, live: live}, nil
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
		saved: objects{desired}, live: objects{d},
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

// checkClaimsExist refuses a target whose Pods could not start. An undo creates no claims, because
// an empty volume would look like lost data.
func (c *Controller) checkClaimsExist(h *history, t *target) error {
	for _, name := range slices.Sorted(maps.Keys(object.MountsOf(c.term.Store, t.saved...).Claims)) {
		if _, exists := c.term.Store.Get(claimKey(h.Namespace, name)); !exists {
			return refuse(fmt.Sprintf(`recover it with "skein volume undelete %s -n %s", or apply the file of that version`, name, h.Namespace),
				"%s mounts persistentvolumeclaim/%s, which was deleted", h.Label(t.undo.To), name)
		}
	}
	return nil
}

// volumeOf returns the volume of a claim, or nil.
func (c *Controller) volumeOf(namespace, name string) (*corev1.PersistentVolume, error) {
	row, ok := c.term.Store.Get(claimKey(namespace, name))
	if !ok {
		return nil, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	row, ok = c.term.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !ok {
		return nil, nil
	}
	return object.Decode[corev1.PersistentVolume](row)
}

// planData selects the claims to revert. Every built-in volume that the target writes to must have
// a snapshot, or the earlier code would run on some of the newer data.
func (c *Controller) planData(ctx context.Context, h *history, t *target, plan *skeinv1.UndoPlan) error {
	mounts := object.MountsOf(c.term.Store, t.saved...)
	for _, name := range slices.Sorted(maps.Keys(mounts.Claims)) {
		entry := t.data.Claim(name)
		if entry != nil && entry.State == storage.ClaimSaved {
			if object.VolumeReplaced(c.term.Store, h.Namespace, *entry) {
				return refuse(c.otherDataHint(h, t), "persistentvolumeclaim/%s was restored or recreated after %s, and its snapshots stayed with the earlier volume", name, h.Label(t.undo.To))
			}
			if object.DataKeptUntil(c.term.Store, h.Namespace, &release.Data{Claims: []storage.ReleaseClaim{*entry}}).IsZero() {
				return refuse(c.otherDataHint(h, t), "the snapshot of persistentvolumeclaim/%s with the data of %s has expired or was deleted", name, h.Label(t.undo.To))
			}
			t.undo.Claims = append(t.undo.Claims, *entry)
			plan.Claims = append(plan.Claims, name)
		} else if mounts.Claims[name] {
			if err := c.checkMayKeep(h, t, name); err != nil {
				return err
			}
		}
	}
	if len(t.undo.Claims) == 0 {
		return refuse(codeOnlyHint(h, t), "%s of %s has no data in a mirrored volume", h.Label(t.undo.To), h.Subject())
	}

	all := object.MountsOf(c.term.Store, slices.Concat(t.saved, t.live)...)
	for _, name := range all.WritableClaims() {
		if !slices.Contains(plan.GetClaims(), name) {
			t.undo.Kept = append(t.undo.Kept, name)
			plan.Kept = append(plan.Kept, "persistentvolumeclaim/"+name)
		}
	}
	plan.Kept = append(plan.Kept, all.WritableHostPaths()...)

	revert, err := c.cfg.Volumes.RevertForUndo(ctx, storage.UndoRevertRequest{Namespace: h.Namespace, Claims: t.undo.Claims, Preview: true})
	if err != nil {
		return err
	}
	plan.SnapshotAt = revert.At.Unix()
	plan.Bytes = revert.Bytes

	plan.Pods = revert.Pods
	preview := *h.History
	preview.Undo = &t.undo
	for _, pod := range c.heldPods(&preview) {
		plan.Pods = append(plan.Pods, pod.Key.Name)
	}
	slices.Sort(plan.GetPods())
	plan.Pods = slices.Compact(plan.GetPods())
	return nil
}

func codeOnlyHint(h *history, t *target) string {
	return `to return only the code, run "` + h.Command("undo", "--to-revision", strconv.FormatInt(t.undo.To, 10)) + `"`
}

// checkMayKeep returns an error unless an undo with data may leave a claim without a snapshot as it
// is. That is so for storage that the cluster does not manage, for a claim that was unused, and for one
// that the undo which is being undone has not reverted either.
func (c *Controller) checkMayKeep(h *history, t *target, claim string) error {
	pv, err := c.volumeOf(h.Namespace, claim)
	if err != nil {
		return err
	}
	entry := t.data.Claim(claim)
	label := h.Label(t.undo.To)

	switch {
	case pv == nil || !storage.IsManaged(pv), entry != nil && (entry.State == storage.ClaimEmpty || entry.State == storage.ClaimKept):
		return nil
	case !storage.OwnershipOf(pv).Mirrored:
		hint := codeOnlyHint(h, t)
		if len(t.data.In(storage.ClaimSaved)) > 0 {
			hint += `; "skein volume revert" returns a mirrored volume to its snapshot`
		}
		hint += fmt.Sprintf(`; for later releases, run "skein volume mirror %s -n %s"`, claim, h.Namespace)
		return refuse(hint, "persistentvolumeclaim/%s is a directory, and only mirrored volumes have snapshots", claim)
	case entry != nil && entry.State == storage.ClaimFailed:
		return refuse(c.otherDataHint(h, t), "there is no snapshot of persistentvolumeclaim/%s with the data of %s: %s", claim, label, entry.Problem)
	}
	return refuse(c.otherDataHint(h, t), "no snapshot of persistentvolumeclaim/%s with the data of %s is kept", claim, label)
}

// otherDataHint returns the ways out for a target without snapshots.
func (c *Controller) otherDataHint(h *history, t *target) string {
	var numbers []string
	for _, r := range h.Releases {
		if h.IsProject() && !object.DataKeptUntil(c.term.Store, h.Namespace, r.Data).IsZero() {
			numbers = append(numbers, strconv.FormatInt(r.Number, 10))
		}
	}
	if len(numbers) == 0 {
		return "restore a backup, or " + codeOnlyHint(h, t)
	}
	return "use --to-revision with a release that has its data (" + strings.Join(numbers, ", ") + "), or " + codeOnlyHint(h, t)
}

// planObjects checks that the user may write the target's objects and that they pass admission. The
// controller writes them later, when the user may be gone.
func (c *Controller) planObjects(ctx context.Context, by store.Writer, t *target, plan *skeinv1.UndoPlan) error {
	r, err := newRestoration(t.saved, t.live)
	if err != nil {
		return err
	}
	addChange := func(key state.Key, action string) {
		ref := &skeinv1.ObjectRef{Kind: strings.ToLower(key.Kind), Namespace: key.Namespace, Name: key.Name}
		plan.Changes = append(plan.Changes, &skeinv1.Applied{Object: ref, Action: action})
	}

	var trial []*manifest.Saved
	for _, saved := range r.write {
		key := saved.Key()
		verb := "patch"
		if t.live.find(key) == nil || slices.Contains(r.remove, key) {
			verb = "create"
		}
		if err := by.Can(authz.OnKey(verb, key)); err != nil {
			return err
		}
		if !r.needsRemoval(key) {
			trial = append(trial, saved)
			continue
		}

		if err := c.cfg.Objects().ReviewRestore(ctx, by, saved, verb == "create"); err != nil {
			return err
		}
		if verb == "create" {
			addChange(key, manifest.Created)
		}
	}

	results, err := c.cfg.Objects().Restore(ctx, by, trial, nil, true)
	if err != nil {
		return err
	}
	for _, result := range results {
		if result.Action != manifest.Unchanged {
			addChange(result.Key, result.Action)
		}
	}

	for _, key := range slices.Concat(r.remove, r.removeLast) {
		if err := by.Can(authz.OnKey("delete", key)); err != nil {
			return err
		}
		if _, err := c.cfg.Objects().Change(ctx, by, store.Options{DryRun: true}, deletion(key)); err != nil {
			return err
		}
		if t.saved.find(key) == nil {
			addChange(key, store.Deleted)
		}
	}
	return nil
}
