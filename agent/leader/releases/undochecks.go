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
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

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

// claimsToRevert selects the claims of an undo with data. Every built-in volume that the target writes
// to must have a snapshot, or the earlier code would run on some of the newer data.
func (c *Controller) claimsToRevert(h *history, t *target) (claims []storage.ReleaseClaim, _ error) {
	mounts := object.MountsOf(c.term.Store, t.saved...)
	for _, name := range slices.Sorted(maps.Keys(mounts.Claims)) {
		entry := t.data.Claim(name)
		if c.returnsAsFile(h, t, name) {
			continue
		}

		if entry != nil && entry.State == storage.ClaimSaved {
			if object.VolumeReplaced(c.term.Store, h.Namespace, *entry) {
				return nil, refuse(c.otherDataHint(h, t), "persistentvolumeclaim/%s was restored or recreated after %s, and its snapshots stayed with the earlier volume", name, h.Label(t.undo.To))
			}
			if !c.hasSnapshot(h, *entry) {
				return nil, refuse(c.otherDataHint(h, t), "the snapshot of persistentvolumeclaim/%s with the data of %s has expired or was deleted", name, h.Label(t.undo.To))
			}
			claims = append(claims, *entry)
		} else if mounts.Claims[name] {
			if err := c.checkMayKeep(h, t, name); err != nil {
				return nil, err
			}
		}
	}

	// The undo of an undo returns all data that was set aside, even if its release had switched to
	// other volumes.
	for _, entry := range t.data.In(storage.ClaimSaved) {
		_, mounted := mounts.Claims[entry.Claim]
		_, exists := c.term.Store.Get(claimKey(h.Namespace, entry.Claim))
		if t.data.SetAside && !mounted && exists && c.hasSnapshot(h, entry) {
			claims = append(claims, entry)
		}
	}

	if len(claims) == 0 {
		return nil, refuse(codeOnlyHint(h, t), "%s of %s has no data in a mirrored volume", h.Label(t.undo.To), h.Subject())
	}
	return claims, nil
}

func (c *Controller) hasSnapshot(h *history, entry storage.ReleaseClaim) bool {
	return !object.DataKeptUntil(c.term.Store, h.Namespace, &release.Data{Claims: []storage.ReleaseClaim{entry}}).IsZero()
}

// planData adds the effects of reverting the target's claims to out.
func (c *Controller) planData(ctx context.Context, h *history, t *target, out *skeinv1.UndoPlan) error {
	for _, claim := range t.undo.Claims {
		out.Claims = append(out.Claims, claim.Claim)
	}

	all := object.MountsOf(c.term.Store, slices.Concat(t.saved, t.live)...)
	for _, name := range all.WritableClaims() {
		if !slices.Contains(out.GetClaims(), name) {
			t.undo.Kept = append(t.undo.Kept, name)
			if !c.returnsAsFile(h, t, name) {
				out.Kept = append(out.Kept, "persistentvolumeclaim/"+name)
			}
		}
	}
	out.Kept = append(out.Kept, all.WritableHostPaths()...)

	request := storage.UndoRevertRequest{Namespace: h.Namespace, Claims: t.undo.Claims, Preview: true, Discard: t.undo.Discard}
	revert, err := c.cfg.Volumes.RevertForUndo(ctx, request)
	if err != nil {
		return err
	}
	out.SnapshotAt = revert.At.Unix()
	out.Bytes = revert.Bytes
	out.Discards = t.undo.Discard
	out.DiscardedSnapshots = revert.Discarded

	out.Pods = revert.Pods
	out.Moves = revert.Moves
	preview := *h.History
	preview.Undo = &t.undo
	for _, pod := range c.heldPods(&preview) {
		out.Pods = append(out.Pods, pod.Key.Name)
	}
	slices.Sort(out.GetPods())
	out.Pods = slices.Compact(out.GetPods())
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
		if h.IsProject() && r.Number != t.undo.To && !object.DataKeptUntil(c.term.Store, h.Namespace, r.Data).IsZero() {
			numbers = append(numbers, strconv.FormatInt(r.Number, 10))
		}
	}
	if len(numbers) == 0 {
		return "restore a backup, or " + codeOnlyHint(h, t)
	}
	return "use --to-revision with a release that has its data (" + strings.Join(numbers, ", ") + "), or " + codeOnlyHint(h, t)
}

// returnsAsFile reports whether a claim holds only a local file that a release has edited, and has no
// usable snapshot. Such a claim does not prevent an undo with data. Older clients replace its volume.
func (c *Controller) returnsAsFile(h *history, t *target, name string) bool {
	claim := t.saved.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: name})
	if claim == nil || !plan.FileOf(claim).Single || !filesDiffer(claim, t.live) {
		return false
	}

	entry := t.data.Claim(name)
	return entry == nil || entry.State != storage.ClaimSaved || object.VolumeReplaced(c.term.Store, h.Namespace, *entry)
}

// checkImages refuses a target whose new Pods could not get their images.
func checkImages(ctx context.Context, req UndoRequest, t *target) error {
	if req.CheckImages == nil {
		return nil
	}

	starting := slices.DeleteFunc(t.saved.Workloads(), plan.HasEnded)
	running := imagesOf(t.live)
	needed := slices.DeleteFunc(imagesOf(starting), func(image release.Image) bool { return slices.Contains(running, image) })
	return req.CheckImages(ctx, req.GetNamespace(), needed)
}

// planObjects checks that the user may write the target's objects and that they pass admission. It adds
// the objects, variables and files that go back to out.
func (c *Controller) planObjects(ctx context.Context, h *history, by store.Writer, t *target, out *skeinv1.UndoPlan) error {
	writes, deletes, err := c.compareSaved(ctx, by, t.saved, t.live, h.Numbered(t.undo.To))
	if err != nil {
		return err
	}

	deletes = slices.DeleteFunc(deletes, func(change release.Change) bool { return hasChange(writes, change.Ref) })
	for _, change := range slices.Concat(writes, deletes) {
		ref := &skeinv1.ObjectRef{Kind: strings.ToLower(change.Kind), Namespace: h.Namespace, Name: change.Name}
		out.Changes = append(out.Changes, &skeinv1.Applied{Object: ref, Action: change.Action})
	}

	if h.IsProject() {
		out.Variables = changedVariables(t.saved, t.live)
	}

	files, warnings, err := c.filesToReturn(ctx, h.Namespace, &t.undo, t.saved, t.live)
	if err != nil {
		return err
	}
	out.Warnings = warnings
	for _, file := range files {
		if err := by.Can(WriteFiles(h.Namespace, file.Claim)); err != nil {
			return err
		}
		out.Files = append(out.Files, file.Path)
	}
	return nil
}

// compareSaved returns the changes that lead from the live objects to the saved ones of a release, which
// may be nil. It checks each in a dry run as the writer.
func (c *Controller) compareSaved(ctx context.Context, by store.Writer, saved, live plan.Objects, of *release.Release) (writes, deletes []release.Change, _ error) {
	r, err := newRestoration(saved, live, of)
	if err != nil {
		return nil, nil, err
	}

	results, err := c.tryRestoration(ctx, by, r, live)
	if err != nil {
		return nil, nil, err
	}

	for i := range results {
		change := release.Change{Ref: refOf(results[i].Key), Action: results[i].Action}
		if change.Action == manifest.Unchanged && rollbackOf(saved.Find(change.Ref)) != rollbackOf(live.Find(change.Ref)) {
			change.Action = manifest.Configured
		}
		if change.Action != manifest.Unchanged {
			writes = append(writes, change)
		}
	}

	for _, key := range slices.Concat(r.remove, r.removeLast) {
		if err := by.Can(authz.OnKey("delete", key)); err != nil {
			return nil, nil, err
		}
		if _, err := c.cfg.Objects().Change(ctx, by, store.Options{DryRun: true}, deletion(key)); err != nil {
			return nil, nil, err
		}
		deletes = append(deletes, release.Change{Ref: refOf(key), Action: store.Deleted, UID: string(live.Find(refOf(key)).GetUID())})
	}
	return writes, deletes, nil
}

// rollbackOf returns the record of the revision that runs instead of a template. obj may be nil.
func rollbackOf(obj object.Object) string {
	if d, ok := obj.(*appsv1.Deployment); ok {
		return d.Annotations[object.AnnotationRollbackTarget]
	}
	return ""
}

// tryRestoration is a dry run of a restoration's writes.
func (c *Controller) tryRestoration(ctx context.Context, by store.Writer, r *restoration, live plan.Objects) (results []store.Result, _ error) {
	var independent []*manifest.Saved
	for _, saved := range r.write {
		key := saved.Key()
		current := live.Find(refOf(key))
		creates := current == nil || slices.Contains(r.remove, key)

		verb := "patch"
		if creates {
			verb = "create"
		}
		if err := by.Can(authz.OnKey(verb, key)); err != nil {
			return nil, err
		}

		if !r.needsRemoval(key) {
			independent = append(independent, saved)
			continue
		}

		action, err := c.cfg.Objects().ReviewRestore(ctx, by, saved, creates)
		if err != nil {
			return nil, err
		}
		results = append(results, store.Result{Key: key, Action: action})
	}

	more, err := c.cfg.Objects().Restore(ctx, by, independent, nil, true)
	return append(results, more...), err
}
