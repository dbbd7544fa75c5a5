package undocheck

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// checkClaimsExist refuses a target whose Pods could not start. An undo creates no claims, because
// an empty volume would look like lost data.
func (c *Checker) checkClaimsExist(h *history.Copy, t *target) error {
	for _, name := range slices.Sorted(maps.Keys(object.MountsOf(c.term.Store, t.saved...).Claims)) {
		if _, exists := c.term.Store.Get(observe.ClaimKey(h.Namespace, name)); !exists {
			return history.Refuse(fmt.Sprintf(`recover it with "skein volume undelete %s -n %s", or apply the file of that version`, name, h.Namespace),
				"%s mounts persistentvolumeclaim/%s, which was deleted", h.Label(t.undo.To), name)
		}
	}
	return nil
}

// claimsToRevert selects the claims of an undo with data. Every built-in volume that the target writes
// to must have a snapshot, or the earlier code would run on some of the newer data.
func (c *Checker) claimsToRevert(h *history.Copy, t *target) (claims []storage.ReleaseClaim, _ error) {
	mounts := object.MountsOf(c.term.Store, t.saved...)
	for _, name := range slices.Sorted(maps.Keys(mounts.Claims)) {
		entry := t.data.Claim(name)
		if slices.Contains(t.directories.names, name) || c.returnsAsFile(h, t, name) {
			continue
		}

		if entry != nil && entry.State == storage.ClaimSaved {
			if object.VolumeReplaced(c.term.Store, h.Namespace, *entry) {
				return nil, history.Refuse(c.otherDataHint(h, t, name), "persistentvolumeclaim/%s was restored or recreated after %s, and its snapshots stayed with the earlier volume", name, h.Label(t.undo.To))
			}
			if !c.hasSnapshot(h, *entry) {
				return nil, history.Refuse(c.otherDataHint(h, t, name), "the snapshot of persistentvolumeclaim/%s with the data of %s has expired or was deleted", name, h.Label(t.undo.To))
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
		_, exists := c.term.Store.Get(observe.ClaimKey(h.Namespace, entry.Claim))
		if t.data.SetAside && !mounted && exists && c.hasSnapshot(h, entry) {
			claims = append(claims, entry)
		}
	}

	if len(claims)+len(t.directories.names) == 0 {
		return nil, c.refuseNoData(h, t)
	}
	return claims, nil
}

func (c *Checker) hasSnapshot(h *history.Copy, entry storage.ReleaseClaim) bool {
	return !object.DataKeptUntil(c.term.Store, h.Namespace, &release.Data{Claims: []storage.ReleaseClaim{entry}}).IsZero()
}

// planData adds the effects of reverting the target's claims and directories to out.
func (c *Checker) planData(ctx context.Context, h *history.Copy, t *target, req Request, out *skeinv1.UndoPlan) error {
	out.Discards = t.undo.Discard
	if err := c.planClaims(ctx, h, t, out); err != nil {
		return err
	}
	if err := c.planDirectories(ctx, h, t, req, out); err != nil {
		return err
	}
	if !t.undo.WithData() {
		return c.refuseNoData(h, t)
	}
	c.listKept(h, t, out)
	out.WhileRunning = !t.data.AfterStop && !t.data.SetAside

	preview := *h.History
	preview.Undo = &t.undo
	for _, pod := range c.live.KeptStopped(&preview) {
		out.Pods = append(out.Pods, pod.Key.Name)
	}
	slices.Sort(out.GetPods())
	out.Pods = slices.Compact(out.GetPods())
	return nil
}

func (c *Checker) planClaims(ctx context.Context, h *history.Copy, t *target, out *skeinv1.UndoPlan) error {
	if len(t.undo.Claims) == 0 {
		return nil
	}
	for _, claim := range t.undo.Claims {
		out.Claims = append(out.Claims, claim.Claim)
	}

	request := storage.UndoRevertRequest{Namespace: h.Namespace, Claims: t.undo.Claims, Preview: true, Discard: t.undo.Discard}
	revert, err := c.volumes.RevertForUndo(ctx, request)
	if err != nil {
		return err
	}
	out.SnapshotAt = revert.At.Unix()
	out.Bytes = revert.Bytes
	out.DiscardedSnapshots = revert.Discarded
	out.Pods = revert.Pods
	out.Moves = revert.Moves
	return nil
}

// listKept adds the writable claims and host paths that the undo does not revert.
func (c *Checker) listKept(h *history.Copy, t *target, out *skeinv1.UndoPlan) {
	out.KeptReasons = map[string]string{}
	keep := func(name, label string) {
		out.Kept = append(out.Kept, label)
		if reason := t.directories.kept[name]; reason != "" {
			out.KeptReasons[label] = reason
		}
	}

	all := object.MountsOf(c.term.Store, slices.Concat(t.saved, t.live)...)
	for _, name := range all.WritableClaims() {
		if t.undo.Reverts(name) {
			continue
		}
		t.undo.Kept = append(t.undo.Kept, name)
		if !c.returnsAsFile(h, t, name) {
			keep(name, "persistentvolumeclaim/"+name)
		}
	}
	for _, name := range all.WritableHostPaths() {
		if !t.undo.Reverts(path.Clean(name)) {
			keep(path.Clean(name), name)
		}
	}
}

func codeOnlyHint(h *history.Copy, t *target) string {
	return `to return only the code, run "` + h.Command("undo", "--to-revision", strconv.FormatInt(t.undo.To, 10)) + `"`
}

// checkMayKeep returns an error unless an undo with data may leave a claim without a snapshot as it
// is. That is so for storage that the cluster does not manage, for a claim that was unused, and for one
// that the undo which is being undone has not reverted either.
func (c *Checker) checkMayKeep(h *history.Copy, t *target, claim string) error {
	pv, err := c.live.VolumeOf(h.Namespace, claim)
	if err != nil {
		return err
	}
	entry := t.data.Claim(claim)
	label := h.Label(t.undo.To)

	switch {
	case pv == nil || !storage.IsManaged(pv), entry != nil && (entry.State == storage.ClaimEmpty || entry.State == storage.ClaimKept):
		return nil
	case t.directories.wasUnused(claim), entry == nil && c.isNewAnonymous(h, t, claim):
		return nil
	case t.directories.kept[claim] != "":
		return history.Refuse(c.otherDataHint(h, t, claim), "persistentvolumeclaim/%s cannot return to %s: %s", claim, label, t.directories.kept[claim])
	case !storage.OwnershipOf(pv).Mirrored:
		hint := codeOnlyHint(h, t)
		if len(t.data.In(storage.ClaimSaved)) > 0 {
			hint += `; "skein volume revert" returns a mirrored volume to its snapshot`
		}
		hint += fmt.Sprintf(`; for later releases, run "skein volume mirror %s -n %s"`, claim, h.Namespace)
		return history.Refuse(hint, "persistentvolumeclaim/%s is a directory, and only mirrored volumes have snapshots", claim)
	case entry != nil && entry.State == storage.ClaimFailed:
		return history.Refuse(c.otherDataHint(h, t, claim), "there is no snapshot of persistentvolumeclaim/%s with the data of %s: %s", claim, label, entry.Problem)
	}

	if err := c.checkNotConverted(h, t, claim); err != nil {
		return err
	}
	return history.Refuse(c.otherDataHint(h, t, claim), "no snapshot of persistentvolumeclaim/%s with the data of %s is kept", claim, label)
}

// isNewAnonymous reports whether a claim is an anonymous volume that was created after the target's release.
// Like Compose, "skein down" deletes such a volume, so none of its earlier data is expected to return.
func (c *Checker) isNewAnonymous(h *history.Copy, t *target, name string) bool {
	row, exists := c.term.Store.Get(observe.ClaimKey(h.Namespace, name))
	r := h.Numbered(t.undo.To)
	if !exists || r == nil || !h.IsProject() {
		return false
	}

	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	return err == nil && strings.HasPrefix(claim.Annotations[release.AnnotationSource], "anonymous:") && claim.CreationTimestamp.After(r.At)
}

// otherDataHint returns the ways out for a target that lacks a snapshot of a claim or a host path.
func (c *Checker) otherDataHint(h *history.Copy, t *target, claim string) string {
	var numbers []string
	for _, r := range h.Releases {
		if !h.IsProject() || r.Number == t.undo.To {
			continue
		}
		isKept := !object.DataKeptUntil(c.term.Store, h.Namespace, r.Data).IsZero()
		canReturn := c.allowsUndo(h, r.Data.Claim(claim)) || c.hasDirectory(h, r.Data, claim)
		if isKept && canReturn {
			numbers = append(numbers, strconv.FormatInt(r.Number, 10))
		}
	}
	if len(numbers) == 0 {
		return "restore a backup, or " + codeOnlyHint(h, t)
	}
	return "use --to-revision with a release that has its data (" + strings.Join(numbers, ", ") + "), or " + codeOnlyHint(h, t)
}

// allowsUndo reports whether a release's record of a claim permits an undo with data. entry may be nil.
func (c *Checker) allowsUndo(h *history.Copy, entry *storage.ReleaseClaim) bool {
	if entry == nil {
		return false
	}
	if entry.State != storage.ClaimSaved {
		return entry.State == storage.ClaimEmpty || entry.State == storage.ClaimKept
	}
	return c.hasSnapshot(h, *entry) && !object.VolumeReplaced(c.term.Store, h.Namespace, *entry)
}

// returnsAsFile reports whether a claim holds only a local file that a release has edited, and has no
// usable snapshot. Such a claim does not prevent an undo with data.
func (c *Checker) returnsAsFile(h *history.Copy, t *target, name string) bool {
	claim := t.saved.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: name})
	if claim == nil || !plan.FileOf(claim).Single || !write.FilesDiffer(claim, t.live) {
		return false
	}

	entry := t.data.Claim(name)
	return entry == nil || entry.State != storage.ClaimSaved || object.VolumeReplaced(c.term.Store, h.Namespace, *entry)
}
