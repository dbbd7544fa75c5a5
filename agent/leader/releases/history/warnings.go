package history

import (
	"fmt"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// SnapshotWarnings describes the snapshots of a release that have failed. r may be nil.
func SnapshotWarnings(r *release.Release) (warnings []string) {
	if r == nil {
		return nil
	}
	for _, claim := range r.Data.In(storage.ClaimFailed) {
		warnings = append(warnings, fmt.Sprintf("cannot take a snapshot of persistentvolumeclaim/%s, so an undo of this release cannot include the data: %s",
			claim.Claim, claim.Problem))
	}
	if r.Data.DirectoriesAre(storage.ClaimFailed) {
		warnings = append(warnings, "cannot take a snapshot of the directories, so an undo of this release cannot include them: "+r.Data.Directories.Problem)
	}
	return warnings
}

// SnapshotFailure describes the first snapshot of a release that has failed, or returns "". r may be nil.
func SnapshotFailure(r *release.Release) string {
	if r == nil {
		return ""
	}
	if r.Data.DirectoriesAre(storage.ClaimFailed) {
		return "cannot take a snapshot of the directories: " + r.Data.Directories.Problem
	}
	failed := r.Data.In(storage.ClaimFailed)
	if len(failed) == 0 {
		return ""
	}
	return "cannot take a snapshot of persistentvolumeclaim/" + failed[0].Claim + ": " + failed[0].Problem
}

// WithoutRefusedUndo removes the command from a warning if checkMayKeep would refuse it, because some
// of the data was in a directory. w may be nil. An unreadable object leaves the decision to the undo.
func WithoutRefusedUndo(store *state.Store, namespace string, w *object.DataWarning) *object.DataWarning {
	if w == nil || w.Command == "" {
		return w
	}

	data := suggestedData(store, namespace, w)
	if data.DirectoriesAre(storage.ClaimSaved) { // the warning has a command only if that snapshot has its claims
		return w
	}
	for _, entry := range data.In(storage.ClaimNotMirrored) {
		if needsSnapshot(store, namespace, entry.Claim) {
			return &object.DataWarning{Text: w.Text + "; an undo cannot return it, because persistentvolumeclaim/" + entry.Claim +
				` was not mirrored; "skein volume revert" returns a mirrored volume to its snapshot`}
		}
	}
	return w
}

// suggestedData returns the data to which the command of a warning returns, or nil.
func suggestedData(store *state.Store, namespace string, w *object.DataWarning) *release.Data {
	for _, row := range store.List(release.KindHistory, namespace, "") {
		h, err := object.Decode[release.History](row)
		if err != nil {
			continue
		}

		target := h.Newest(func(r *release.Release) bool {
			return w.Command == h.Command("undo", "--data", "--to-revision", strconv.FormatInt(r.Number, 10))
		})
		if target != nil {
			return target.Data
		}
	}
	return nil
}

// needsSnapshot reports whether a claim is a built-in volume to which a workload writes. A single local
// file may return without a snapshot.
func needsSnapshot(store *state.Store, namespace, name string) bool {
	row, exists := store.Get(observe.ClaimKey(namespace, name))
	if !exists {
		return false
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || plan.FileOf(claim).Single {
		return false
	}

	row, exists = store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !exists {
		return false
	}
	pv, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && storage.IsManaged(pv) && hasWriter(store, namespace, name)
}

func hasWriter(store *state.Store, namespace, claim string) bool {
	for _, kind := range observe.WorkloadKinds {
		for _, row := range store.List(kind, namespace, "") {
			workload, err := object.DecodeAny(row)
			if err == nil && object.MountsOf(store, workload).Claims[claim] {
				return true
			}
		}
	}
	return false
}
