// Package binding binds claims to volumes and manages the lifecycle of PersistentVolumes. The
// scheduler calls it, because a claim is bound in the same transaction that places its first Pod.
package binding

import (
	"errors"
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
	*controller.Term
	now           time.Time
	volumes       map[state.Key]*corev1.PersistentVolume // by claim, including this transaction's changes
	inventory     *storage.Inventory                     // includes this transaction's changes; loaded on first use
	inventoryUsed bool                                   // a volume from inventory was bound

	Ops       []*logv1.Op        // to commit with the Pods
	NewEvents []controller.Event // to record after the commit
}

// NewTransaction returns an empty transaction.
func NewTransaction(t *controller.Term, now time.Time) *Transaction {
	return &Transaction{Term: t, now: now, volumes: map[state.Key]*corev1.PersistentVolume{}}
}

// Bind binds the claims of a Pod that is being placed on node, and records the volumes in the Pod.
// It returns false if the Pod must be scheduled again, for example because another Pod in this
// transaction has just bound one of the claims on a different node.
func (b *Transaction) Bind(pod *corev1.Pod, node string) (ready bool, err error) {
	names := core.Claims(pod)
	if len(names) == 0 {
		return true, nil
	}
	if own, err := b.ownsClaims(pod); err != nil || !own {
		return false, err
	}
	podVolumes := core.PodVolumes{}
	picked := map[state.Key]*corev1.PersistentVolume{}
	for _, name := range names {
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name}
		v, err := b.volume(key)
		if err != nil {
			return false, err
		}
		if v == nil {
			if ready, err := b.pick(key, node, picked); err != nil || !ready {
				return false, err
			}
			continue
		}
		s, err := object.VolumeStateOf(b.Store, v)
		if err != nil || s.Missing() || s.Move != nil && s.Move.Stopping || !b.reaches(node, v) {
			return false, err
		}
	}
	for _, name := range names {
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name}
		v := b.volumes[key]
		switch {
		case v != nil:
			err = b.pin(v, node)
		case picked[key] != nil:
			v, err = b.bindPicked(key, picked[key], node)
		default:
			v, err = b.provision(key, node)
		}
		if err != nil {
			return false, err
		}
		claim, _, err := b.claim(key)
		if err != nil {
			return false, err
		}
		bound := podVolume(v)
		// Only a lease guarantees that the Pod has stopped on a lost node.
		_, automatic := storage.FailoverAfter(claim)
		bound.Leased = automatic && b.Format() >= storage.FormatVolumeCopies
		podVolumes[name] = bound
	}
	return true, core.SetPodVolumes(pod, podVolumes)
}

// ownsClaims reports whether a Pod controls the claims of its ephemeral volumes. An unrelated claim
// may have the same name.
func (b *Transaction) ownsClaims(pod *corev1.Pod) (bool, error) {
	for i := range pod.Spec.Volumes {
		if pod.Spec.Volumes[i].Ephemeral == nil {
			continue
		}
		claim, _, err := b.claim(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: core.ClaimOf(pod, &pod.Spec.Volumes[i])})
		if err != nil || !metav1.IsControlledBy(claim, pod) {
			return false, err
		}
	}
	return true, nil
}

// volume returns the volume of a claim, or nil if it is unbound.
func (b *Transaction) volume(key state.Key) (*corev1.PersistentVolume, error) {
	if v := b.volumes[key]; v != nil {
		return v, nil
	}
	claim, _, err := b.claim(key)
	if err != nil || claim.Spec.VolumeName == "" {
		return nil, err
	}
	volumeKey := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}
	row, ok := b.Store.Get(volumeKey)
	if !ok {
		return nil, &state.ConflictError{Key: volumeKey} // the view is stale
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if v.Spec.ClaimRef == nil || claimKeyOf(v) != key {
		return nil, &state.ConflictError{Key: volumeKey} // bound to another claim; the view is stale
	}
	b.volumes[key] = v
	return v, nil
}

func (b *Transaction) claim(key state.Key) (*corev1.PersistentVolumeClaim, uint64, error) {
	row, ok := b.Store.Get(key)
	if !ok {
		return nil, 0, &state.ConflictError{Key: key}
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	return claim, row.Version, err
}

// provision creates a volume on a node for an unbound claim.
func (b *Transaction) provision(key state.Key, node string) (*corev1.PersistentVolume, error) {
	claim, version, err := b.claim(key)
	if err != nil {
		return nil, err
	}
	v, event := newVolume(b.Term, b.inventory, claim, node, b.now)
	b.volumes[key] = v
	b.NewEvents = append(b.NewEvents, event)
	return v, errors.Join(b.put(v, 0), b.put(claim, version))
}

func (b *Transaction) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	b.Ops = append(b.Ops, op)
	return err
}

// retainedVolume returns the volume of the most recent claim with this name. It returns nil if
// there was no such claim or the volume's data is deleted.
func retainedVolume(t *controller.Term, claim state.Key) (last *corev1.PersistentVolume, err error) {
	if row, ok := t.Store.Get(claim); ok {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		if storage.Shared(c) {
			if inventory, err := loadInventory(t); err != nil || inventory.SkipsRetained(c) {
				return nil, err
			}
		}
	}
	for _, row := range t.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if v.Spec.ClaimRef == nil || !storage.IsManaged(v) || v.DeletionTimestamp != nil || claimKeyOf(v) != claim || storage.Discarded(v) {
			continue
		}
		if last == nil || deletedAfter(v, last) {
			last = v
		}
	}
	return last, nil
}

// deletedAfter reports whether v's claim was deleted after other's.
func deletedAfter(v, other *corev1.PersistentVolume) bool {
	until, released := storage.KeptUntil(v)
	otherUntil, _ := storage.KeptUntil(other)
	return !released || until.After(otherUntil)
}
