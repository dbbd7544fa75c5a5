package removal

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// deleteClaims releases the claims of a deleted StatefulSet if its retention policy requires that.
func (p *Planner) deleteClaims(owner *state.Row) ([]*logv1.Op, error) {
	if owner.Key.Kind != object.KindStatefulSet {
		return nil, nil
	}
	set, err := object.Decode[appsv1.StatefulSet](owner)
	if err != nil || !apps.DeletesClaims(set) {
		return nil, err
	}
	var out []*logv1.Op
	for _, row := range p.Rows().List(object.KindPersistentVolumeClaim, set.Namespace, "") {
		if _, owned := apps.OrdinalOfClaim(set, row.Key.Name); !owned {
			continue
		}
		ops, err := object.DiscardClaim(p.Rows().Get, row, p.Now())
		if err != nil {
			return nil, err
		}
		out = append(out, ops...)
	}
	return out, nil
}

// deleteManual deletes a user-created PersistentVolume but not its files. A bound volume is removed
// only once its claim is gone.
func (p *Planner) deleteManual(v *corev1.PersistentVolume, row *state.Row) (*logv1.Op, error) {
	if v.Status.Phase != corev1.VolumeBound {
		return object.Remove(row, p.Now()), nil
	}
	v.DeletionTimestamp = &metav1.Time{Time: p.Now().UTC().Truncate(1e9)}
	return object.Put(v, row.Version)
}

// deleteClaim deletes a claim immediately if no Pod uses it. Otherwise it marks the claim, which is
// then deleted after the last such Pod is gone.
func (p *Planner) deleteClaim(row *state.Row) (*logv1.Op, error) {
	user, err := p.podUsingClaim(row.Key)
	if err != nil {
		return nil, err
	}
	if user == "" {
		return object.Remove(row, p.Now()), nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.DeletionTimestamp != nil {
		return nil, err
	}
	claim.DeletionTimestamp = &metav1.Time{Time: p.Now().UTC().Truncate(1e9)}
	return object.Put(claim, row.Version)
}

// podUsingClaim returns the name of a scheduled, unfinished Pod that uses the claim, or "".
func (p *Planner) podUsingClaim(claim state.Key) (string, error) {
	for _, row := range p.Rows().List(object.KindPod, claim.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return "", err
		}
		if pod.Spec.NodeName != "" && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), claim.Name) {
			return pod.Name, nil
		}
	}
	return "", nil
}

// deleteVolume discards the data of a released PersistentVolume. The data is still retained for a
// while, but only a claim that names the volume can bind to it. If grace is 0, the data is deleted
// immediately, and the leader removes the PersistentVolume once the node has deleted the data.
func (p *Planner) deleteVolume(row *state.Row, grace int64) (*logv1.Op, error) {
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || v.DeletionTimestamp != nil {
		return nil, err
	}
	if storage.IsManual(v) {
		return p.deleteManual(v, row)
	}
	if _, released := storage.KeptUntil(v); !released {
		hint := ""
		if ref := v.Spec.ClaimRef; ref != nil {
			hint = "delete the claim first: \"skein delete pvc " + ref.Name + " -n " + ref.Namespace + "\""
		}
		return nil, reject.Errorf(reject.Refused, hint, "persistentvolume %q is bound to a claim; nothing was changed", v.Name)
	}
	retained := storage.Retained(v)
	switch {
	case grace == 0:
		storage.ExpireVolume(v, p.Now())
	case storage.Discarded(v) && !retained:
		return nil, nil // already discarded; keep its expiry
	default:
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete // Retain would prevent expiry
		storage.DiscardVolume(v, p.Now().Add(storage.KeepDeleted))
	}
	return object.Put(v, row.Version)
}
