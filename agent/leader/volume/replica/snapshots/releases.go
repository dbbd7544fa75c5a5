package snapshots

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// isBound reports whether a claim names a volume.
func (m *Manager) isBound(claim state.Key) bool {
	row, exists := m.View.Store.Get(claim)
	if !exists {
		return false
	}
	decoded, err := object.Decode[corev1.PersistentVolumeClaim](row)
	return err == nil && decoded.Spec.VolumeName != ""
}

// releaseSnapshots returns the snapshots that releases have taken of a volume, oldest first. It leaves
// out those that a user keeps.
func releaseSnapshots(v *model.Volume) []storage.Snapshot {
	return slices.DeleteFunc(slices.Clone(v.State.Mirror.Snapshots), func(s storage.Snapshot) bool {
		return s.Reason != storage.SnapshotBeforeRelease || s.Phase == storage.SnapshotDeleted || s.KeptByUser()
	})
}

// dropReleaseSnapshot deletes a snapshot from all its volumes, unless a revert needs it.
func (m *Manager) dropReleaseSnapshot(snapshot storage.Snapshot, reason string) {
	volumes := m.View.VolumesListing(snapshot.ID)
	if slices.ContainsFunc(volumes, func(v *model.Volume) bool { return v.RevertNeeds(snapshot.ID) }) {
		return
	}
	for _, v := range volumes {
		m.MarkDeleted(v.State.Mirror.Snapshot(snapshot.ID))
		m.Txn.Event(v, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+snapshot.Name+" because "+reason)
	}
}

// RetainForReleases records why the snapshots of a namespace's releases are kept, and deletes those
// without a reason. reasons is keyed by a snapshot's ID or request.
func (m *Manager) RetainForReleases(namespace string, reasons map[string]storage.KeepReason) {
	var kept, dropped []storage.Snapshot
	for _, v := range m.View.Volumes {
		if v.ClaimRef().Namespace != namespace || !m.View.SupportsSnapshots(v) {
			continue
		}
		for i := range v.State.Mirror.Snapshots {
			snapshot := &v.State.Mirror.Snapshots[i]
			snapshot.KeptAs = cmp.Or(reasons[snapshot.ID], reasons[snapshot.Request])
		}

		for _, snapshot := range releaseSnapshots(v) {
			if snapshot.KeptAs != "" {
				kept = append(kept, snapshot)
				continue
			}
			m.dropReleaseSnapshot(snapshot, "the retention of releases no longer covers it")
			dropped = append(dropped, snapshot)
		}
	}

	for _, snapshot := range kept {
		m.inheritName(snapshot, dropped)
	}
}

// IsRetained reports whether RetainForReleases is known to have nothing to change. It reads the store
// itself, so the view may be empty.
func (m *Manager) IsRetained(namespace string, reasons map[string]storage.KeepReason) bool {
	for _, row := range m.View.VolumesPossiblyIn(namespace) {
		v, err := m.View.ReadVolume(row)
		if err != nil {
			return false
		}
		if v == nil || v.State.Mirror == nil {
			continue
		}

		for _, snapshot := range v.State.Mirror.Snapshots {
			if snapshot.KeptAs != cmp.Or(reasons[snapshot.ID], reasons[snapshot.Request]) {
				return false
			}
		}
		for _, snapshot := range releaseSnapshots(v) {
			if snapshot.KeptAs == "" {
				return false
			}
		}
	}
	return true
}

// inheritName removes the suffix that UnusedName gave a snapshot because of one that is now dropped.
func (m *Manager) inheritName(snapshot storage.Snapshot, dropped []storage.Snapshot) {
	for _, earlier := range dropped {
		volumes := m.View.VolumesListing(snapshot.ID)
		if !strings.HasPrefix(snapshot.Name, earlier.Name+"-") || namedIn(volumes, earlier.Name) != nil {
			continue
		}
		for _, v := range volumes {
			v.State.Mirror.Snapshot(snapshot.ID).Name = earlier.Name
		}
	}
}
