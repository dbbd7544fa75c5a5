package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// Each operation in the state may have been completed since, and its result may have been written to.
// Repeating a step would then overwrite or delete those writes.

const interrupted = "the cluster was recovered meanwhile"

// prepareVolumes ends the operations and the expiries of all volumes. Their mirror records stay, because
// the leader replaces those of an earlier generation with the newest that a node has stored.
func (p *preparation) prepareVolumes() error {
	assigned, err := object.VolumeAssignmentOf(p.Local, p.Node)
	if err != nil {
		return err
	}

	for _, row := range p.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		// No claim can get a volume back once its data is being deleted.
		if !storage.IsManaged(pv) || pv.Spec.ClaimRef == nil || pv.DeletionTimestamp != nil {
			continue
		}
		volume, err := object.VolumeStateOf(p.Store, pv)
		if err != nil {
			return err
		}

		p.retainDeleted(pv)
		p.endMove(pv, volume)
		p.followConversion(pv, volume, assigned)
		if volume.Mirror != nil {
			p.endRevert(pv, volume)
			p.keepSnapshots(pv, volume.Mirror)
		}

		ops, err := object.PutVolumeState(p.Store, pv, volume)
		if err != nil {
			return err
		}
		if err := p.apply(ops...); err != nil {
			return err
		}
	}
	return nil
}

func claimOf(pv *corev1.PersistentVolume) string {
	return pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
}

// retainDeleted keeps the data of a deleted claim until a user deletes it. It may have been undeleted since.
func (p *preparation) retainDeleted(pv *corev1.PersistentVolume) {
	ref := pv.Spec.ClaimRef
	claim := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: ref.Namespace, Name: ref.Name}
	_, released := storage.KeptUntil(pv)
	inUse := !released && isLive(p.Store, claim) && hasNamespace(p.Store, ref.Namespace)
	if inUse || storage.Retained(pv) {
		return
	}

	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	if released {
		storage.ReleaseVolume(pv, storage.KeepUntil(pv, p.Now))
	}
	p.report.Kept = append(p.report.Kept, "the deleted volume "+claimOf(pv))
}

// isLive reports whether an object exists and is not being deleted.
func isLive(store object.Getter, key state.Key) bool {
	row, exists := store.Get(key)
	if !exists {
		return false
	}
	meta, err := object.Meta(row)
	return err == nil && meta.GetDeletionTimestamp() == nil
}

func hasNamespace(store object.Getter, name string) bool {
	return isLive(store, state.Key{Kind: object.KindNamespace, Name: name})
}

// endMove ends a move or a conversion, including that of restored or imported data.
func (p *preparation) endMove(pv *corev1.PersistentVolume, volume *storage.VolumeState) {
	move := volume.Move
	if move == nil && !volume.AwaitsMirror {
		return
	}

	operation := "the move of volume " + claimOf(pv)
	if move.Converts() || volume.AwaitsMirror {
		operation = "the conversion of volume " + claimOf(pv)
		volume.ConversionProblem = interrupted
		p.suspect(pv.Spec.ClaimRef.Namespace, operation+" was in progress")
	}

	volume.Move = nil
	volume.AwaitsMirror = false
	p.report.Ended = append(p.report.Ended, operation)
}

// followConversion gives a volume the kind that it has in this node's newer assignment. The data of the other
// kind is outdated.
func (p *preparation) followConversion(pv *corev1.PersistentVolume, volume *storage.VolumeState, assigned *storage.VolumeAssignment) {
	directory, isDirectory := assigned.Volumes[pv.Spec.CSI.VolumeHandle]
	_, isMirrored := assigned.Mirrors[pv.Spec.CSI.VolumeHandle]

	ownership := storage.OwnershipOf(pv)
	switch {
	case isDirectory && ownership.Mirrored:
		ownership.Generation = directory.Generation
		storage.SetVolumeNode(pv, cmp.Or(directory.Owner, p.Node))
	case isMirrored && !isDirectory && !ownership.Mirrored:
		ownership.Generation++
	default:
		return
	}

	ownership.Mirrored = !ownership.Mirrored
	ownership.New = false
	ownership.Quarantined = ""
	storage.SetOwnership(pv, ownership)
	volume.Mirror = nil // the nodes report the record
	volume.Replicas = nil
	volume.ConversionProblem = ""
}

// endRevert ends a revert. If a primary reports that it is in the middle of one, the leader still
// completes that, because the volume has no usable file system until then.
func (p *preparation) endRevert(pv *corev1.PersistentVolume, volume *storage.VolumeState) {
	mirror := volume.Mirror
	revert := mirror.Revert
	switch {
	case revert == nil:
		return
	case revert.Required: // the leader repeats it only if the primary has yet to carry it out
		revert.Phase = storage.RevertStopping
		revert.Fallback = ""
		return
	}

	mirror.Revert = nil
	mirror.LastRevert = &storage.RevertResult{
		Since: revert.Since, Request: revert.Request, Name: revert.Name, Problem: interrupted + "; check which data the volume has",
	}
	volume.DataReplaced = revert.Since

	operation := "the revert of volume " + claimOf(pv) + " to snapshot " + revert.Name
	p.report.Ended = append(p.report.Ended, operation)
	p.suspect(pv.Spec.ClaimRef.Namespace, operation+" was in progress")
}

// keepSnapshots removes the expiry of a volume's snapshots, as a user may have done since.
func (p *preparation) keepSnapshots(pv *corev1.PersistentVolume, mirror *storage.MirrorState) {
	mirror.Snapshots = slices.DeleteFunc(mirror.Snapshots, func(s storage.Snapshot) bool { return s.Phase == storage.SnapshotPending })

	count := 0
	for i := range mirror.Snapshots {
		s := &mirror.Snapshots[i]
		canBeKept := s.Phase == storage.SnapshotReady && s.Reason != storage.SnapshotRetired
		if canBeKept && !s.KeptByUser() {
			s.Expires = time.Time{}
			count++
		}
	}
	if count > 0 {
		p.report.Kept = append(p.report.Kept, fmt.Sprintf("the snapshots of volume %s (%d)", claimOf(pv), count))
	}
}

// clearAssignments removes the instructions of the ended operations. The nodes receive their assignments
// before the leader has derived them again.
func (p *preparation) clearAssignments() error {
	for _, row := range p.Store.List(object.KindVolumeAssignment, "", "") {
		ops, err := object.UpdateVolumeAssignment(p.Store, row.Key.Name, clearInstructions)
		if err != nil {
			return err
		}
		if err := p.apply(ops...); err != nil {
			return err
		}
	}
	return nil
}

func clearInstructions(assignment *storage.VolumeAssignment) {
	assignment.Volumes = maps.Clone(assignment.Volumes)
	for id, entry := range assignment.Volumes {
		entry.Move = nil
		assignment.Volumes[id] = entry
	}

	assignment.Mirrors = maps.Clone(assignment.Mirrors)
	for id, entry := range assignment.Mirrors {
		entry.Release = time.Time{}
		entry.Conversion = storage.NodeConversion{}
		entry.Cut = storage.NodeCut{}
		entry.Revert = storage.NodeRevert{}
		assignment.Mirrors[id] = entry
	}
}

// keepPreviews removes the expiry of previews, and forgets the volumes that were being filled for them. The
// leader would take those for abandoned.
func (p *preparation) keepPreviews() error {
	for _, row := range p.Store.List(cluster.KindProjectCopy, "", "") {
		preview, err := object.Decode[cluster.ProjectCopy](row)
		if err != nil {
			return err
		}
		namespaceRow, exists := p.Store.Get(state.Key{Kind: object.KindNamespace, Name: preview.Name})
		if preview.Expired || !exists {
			continue
		}

		if preview.Expiry != nil {
			p.report.Kept = append(p.report.Kept, "the preview "+preview.Name)
		}
		preview.Expiry = nil
		preview.Pending = nil
		if err := p.put(preview); err != nil {
			return err
		}

		namespace, err := object.Decode[corev1.Namespace](namespaceRow)
		if err != nil {
			return err
		}
		delete(namespace.Annotations, core.AnnotationExpires)
		if err := p.put(namespace); err != nil {
			return err
		}
	}
	return nil
}

// endPathMoves ends the moves between host paths and claims. It changes no file, so the data may be in
// either place.
func (p *preparation) endPathMoves() error {
	for _, row := range p.Store.List(object.KindProjectPlacement, "", "") {
		project, err := object.Decode[placement.ProjectPlacement](row)
		if err != nil {
			return err
		}
		move := project.Status.Move
		if !move.Active() {
			continue
		}

		operation := move.Describe()
		p.suspect(project.Namespace, operation+" was in progress")
		for _, v := range move.Volumes {
			operation += "; look for its data in " + v.Path + ", " + v.Aside + " and volume " + project.Namespace + "/" + v.Claim
		}
		p.report.Ended = append(p.report.Ended, operation)

		move.Phase = inplace.Ended
		move.Error = interrupted
		if err := p.put(project); err != nil {
			return err
		}
	}
	return nil
}

// comparePlaces suspects a project whose data has moved between the state and a row of the local state.
func (p *preparation) comparePlaces(newer *state.Row) error {
	if newer.Key.Kind != object.KindProjectPlacement {
		return nil
	}
	namespace := newer.Key.Namespace
	after, err := object.Decode[placement.ProjectPlacement](newer)
	if err != nil {
		return err
	}
	before, err := object.PlacementOf(p.Store, namespace)
	if before == nil {
		return err
	}

	samePlace := func(a, b inplace.Volume) bool { return a.Path == b.Path && a.Claim == b.Claim }
	if !slices.EqualFunc(before.Status.Volumes, after.Status.Volumes, samePlace) {
		p.suspect(namespace, "its data was moved between a host path and a volume after the recovered state")
	}
	return nil
}
