package diagnose

import (
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// addLongFreezes recommends mirroring for the directories whose freezes approach their limit.
func (dg *Diagnoser) addLongFreezes(o *Overview) {
	if dg.Cfg.DiskUsage == nil {
		return
	}

	for _, node := range o.Nodes {
		disk, _ := dg.Cfg.DiskUsage(node.Name) // the zero value has no freezes
		for _, id := range slices.Sorted(maps.Keys(disk.Freezes)) {
			took := disk.Freezes[id]
			if took < storage.MaxFreeze/2 {
				continue
			}
			if claim := dg.convertibleClaim(node.Name, id); claim != nil {
				o.Warnings = append(o.Warnings, freezeWarning(claim, took))
			}
		}
	}
}

// convertibleClaim returns the claim of a directory on a node, or nil unless it can be mirrored.
func (dg *Diagnoser) convertibleClaim(node, id string) *corev1.PersistentVolumeClaim {
	store := dg.Cfg.Consensus.Store()
	row, exists := store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id})
	if !exists {
		return nil
	}
	volume, err := object.Shared[corev1.PersistentVolume](row)
	if err != nil || volume.Spec.ClaimRef == nil || storage.VolumeNode(volume) != node || storage.OwnershipOf(volume).Mirrored {
		return nil // addMirrors reports an error
	}

	row, exists = store.Get(backend.ClaimOf(volume))
	if !exists {
		return nil
	}
	claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName != volume.Name || core.IsEphemeralClaim(claim) {
		return nil
	}
	return claim
}

func freezeWarning(claim *corev1.PersistentVolumeClaim, took time.Duration) string {
	text := fmt.Sprintf("its Pods were frozen for %v to read it, and the limit is %v", took.Round(100*time.Millisecond), storage.MaxFreeze)
	if took >= storage.MaxFreeze {
		text = fmt.Sprintf("it could not be read within the %v for which its Pods may be frozen", storage.MaxFreeze)
	}
	return fmt.Sprintf(`persistentvolumeclaim %s/%s changes quickly: %s; a mirrored volume is replicated and backed up without a freeze, `+
		`so run "skein volume mirror %[2]s%[4]s"`, claim.Namespace, claim.Name, text, backend.ExplicitNamespaceFlag(claim.Namespace))
}
