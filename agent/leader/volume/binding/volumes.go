package binding

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// claimKeyOf returns the key of the claim that a volume refers to. ClaimRef must be set.
func claimKeyOf(pv *corev1.PersistentVolume) state.Key {
	return claimKey(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
}

// loadInventory reads the StorageClasses and volumes available to claims.
func loadInventory(term *controller.Term) (*storage.Inventory, error) {
	inventory := &storage.Inventory{
		Classes: map[string]*storagev1.StorageClass{},
		Volumes: map[string]*corev1.PersistentVolume{},
	}

	for _, row := range term.Store.List(object.KindStorageClass, "", "") {
		class, err := object.Decode[storagev1.StorageClass](row)
		if err != nil {
			return nil, err
		}
		inventory.Classes[class.Name] = class
	}

	for _, row := range term.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		inventory.Volumes[pv.Name] = pv
	}
	return inventory, nil
}

// podVolume returns the description of a volume that is stored in a Pod.
func podVolume(pv *corev1.PersistentVolume) core.PodVolume {
	if manual := storage.Manual(pv); manual != nil {
		return core.PodVolume{ID: pv.Name, Manual: manual}
	}

	ownership := storage.OwnershipOf(pv)
	return core.PodVolume{
		ID:          pv.Spec.CSI.VolumeHandle,
		New:         ownership.New,
		Generation:  ownership.Generation,
		Quarantined: ownership.Quarantined,
		Mirrored:    ownership.Mirrored,
	}
}

// newVolume returns a new volume for a claim and binds the claim to it.
func newVolume(
	term *controller.Term,
	inventory *storage.Inventory,
	claim *corev1.PersistentVolumeClaim,
	node string,
	kind volumeKind,
	now time.Time,
) (*corev1.PersistentVolume, []controller.Event) {
	pv := storage.ProvisionedVolume{
		Claim: claim,
		Node:  node,
		UID:   term.UID(),
		Now:   controller.Stamp(now),
	}.Object()
	if class := inventory.Classes[inventory.ClassOf(claim)]; class != nil {
		pv.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
	}
	if class := inventory.Classes[inventory.BindingClass(claim)]; class != nil {
		pv.Spec.StorageClassName = class.Name
		claim.Spec.StorageClassName = &class.Name
	}

	storage.SetOwnership(pv, storage.Ownership{
		Generation: 1,
		New:        true,
		Mirrored:   kind.mirrored,
		Thin:       kind.thin,
		DeviceSize: kind.deviceSize,
	})
	if kind.notMirrored != "" {
		storage.SetNotMirrored(pv, kind.notMirrored)
	}
	storage.BindClaim(claim, pv)
	return pv, provisionedEvents(claim, node, kind)
}

// provisionedEvents returns the events of a claim that has just been bound to a new volume.
func provisionedEvents(claim *corev1.PersistentVolumeClaim, node string, kind volumeKind) []controller.Event {
	text := "created volume " + claim.Spec.VolumeName + " on " + node
	created := claimEvent(claim, corev1.EventTypeNormal, "ProvisioningSucceeded", text)
	if storage.Shared(claim) && (!kind.mirrored || kind.automatic) {
		text += ": " + storage.LocalSharedWarning(claim)
		created = claimEvent(claim, corev1.EventTypeWarning, "ProvisionedLocally", text)
	}
	if kind.notMirrored == "" {
		return []controller.Event{created}
	}

	eventType := corev1.EventTypeWarning
	if kind.intended {
		eventType = corev1.EventTypeNormal
	}
	note := claimEvent(claim, eventType, "NotMirrored", "the claim got a directory instead of a mirrored volume: "+kind.notMirrored)
	return []controller.Event{created, note}
}

func claimEvent(claim *corev1.PersistentVolumeClaim, eventType, reason, text string) controller.Event {
	return controller.NewEvent(controller.AboutObject(claim), eventType, reason, text)
}

// boundEvent returns the event for a match that is about to be bound.
func boundEvent(match storage.Match) controller.Event {
	text := "bound to persistentvolume " + match.Volume.Name
	if storage.HoldsEarlierData(match.Volume, match.Claim) {
		text += ", which has the data of the previous claim with this name"
	}
	return claimEvent(match.Claim, corev1.EventTypeNormal, "Bound", text)
}

// keepsClaimData reports whether a volume has the data of a claim, and that data is not being
// deleted.
func keepsClaimData(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef != nil && pv.DeletionTimestamp == nil && !storage.Discarded(pv)
}

// retainedVolume returns the volume of the most recent claim with this name. It returns nil if
// there was no such claim or the volume's data is deleted.
func retainedVolume(term *controller.Term, claim state.Key) (*corev1.PersistentVolume, error) {
	if skips, err := skipsRetained(term, claim); err != nil || skips {
		return nil, err
	}

	var latest *corev1.PersistentVolume
	for _, row := range term.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if !storage.IsManaged(pv) || !keepsClaimData(pv) || claimKeyOf(pv) != claim {
			continue
		}
		if latest == nil || deletedAfter(pv, latest) {
			latest = pv
		}
	}
	return latest.DeepCopy(), nil
}

// skipsRetained is [storage.Inventory.SkipsRetained] for a stored claim. It loads the inventory
// only for a shared claim.
func skipsRetained(term *controller.Term, key state.Key) (bool, error) {
	row, exists := term.Store.Get(key)
	if !exists {
		return false, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || !storage.Shared(claim) {
		return false, err
	}

	inventory, err := loadInventory(term)
	if err != nil {
		return false, err
	}
	return inventory.SkipsRetained(claim), nil
}

// deletedAfter reports whether pv's claim was deleted after other's.
func deletedAfter(pv, other *corev1.PersistentVolume) bool {
	until, released := storage.KeptUntil(pv)
	otherUntil, _ := storage.KeptUntil(other)
	return !released || until.After(otherUntil)
}
