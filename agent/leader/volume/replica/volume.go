package replica

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A volume is a PersistentVolume in a pass. Changes are written at the end of the pass.
type volume struct {
	pv    *corev1.PersistentVolume
	claim *corev1.PersistentVolumeClaim // nil if deleted
	state *storage.VolumeState

	// Steps change these working copies, and pass.putVolume writes them back.
	ownership storage.Ownership       // of pv's annotations
	replicas  []storage.VolumeReplica // of state.Replicas; for a mirrored volume, see readMirror
	move      *storage.VolumeMove     // of state.Move

	// These last for one pass.
	group          *group // its consistency group
	used           bool   // a Pod uses it or waits for it
	replicasChosen bool   // chooseReplicas has run

	covered         map[string]int64 // the space that it has for an image, by node; see ledger.Ledger.Covered
	allocated       int64            // disk space of its primary's image
	thinSpace       int64            // see cache.Cache.ThinSpace
	promised        int64            // the space into which its directory may still grow
	growthBlockedBy string           // a node that has no room for its new size
}

// readVolume decodes a PersistentVolume. It returns nil if the volume is not a built-in volume on
// one node, or if its data is being deleted.
func (c *Controller) readVolume(row *state.Row) (*volume, error) {
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if !storage.IsManaged(pv) || storage.VolumeNode(pv) == "" {
		return nil, nil
	}
	if pv.Spec.ClaimRef == nil || pv.DeletionTimestamp != nil {
		return nil, nil
	}

	volumeState, err := object.VolumeStateOf(c.term.Store, pv)
	if err != nil {
		return nil, err
	}
	claim, err := c.readBoundClaim(pv)
	if err != nil {
		return nil, err
	}

	return &volume{
		pv:        pv,
		claim:     claim,
		state:     volumeState,
		ownership: storage.OwnershipOf(pv),
		replicas:  volumeState.Replicas,
		move:      volumeState.Move,
	}, nil
}

// findVolume is like readVolume, but takes a name. It also returns nil if there is no such volume.
func (c *Controller) findVolume(name string) (*volume, error) {
	row, exists := c.term.Store.Get(volumeKey(name))
	if !exists {
		return nil, nil
	}
	return c.readVolume(row)
}

// readBoundClaim returns the claim that a volume is bound to, or nil if that claim was deleted.
func (c *Controller) readBoundClaim(pv *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	if _, released := storage.KeptUntil(pv); released {
		return nil, nil
	}

	row, exists := c.term.Store.Get(claimKey(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name))
	if !exists {
		return nil, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	if claim.Spec.VolumeName != pv.Name {
		return nil, nil // a new claim with the same name
	}
	return claim, nil
}

func volumeKey(name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolume, Name: name}
}

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// id returns the name of the volume's directory.
func (v *volume) id() string { return v.pv.Spec.CSI.VolumeHandle }

// owner returns the node whose directory the Pods use.
func (v *volume) owner() string { return storage.VolumeNode(v.pv) }

// claimRef identifies the volume's claim, even if that was deleted.
func (v *volume) claimRef() *corev1.ObjectReference { return v.pv.Spec.ClaimRef }

// claimName returns the NAMESPACE/NAME of the volume's claim.
func (v *volume) claimName() string { return claimNameOf(v.pv) }

func claimNameOf(pv *corev1.PersistentVolume) string {
	return pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
}

// subject returns the subject for a volume's events. This is the volume's claim if there is one,
// since users know the claim's name.
func (v *volume) subject() controller.Subject {
	if v.claim != nil {
		return controller.AboutObject(v.claim)
	}
	return controller.AboutObject(v.pv)
}

// isComplete reports whether a replica has all data as of some time. A mirror is complete while it
// is in sync.
func isComplete(replica storage.VolumeReplica) bool { return !replica.At.IsZero() }

// replicated reports whether a volume has a complete replica.
func (v *volume) replicated() bool { return slices.ContainsFunc(v.replicas, isComplete) }

// replicaOn returns the volume's replica on a node, or nil. The result points into v.replicas.
func (v *volume) replicaOn(node string) *storage.VolumeReplica {
	return storage.ReplicaOn(v.replicas, node)
}

// completeReplicaOn is like replicaOn, but also returns nil if the replica is incomplete.
func (v *volume) completeReplicaOn(node string) *storage.VolumeReplica {
	if replica := v.replicaOn(node); replica != nil && isComplete(*replica) {
		return replica
	}
	return nil
}

// addReplica adds a node to the volume's list of replicas, unless it is listed already.
func (v *volume) addReplica(node string) {
	if v.replicaOn(node) == nil {
		v.replicas = append(v.replicas, storage.VolumeReplica{Node: node})
	}
}

func (v *volume) removeReplica(node string) {
	v.replicas = slices.DeleteFunc(v.replicas, func(replica storage.VolumeReplica) bool {
		return replica.Node == node
	})
}

func replicaNodes(replicas []storage.VolumeReplica) []string {
	names := make([]string, len(replicas))
	for i, replica := range replicas {
		names[i] = replica.Node
	}
	return names
}

// setOwner makes a node the owner of a volume, in a new generation.
func (v *volume) setOwner(node string) {
	storage.SetVolumeNode(v.pv, node)
	v.ownership.Generation++
	v.ownership.Quarantined = ""
	v.move = nil
	v.state.MissingSince = time.Time{}
	v.removeReplica(node)
}
