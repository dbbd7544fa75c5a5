package snapshots

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// maxWithoutRevert is the number of snapshots at which only a revert may take another.
const maxWithoutRevert = mirrorstate.MaxSnapshots - 1

// freeSlots deletes the snapshots of older releases until a volume can take one for a release, and then
// one for a revert.
func (m *Manager) freeSlots(v *model.Volume) {
	for _, snapshot := range releaseSnapshots(v) {
		if v.CountSnapshots() >= maxWithoutRevert && !v.State.Mirror.IsWayBack(snapshot.ID) {
			m.dropReleaseSnapshot(snapshot, v.ClaimName()+" has too many snapshots")
		}
	}
}

// checkSlot returns an error unless a revert would remain possible after another snapshot.
func checkSlot(v *model.Volume) error {
	if count := v.CountSnapshots(); count >= maxWithoutRevert {
		return refuseTooMany(v, count)
	}
	return nil
}

// checkUserLimit returns an error unless a user may take or keep another snapshot.
func checkUserLimit(v *model.Volume) error {
	if count := v.CountSnapshots() - len(releaseSnapshots(v)); count >= storage.MaxSnapshots {
		return refuseTooMany(v, count)
	}
	return nil
}

func refuseTooMany(v *model.Volume, count int) error {
	return refuse.Errorf(refuse.DeleteSnapshotHint(v), "%s already has %d snapshots, which is the limit", v.ClaimName(), count)
}

// Keep removes the expiry of a snapshot, and returns the claims that have it.
func (m *Manager) Keep(v *model.Volume, name string) (claims []string, err error) {
	named := v.State.Mirror.SnapshotNamed(name)
	if named == nil {
		return nil, refuse.UnknownSnapshot(v, name)
	}
	if err := m.checkKeepable(v, named); err != nil {
		return nil, err
	}

	volumes := m.View.CutTogether(named)
	if named.Reason == storage.SnapshotBeforeRelease {
		volumes = m.View.VolumesListing(named.ID) // an undo needs all of the project's volumes
	}
	volumes = slices.DeleteFunc(volumes, func(member *model.Volume) bool {
		return member.State.Mirror.Snapshot(named.ID).Phase != storage.SnapshotReady
	})

	return model.ShortClaimNames(volumes), m.removeExpiry(volumes, named.ID)
}

func (m *Manager) checkKeepable(v *model.Volume, snapshot *storage.Snapshot) error {
	claim := v.ClaimRef()
	switch {
	case snapshot.Phase == storage.SnapshotPending:
		return refuse.Transient(refuse.Errorf("wait for it to finish", "snapshot %s is still being taken", snapshot.Name))
	case snapshot.Reason == storage.SnapshotRetired:
		return refuse.Errorf(fmt.Sprintf(`save its files with "skein cp -n %s %s@%s:. DIRECTORY"`, claim.Namespace, claim.Name, snapshot.Name),
			"snapshot %s is a former copy of the volume, which its node deletes at %s", snapshot.Name, model.FormatTime(snapshot.Expires))
	}
	return nil
}

func (m *Manager) removeExpiry(volumes []*model.Volume, id string) error {
	for _, v := range volumes {
		snapshot := v.State.Mirror.Snapshot(id)
		if snapshot.KeptByUser() {
			continue
		}
		if snapshot.Reason == storage.SnapshotBeforeRelease { // the others count already
			if err := checkUserLimit(v); err != nil {
				return err
			}
		}

		snapshot.Expires = time.Time{}
		m.Txn.Event(v, corev1.EventTypeNormal, "SnapshotKept", "snapshot "+snapshot.Name+" is kept until a user deletes it")
	}
	return nil
}
