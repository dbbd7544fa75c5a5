package statefulset

import (
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// syncClaims proposes creating the missing claims of an ordinal and expanding the existing claims.
// It reports whether all claims will exist after the step; a quota, LimitRange or webhook may hold
// some back. Unless their template names one, the claims have no owner, so they
// outlive their Pod and the StatefulSet.
func (u *update) syncClaims(ordinal int) (allExist bool, err error) {
	allExist = true
	for i := range u.set.Spec.VolumeClaimTemplates {
		template := &u.set.Spec.VolumeClaimTemplates[i]
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: u.set.Namespace, Name: apps.ClaimName(template.Name, podName(u.set, ordinal))}
		row, exists := u.Store.Get(key)
		if !exists {
			labels := maps.Clone(template.Labels)
			if labels == nil {
				labels = map[string]string{}
			}
			maps.Copy(labels, u.set.Spec.Selector.MatchLabels)
			claim := &corev1.PersistentVolumeClaim{
				ObjectMeta: metav1.ObjectMeta{
					Name: key.Name, Namespace: key.Namespace, UID: types.UID(u.UID()), CreationTimestamp: controller.Stamp(u.now), Generation: 1,
					Labels: labels, Annotations: object.InheritedAnnotations(template.Annotations), OwnerReferences: template.OwnerReferences, Finalizers: template.Finalizers,
				},
				Spec:   *template.Spec.DeepCopy(),
				Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending},
			}
			claim, admitted := u.out.Admission.Object(claim, "statefulset-controller").(*corev1.PersistentVolumeClaim)
			if !admitted {
				allExist = false
				continue
			}
			allowed, err := u.putClaim(claim, 0)
			if err != nil {
				return false, err
			}
			allExist = allExist && allowed
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return false, err
		}
		if claim.DeletionTimestamp != nil {
			continue
		}
		want := template.Spec.Resources.Requests[corev1.ResourceStorage]
		cur := claim.Spec.Resources.Requests[corev1.ResourceStorage]
		grows := want.Cmp(cur) > 0
		hasPodOwner := podOwner(claim) != ""
		if grows {
			claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: want}
			claim.Generation++
		}

		setPodOwner(claim, nil)
		if !grows && !hasPodOwner {
			continue
		}
		allowed, err := u.putClaim(claim, row.Version)
		if err != nil {
			return false, err
		}
		if grows && allowed {
			u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "ClaimGrows", "expanding persistentvolumeclaim %s from %s to %s", key.Name, cur.String(), want.String())
		}
	}
	return allExist, nil
}

// quotaRetryInterval is how often a claim is retried after a quota or LimitRange rejected it.
const quotaRetryInterval = 5 * time.Second

// putClaim proposes a claim unless a quota or LimitRange in its namespace rejects it.
func (u *update) putClaim(claim *corev1.PersistentVolumeClaim, expect uint64) (allowed bool, err error) {
	op, err := object.Put(claim, expect)
	if err != nil {
		return false, err
	}
	ranges, _ := u.Cache.Limits(claim.Namespace)
	why := quota.ForbidClaim(claim, ranges)
	if why == "" {
		all := append(slices.Clip(u.claimed), op)
		guards, err := store.CheckCounts(u.Store, all)
		var refused *store.Error
		switch {
		case err == nil:
			u.claimed = all
			u.guards = guards
			u.out.Ops = append(u.out.Ops, op)
			return true, nil
		case !errors.As(err, &refused):
			return false, err
		}
		why = refused.Why
	}
	u.out.RequeueIn(quotaRetryInterval)
	if u.forbidden == "" {
		u.forbidden = "persistentvolumeclaim " + claim.Name + " is blocked: " + why
		u.out.AddEvent(u.out.About, corev1.EventTypeWarning, "FailedCreate", "%s", u.forbidden)
	}
	return false, nil
}

// staleDataAge is how long a volume's data must have been unused for its reuse to be reported in an
// Event.
const staleDataAge = 10 * time.Minute

// reportStaleData emits an event if the new Pod of an ordinal reuses old data.
func (u *update) reportStaleData(ordinal int) error {
	for i := range u.set.Spec.VolumeClaimTemplates {
		name := apps.ClaimName(u.set.Spec.VolumeClaimTemplates[i].Name, podName(u.set, ordinal))
		v, err := u.volumeOf(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: u.set.Namespace, Name: name})
		if err != nil {
			return err
		}
		if v == nil {
			continue
		}
		if at, unused := storage.VolumeLastUsed(v); unused && u.now.Sub(at) > staleDataAge {
			u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "OldData", "pod %s reuses the data of persistentvolumeclaim %s, %s", podName(u.set, ordinal), name, storage.LastUsedText(v, u.now))
		}
	}
	return nil
}

// volumeOf returns the volume bound to a claim, or nil.
func (u *update) volumeOf(claim state.Key) (*corev1.PersistentVolume, error) {
	row, ok := u.Store.Get(claim)
	if !ok {
		return nil, nil
	}
	c, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	if row, ok = u.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: c.Spec.VolumeName}); !ok {
		return nil, nil
	}
	return object.Decode[corev1.PersistentVolume](row)
}
