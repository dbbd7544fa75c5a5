package statefulset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/consensus/state"
)

// releaseClaims deletes the claims of the Pods that a scale-down removes, if the retention policy
// requires it. As in Kubernetes, the Pod first becomes the owner of its claims, and only owned
// claims are deleted. Claims that an earlier scale-down retained are therefore not affected.
func (u *update) releaseClaims() error {
	policy := u.set.Spec.PersistentVolumeClaimRetentionPolicy
	deleteOnScale := policy != nil && policy.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
	for _, row := range u.Store.List(object.KindPersistentVolumeClaim, u.set.Namespace, "") {
		ordinal, ours := apps.OrdinalOfClaim(u.set, row.Key.Name)
		if !ours || u.strategy.inRange(ordinal) {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		pod := u.Cache.Pods[state.Key{Kind: object.KindPod, Namespace: u.set.Namespace, Name: podName(u.set, ordinal)}]
		switch owner := podOwner(claim); {
		case owner != "" && !deleteOnScale:
			setPodOwner(claim, nil)
			err = u.out.Put(claim, row.Version)
		case owner != "" && (pod == nil || pod.Uid != owner):
			err = u.discard(row)
		case owner == "" && deleteOnScale && pod != nil && slices.ContainsFunc(u.step.remove, func(r removal) bool { return r.pod == pod }):
			setPodOwner(claim, pod)
			err = u.out.Put(claim, row.Version)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (u *update) discard(claim *state.Row) error {
	ops, err := object.DiscardClaim(u.Store.Get, claim, u.now)
	if err != nil {
		return err
	}
	u.out.Ops = append(u.out.Ops, ops...)
	u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "ClaimDeleted",
		"deleted persistentvolumeclaim %s after scaling down; its data is kept for up to seven days "+
			"unless the disk is nearly full; run \"skein volume undelete\" to restore it", claim.Key.Name)
	return nil
}

// podOwner returns the UID of the Pod whose deletion also deletes the claim, or "" if the claim is
// retained.
func podOwner(claim *corev1.PersistentVolumeClaim) string {
	for _, ref := range claim.OwnerReferences {
		if ref.Kind == object.KindPod {
			return string(ref.UID)
		}
	}
	return ""
}

// setPodOwner marks a claim to be deleted together with pod. If pod is nil, the claim is retained.
func setPodOwner(claim *corev1.PersistentVolumeClaim, pod *cache.Pod) {
	claim.OwnerReferences = slices.DeleteFunc(claim.OwnerReferences, func(ref metav1.OwnerReference) bool { return ref.Kind == object.KindPod })
	if pod != nil {
		claim.OwnerReferences = append(claim.OwnerReferences, metav1.OwnerReference{APIVersion: "v1", Kind: object.KindPod, Name: pod.Key.Name, UID: types.UID(pod.Uid)})
	}
}
