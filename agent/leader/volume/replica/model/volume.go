package model

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Volume is a PersistentVolume in a pass. Changes are written at the end of the pass.
type Volume struct {
	PV    *corev1.PersistentVolume
	Claim *corev1.PersistentVolumeClaim // shared; nil if deleted
	State *storage.VolumeState

	// Steps change these working copies, and the transaction writes them back.
	Ownership storage.Ownership       // of PV's annotations
	Replicas  []storage.VolumeReplica // of State.Replicas, or of the mirror record
	Move      *storage.VolumeMove     // of State.Move

	// These last for one pass.
	Group          *Group // its consistency group
	Used           bool   // a Pod uses it or waits for it
	ReplicasChosen bool   // its replicas have been chosen

	Covered         map[string]int64 // the space that it has for an image, by node; see ledger.Ledger.Covered
	Allocated       int64            // disk space of its primary's image
	ThinSpace       int64            // see cache.Cache.ThinSpace
	Promised        int64            // the space into which its directory may still grow
	GrowthBlockedBy string           // a node that has no room for its new size
}

// VolumeKey returns the key of a PersistentVolume.
func VolumeKey(name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolume, Name: name}
}

// ClaimKey returns the key of a PersistentVolumeClaim.
func ClaimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// ID returns the name of the volume's directory.
func (v *Volume) ID() string { return v.PV.Spec.CSI.VolumeHandle }

// Owner returns the node whose directory the Pods use.
func (v *Volume) Owner() string { return storage.VolumeNode(v.PV) }

// ClaimRef identifies the volume's claim, even if that was deleted.
func (v *Volume) ClaimRef() *corev1.ObjectReference { return v.PV.Spec.ClaimRef }

// ClaimName returns the NAMESPACE/NAME of the volume's claim.
func (v *Volume) ClaimName() string { return ClaimNameOf(v.PV) }

// ClaimNameOf returns the NAMESPACE/NAME of a PersistentVolume's claim.
func ClaimNameOf(pv *corev1.PersistentVolume) string {
	return pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
}

// Subject returns the subject for a volume's events. This is the volume's claim if there is one,
// since users know the claim's name.
func (v *Volume) Subject() controller.Subject {
	if v.Claim != nil {
		return controller.AboutObject(v.Claim)
	}
	return controller.AboutObject(v.PV)
}

// IsComplete reports whether a replica has all data as of some time. A mirror is complete while it
// is in sync.
func IsComplete(replica storage.VolumeReplica) bool { return !replica.At.IsZero() }

// Replicated reports whether a volume has a complete replica.
func (v *Volume) Replicated() bool { return slices.ContainsFunc(v.Replicas, IsComplete) }

// ReplicaOn returns the volume's replica on a node, or nil. The result points into v.Replicas.
func (v *Volume) ReplicaOn(node string) *storage.VolumeReplica {
	return storage.ReplicaOn(v.Replicas, node)
}

// CompleteReplicaOn is like ReplicaOn, but also returns nil if the replica is incomplete.
func (v *Volume) CompleteReplicaOn(node string) *storage.VolumeReplica {
	if replica := v.ReplicaOn(node); replica != nil && IsComplete(*replica) {
		return replica
	}
	return nil
}

// AddReplica adds a node to the volume's list of replicas, unless it is listed already.
func (v *Volume) AddReplica(node string) {
	if v.ReplicaOn(node) == nil {
		v.Replicas = append(v.Replicas, storage.VolumeReplica{Node: node})
	}
}

// RemoveReplica removes a node from the volume's list of replicas.
func (v *Volume) RemoveReplica(node string) {
	v.Replicas = slices.DeleteFunc(v.Replicas, func(replica storage.VolumeReplica) bool {
		return replica.Node == node
	})
}

// ReplicaNodes returns the nodes of the replicas.
func ReplicaNodes(replicas []storage.VolumeReplica) []string {
	names := make([]string, len(replicas))
	for i, replica := range replicas {
		names[i] = replica.Node
	}
	return names
}

// SetOwner makes a node the owner of a volume, in a new generation.
func (v *Volume) SetOwner(node string) {
	storage.SetVolumeNode(v.PV, node)
	v.Ownership.Generation++
	v.Ownership.Quarantined = ""
	v.Move = nil
	v.State.MissingSince = time.Time{}
	v.RemoveReplica(node)
}

// ShortClaimNames returns the sorted names of the volumes' claims, without their namespace.
func ShortClaimNames(volumes []*Volume) []string {
	var names []string
	for _, v := range volumes {
		names = append(names, v.ClaimRef().Name)
	}
	slices.Sort(names)
	return names
}

// VolumeNames returns the sorted names of the PersistentVolumes.
func VolumeNames(volumes []*Volume) []string {
	var names []string
	for _, v := range volumes {
		names = append(names, v.PV.Name)
	}
	slices.Sort(names)
	return names
}

// HasMoveTarget reports whether a volume is moving to a known node. The move for a drain has no
// target as long as no node can take the volume.
func (v *Volume) HasMoveTarget() bool { return v.Move != nil && v.Move.To != "" }

// MoveIsStopping reports whether a move or a conversion keeps Pods from using the volume.
func (v *Volume) MoveIsStopping() bool { return v.Move != nil && v.Move.Stopping }

// Size returns the bytes in the largest replica of a volume.
func (v *Volume) Size() int64 {
	if v.Ownership.Mirrored {
		return v.Reservation()
	}

	var largest int64
	for _, replica := range v.Replicas {
		largest = max(largest, replica.Bytes)
	}
	return largest
}

// HasCopyOn reports whether a node is the volume's owner or has a replica.
func (v *Volume) HasCopyOn(node string) bool { return node == v.Owner() || v.ReplicaOn(node) != nil }
