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

// releaseClaims gives up the claims of Pods that went as fewer replicas are wanted, if the
// StatefulSet asks for that. A claim names the Pod with which it goes as its owner, as Kubernetes
// has it: one that was kept at an earlier scaling stays.
func (u *update) releaseClaims() error {
	policy := u.set.Spec.PersistentVolumeClaimRetentionPolicy
	drops := policy != nil && policy.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
	for _, row := range u.Store.List(object.KindPersistentVolumeClaim, u.set.Namespace, "") {
		ordinal, ours := apps.OrdinalOfClaim(u.set, row.Key.Name)
		if !ours || u.strategy.wants(ordinal) {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		pod := u.Cache.Pods[state.Key{Kind: object.KindPod, Namespace: u.set.Namespace, Name: podName(u.set, ordinal)}]
		switch owner := goesWith(claim); {
		case owner != "" && !drops:
			setGoesWith(claim, nil)
			err = u.out.Put(claim, row.Version)
		case owner != "" && (pod == nil || pod.Uid != owner):
			err = u.discard(row)
		case owner == "" && drops && pod != nil && slices.ContainsFunc(u.step.remove, func(r removal) bool { return r.pod == pod }):
			setGoesWith(claim, pod)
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
		"deleted persistentvolumeclaim %s, as fewer replicas are wanted; its data is kept for seven days unless its disk is nearly full, and \"skein volume undelete\" brings it back", claim.Key.Name)
	return nil
}

// goesWith returns the uid of the Pod with which a claim goes, "" if it stays.
func goesWith(claim *corev1.PersistentVolumeClaim) string {
	for _, ref := range claim.OwnerReferences {
		if ref.Kind == object.KindPod {
			return string(ref.UID)
		}
	}
	return ""
}

// setGoesWith has a claim go with a Pod; nil: it stays.
func setGoesWith(claim *corev1.PersistentVolumeClaim, pod *cache.Pod) {
	claim.OwnerReferences = slices.DeleteFunc(claim.OwnerReferences, func(ref metav1.OwnerReference) bool { return ref.Kind == object.KindPod })
	if pod != nil {
		claim.OwnerReferences = append(claim.OwnerReferences, metav1.OwnerReference{APIVersion: "v1", Kind: object.KindPod, Name: pod.Key.Name, UID: types.UID(pod.Uid)})
	}
}
