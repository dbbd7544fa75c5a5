package volumeops

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/consensus/state"
)

// RestoredDeviceSize returns the device size of the image into which r's node should write the files
// of v. It returns 0 if the node must write a directory.
//
// Only an automatic volume without a size limit qualifies. A backup can be read only once, so its files
// must be certain to fit. The Pods of other mirrored volumes also must not start without a mirror.
func (m *Manager) RestoredDeviceSize(r Restore, v RestoredVolume) (int64, error) {
	if !m.knowsClaim(r.Namespace, &v) {
		return 0, nil
	}

	r.Volumes = []RestoredVolume{v}
	kinds, err := m.RestoredKinds(r)
	if err != nil || kinds[0] != object.SavedAutomatic {
		return 0, err
	}

	support, err := lookup.VolumeSupport(m.cfg.Rows())
	if err != nil {
		return 0, err
	}
	node := support.Nodes[r.Node]
	if support.AutomaticObstacle() != "" || node.NoMirrors || node.Quotas || node.Disk == 0 {
		return 0, nil
	}

	claim, _, err := m.claimFor(r.Namespace, &v)
	if err != nil {
		return 0, err
	}
	saved, _ := object.KindFromBackup(v.Manifest)
	classDecides := !lookup.HasVolume(m.cfg.Rows(), claim) && saved != object.SavedAutomatic
	if classDecides && r.ChangesClasses {
		return 0, nil // a directory can still become any kind of volume
	}

	requested := claim.Spec.Resources.Requests.Storage().Value()
	return storage.MirrorSizeFor(max(requested, support.DeviceSize(r.Node))), nil
}

// RestoreNeeds describes the disk space that a restore reserves.
type RestoreNeeds struct {
	Images   map[string]int64 // the disk space of the mirrored volumes, by claim
	Replaces bool             // one of the claims already has a volume
	Required bool             // one of the claims cannot stay a directory
}

// RestoreNeeds returns what BindRestored would need now. It omits a claim that does not exist, as
// long as its RestoredVolume lacks the fields from the backup. It also omits a thin volume until the
// size of its files is known.
func (m *Manager) RestoreNeeds(r Restore) (RestoreNeeds, error) {
	inventory, err := lookup.StorageInventory(m.cfg.Rows(), nil)
	if err != nil {
		return RestoreNeeds{}, err
	}

	needs := RestoreNeeds{Images: map[string]int64{}}
	for i := range r.Volumes {
		v := &r.Volumes[i]
		if !m.knowsClaim(r.Namespace, v) {
			continue
		}

		claim, _, err := m.claimFor(r.Namespace, v)
		if err != nil {
			return RestoreNeeds{}, err
		}
		kind, err := m.restoredKind(inventory, claim, v)
		if err != nil {
			return RestoreNeeds{}, err
		}

		needs.Replaces = needs.Replaces || lookup.HasVolume(m.cfg.Rows(), claim)
		needs.Required = needs.Required || kind == object.SavedReserved || kind == object.SavedThin
		size := storage.MirrorSizeFor(claim.Spec.Resources.Requests.Storage().Value())
		switch {
		case kind == object.SavedReserved:
			needs.Images[v.Claim] = size
		case kind == object.SavedThin && v.Bytes > 0:
			needs.Images[v.Claim] = min(size, v.Bytes+storage.ThinOverhead)
		case kind == object.SavedAutomatic && v.Bytes > 0:
			needs.Images[v.Claim] = v.Bytes + storage.ThinOverhead
		}
	}
	return needs, nil
}

// knowsClaim reports whether the claim of v exists, or v has the fields from which to create it.
func (m *Manager) knowsClaim(namespace string, v *RestoredVolume) bool {
	_, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: v.Claim})
	return exists || v.Size != "" || len(v.Manifest) > 0
}
