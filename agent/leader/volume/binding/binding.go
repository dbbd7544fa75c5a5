// Package binding binds claims to volumes and manages the lifecycle of PersistentVolumes. The
// scheduler calls it, because a claim is bound in the same transaction that places its first Pod.
package binding

import (
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Transaction binds Pods' claims to volumes, as part of the transaction that places the Pods.
type Transaction struct {
	term *controller.Term
	now  time.Time

	// Unlike the store, these include this transaction's changes.
	volumes       map[state.Key]*corev1.PersistentVolume // by claim
	inventory     *storage.Inventory                     // loaded by the first call to pick
	inventoryUsed bool                                   // a volume from inventory was bound

	Ops       []*logv1.Op        // to commit with the Pods
	NewEvents []controller.Event // to record after the commit
}

// picks holds the user-created volumes that were chosen for one Pod's unbound claims, by claim.
type picks map[state.Key]*corev1.PersistentVolume

// NewTransaction returns an empty transaction.
func NewTransaction(term *controller.Term, now time.Time) *Transaction {
	return &Transaction{term: term, now: now, volumes: map[state.Key]*corev1.PersistentVolume{}}
}

// Bind binds the claims of a Pod that is being placed on node, and records the volumes in the Pod.
// It returns false if the Pod must be scheduled again, for example because another Pod in this
// transaction has just bound one of the claims on a different node.
func (tx *Transaction) Bind(pod *corev1.Pod, node string) (ready bool, err error) {
	names := core.Claims(pod)
	if len(names) == 0 {
		return true, nil
	}
	if owns, err := tx.ownsClaims(pod); err != nil || !owns {
		return false, err
	}

	// Check all claims before binding any, so that a Pod that is not ready changes nothing.
	picked := picks{}
	for _, name := range names {
		ready, err := tx.prepareClaim(claimKey(pod.Namespace, name), node, picked)
		if err != nil || !ready {
			return false, err
		}
	}

	kinds, err := tx.chooseKinds(pod, node, picked)
	if err != nil {
		return false, err
	}

	podVolumes := core.PodVolumes{}
	for _, name := range names {
		key := claimKey(pod.Namespace, name)
		bound, err := tx.bindClaim(key, node, picked, kinds[key])
		if err != nil {
			return false, err
		}
		podVolumes[name] = bound
	}
	return true, core.SetPodVolumes(pod, podVolumes)
}

// ownsClaims reports whether a Pod controls the claims of its ephemeral volumes. An unrelated claim
// may have the same name.
func (tx *Transaction) ownsClaims(pod *corev1.Pod) (bool, error) {
	for i := range pod.Spec.Volumes {
		volume := &pod.Spec.Volumes[i]
		if volume.Ephemeral == nil {
			continue
		}

		claim, _, err := tx.readClaim(claimKey(pod.Namespace, core.ClaimOf(pod, volume)))
		if err != nil || !metav1.IsControlledBy(claim, pod) {
			return false, err
		}
	}
	return true, nil
}

// prepareClaim reports whether a Pod on node can use a claim now. It may add to picked.
func (tx *Transaction) prepareClaim(key state.Key, node string, picked picks) (ready bool, err error) {
	pv, err := tx.boundVolume(key)
	if err != nil {
		return false, err
	}
	if pv == nil {
		return tx.pick(key, node, picked)
	}

	volumeState, err := object.VolumeStateOf(tx.term.Store, pv)
	if err != nil {
		return false, err
	}
	leaving := volumeState.Move != nil && volumeState.Move.Stopping
	if leaving || volumeState.Missing() || volumeState.Reverting() {
		return false, nil
	}
	return tx.reaches(node, pv), nil
}

// pick chooses a user-created volume for an unbound claim, among the volumes that node can reach.
// If no volume matches the claim, pick chooses nothing and a new volume is provisioned. It returns
// false if all matching volumes have just been bound to other claims.
func (tx *Transaction) pick(key state.Key, node string, picked picks) (ready bool, err error) {
	claim, _, err := tx.readClaim(key)
	if err != nil {
		return false, err
	}

	retained, err := retainedVolume(tx.term, key)
	if err != nil {
		return false, err
	}
	if retained != nil {
		return false, &state.ConflictError{Key: key} // the claim is about to be rebound to it
	}

	if tx.inventory == nil {
		tx.inventory, err = loadInventory(tx.term)
		if err != nil {
			return false, err
		}
	}

	offer := tx.inventory.Offer(claim)
	blocked := offer.WaitReason != ""
	if blocked && tx.inventoryUsed {
		return false, nil // another Pod in this transaction took the volume
	}
	bindsWithoutPod := offer.Immediate && (offer.Found != nil || len(offer.Volumes) > 0)
	if blocked || bindsWithoutPod {
		return false, &state.ConflictError{Key: key} // the view is stale
	}

	alreadyPicked := slices.Collect(maps.Values(picked))
	for _, pv := range offer.Volumes {
		if tx.reaches(node, pv) && !slices.Contains(alreadyPicked, pv) {
			picked[key] = pv
			return true, nil
		}
	}
	return len(offer.Volumes) == 0, nil
}

func (tx *Transaction) reaches(node string, pv *corev1.PersistentVolume) bool {
	tx.term.Cache.Lock()
	defer tx.term.Cache.Unlock()

	cached := tx.term.Cache.Nodes[node]
	return cached != nil && storage.Reaches(pv, node, cached.Place.Labels)
}

// bindClaim binds a claim that prepareClaim has accepted, and returns the Pod's record of it. kind
// applies if the claim gets a new volume.
func (tx *Transaction) bindClaim(key state.Key, node string, picked picks, kind volumeKind) (core.PodVolume, error) {
	var err error
	pv := tx.volumes[key]
	switch {
	case pv != nil:
		err = tx.pin(pv, node)
	case picked[key] != nil:
		pv = picked[key]
		err = tx.bindPicked(key, pv, node)
	default:
		pv, err = tx.provision(key, node, kind)
	}
	if err != nil {
		return core.PodVolume{}, err
	}

	claim, _, err := tx.readClaim(key)
	if err != nil {
		return core.PodVolume{}, err
	}
	bound := podVolume(pv)

	// Only a lease guarantees that the Pod has stopped on a lost node.
	_, automatic := storage.FailoverAfter(claim)
	bound.Leased = automatic
	return bound, nil
}

// pin ties a host directory volume to the node of its first Pod.
func (tx *Transaction) pin(pv *corev1.PersistentVolume, node string) error {
	changed := storage.Pin(pv, node)
	if !changed {
		return nil
	}
	return tx.put(pv, object.Version(pv))
}

// bindPicked binds a claim to the volume that pick chose.
func (tx *Transaction) bindPicked(key state.Key, pv *corev1.PersistentVolume, node string) error {
	claim, claimVersion, err := tx.readClaim(key)
	if err != nil {
		return err
	}

	match := storage.Match{Claim: claim, Volume: pv}
	tx.NewEvents = append(tx.NewEvents, boundEvent(match)) // before Bind replaces ClaimRef
	match.Bind()
	storage.Pin(pv, node)

	tx.volumes[key] = pv
	tx.inventoryUsed = true

	volumeErr := tx.put(pv, object.Version(pv))
	claimErr := tx.put(claim, claimVersion)
	return errors.Join(volumeErr, claimErr)
}

// provision creates a volume on a node for an unbound claim.
func (tx *Transaction) provision(key state.Key, node string, kind volumeKind) (*corev1.PersistentVolume, error) {
	claim, claimVersion, err := tx.readClaim(key)
	if err != nil {
		return nil, err
	}

	pv, events := newVolume(tx.term, tx.inventory, claim, node, kind, tx.now)
	tx.volumes[key] = pv
	tx.NewEvents = append(tx.NewEvents, events...)

	volumeErr := tx.put(pv, 0)
	claimErr := tx.put(claim, claimVersion)
	return pv, errors.Join(volumeErr, claimErr)
}

// boundVolume returns the volume of a claim, or nil if it is unbound.
func (tx *Transaction) boundVolume(key state.Key) (*corev1.PersistentVolume, error) {
	if pv := tx.volumes[key]; pv != nil {
		return pv, nil
	}

	claim, _, err := tx.readClaim(key)
	if err != nil || claim.Spec.VolumeName == "" {
		return nil, err
	}

	volumeKey := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}
	row, exists := tx.term.Store.Get(volumeKey)
	if !exists {
		return nil, &state.ConflictError{Key: volumeKey} // the view is stale
	}
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if pv.Spec.ClaimRef == nil || claimKeyOf(pv) != key {
		return nil, &state.ConflictError{Key: volumeKey} // bound to another claim; the view is stale
	}

	tx.volumes[key] = pv
	return pv, nil
}

// readClaim returns a claim as it is stored, without this transaction's changes.
func (tx *Transaction) readClaim(key state.Key) (claim *corev1.PersistentVolumeClaim, version uint64, err error) {
	row, exists := tx.term.Store.Get(key)
	if !exists {
		return nil, 0, &state.ConflictError{Key: key}
	}
	claim, err = object.Decode[corev1.PersistentVolumeClaim](row)
	return claim, row.Version, err
}

func (tx *Transaction) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	tx.Ops = append(tx.Ops, op)
	return err
}
