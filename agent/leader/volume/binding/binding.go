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

// A Transaction binds the claims of Pods to volumes, as part of the transaction that places the Pods.
type Transaction struct {
	*controller.Term
	now     time.Time
	volumes map[state.Key]*corev1.PersistentVolume // by claim, as this transaction leaves them
	stock   *storage.Stock                         // likewise, once it was asked for
	gave    bool                                   // some of it was given away

	Ops       []*logv1.Op        // to commit with the Pods
	NewEvents []controller.Event // to record after the commit
}

// NewTransaction returns an empty transaction.
func NewTransaction(t *controller.Term, now time.Time) *Transaction {
	return &Transaction{Term: t, now: now, volumes: map[state.Key]*corev1.PersistentVolume{}}
}

// Bind binds the claims of a Pod that goes to a node, and tells the Pod which volumes it has.
// It answers false of a Pod whose claim another Pod of this transaction has just bound
// elsewhere: that one is placed again.
func (b *Transaction) Bind(pod *corev1.Pod, node string) (ready bool, err error) {
	names := core.Claims(pod)
	if len(names) == 0 {
		return true, nil
	}
	if own, err := b.ownClaims(pod); err != nil || !own {
		return false, err
	}
	told, picked := map[string]core.PodVolume{}, map[state.Key]*corev1.PersistentVolume{}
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
			v, err = b.give(key, picked[key], node)
		default:
			v, err = b.provision(key, node)
		}
		if err != nil {
			return false, err
		}
		told[name] = podVolume(v)
	}
	if err := core.SetPodVolumes(pod, told); err != nil {
		return false, err
	}
	return true, b.lease(pod)
}

// ownClaims tells whether the claims that are to go with a Pod are its own: one of the same name
// may be another's.
func (b *Transaction) ownClaims(pod *corev1.Pod) (bool, error) {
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

// volume returns the volume of a claim, nil if it has none yet.
func (b *Transaction) volume(key state.Key) (*corev1.PersistentVolume, error) {
	if v := b.volumes[key]; v != nil {
		return v, nil
	}
	claim, _, err := b.claim(key)
	if err != nil || claim.Spec.VolumeName == "" {
		return nil, err
	}
	at := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}
	row, there := b.Store.Get(at)
	if !there {
		return nil, &state.ConflictError{Key: at} // the view has yet to hear of it
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if v.Spec.ClaimRef == nil || claimKeyOf(v) != key {
		return nil, &state.ConflictError{Key: at} // it belongs to another, which the view has yet to hear of
	}
	b.volumes[key] = v
	return v, nil
}

func (b *Transaction) claim(key state.Key) (*corev1.PersistentVolumeClaim, uint64, error) {
	row, there := b.Store.Get(key)
	if !there {
		return nil, 0, &state.ConflictError{Key: key}
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	return claim, row.Version, err
}

// provision makes a volume on a node for a claim that has none.
func (b *Transaction) provision(key state.Key, node string) (*corev1.PersistentVolume, error) {
	claim, version, err := b.claim(key)
	if err != nil {
		return nil, err
	}
	v, made := newVolume(b.Term, b.stock, claim, node, b.now)
	b.volumes[key], b.NewEvents = v, append(b.NewEvents, made)
	return v, errors.Join(b.put(v, 0), b.put(claim, version))
}

func (b *Transaction) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	b.Ops = append(b.Ops, op)
	return err
}

// keptVolume returns the volume that the last claim of a name had, nil if there was none or its
// data is gone.
func keptVolume(t *controller.Term, claim state.Key) (last *corev1.PersistentVolume, err error) {
	if row, there := t.Store.Get(claim); there {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		if storage.Shared(c) {
			if stock, err := stockOf(t.Store); err != nil || stock.SkipsRetained(c) {
				return nil, err
			}
		}
	}
	for _, row := range t.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if v.Spec.ClaimRef == nil || !storage.IsOwnVolume(v) || v.DeletionTimestamp != nil || claimKeyOf(v) != claim || storage.Discarded(v) {
			continue
		}
		if last == nil || deletedAfter(v, last) {
			last = v
		}
	}
	return last, nil
}

// deletedAfter tells whether the claim of a volume was there longer than that of another.
func deletedAfter(v, other *corev1.PersistentVolume) bool {
	until, released := storage.KeptUntil(v)
	than, _ := storage.KeptUntil(other)
	return !released || until.After(than)
}
