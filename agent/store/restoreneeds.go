package store

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// RestoreNeeds describes the disk space that a restore reserves.
type RestoreNeeds struct {
	Images   map[string]int64 // the sizes of the mirrored volumes, by claim
	Replaces bool             // one of the claims already has a volume
}

// RestoreNeeds returns what BindRestored would need now. It omits a claim that does not exist, as
// long as its RestoredVolume lacks the fields from the backup.
func (s *Store) RestoreNeeds(r Restore) (RestoreNeeds, error) {
	inventory, err := s.storageInventory(nil)
	if err != nil {
		return RestoreNeeds{}, err
	}

	needs := RestoreNeeds{Images: map[string]int64{}}
	for i := range r.Volumes {
		v := &r.Volumes[i]
		_, exists := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: r.Namespace, Name: v.Claim})
		if !exists && v.Size == "" && len(v.Manifest) == 0 {
			continue
		}

		claim, _, err := s.claimFor(r.Namespace, v)
		if err != nil {
			return RestoreNeeds{}, err
		}
		mirrored, err := s.restoresMirrored(inventory, claim, v)
		if err != nil {
			return RestoreNeeds{}, err
		}

		needs.Replaces = needs.Replaces || s.hasVolume(claim)
		if mirrored {
			needs.Images[v.Claim] = storage.MirrorSizeFor(claim.Spec.Resources.Requests.Storage().Value())
		}
	}
	return needs, nil
}
