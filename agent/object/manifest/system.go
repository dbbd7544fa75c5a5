package manifest

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// NewSystemFields returns the metadata that the cluster gives a new object.
func NewSystemFields(uid string, now time.Time) metav1.Object {
	return &metav1.ObjectMeta{UID: types.UID(uid), Generation: 1, CreationTimestamp: metav1.NewTime(now.UTC().Truncate(time.Second))}
}

// KeepSystemFields copies the metadata that only the cluster sets from old to next.
func KeepSystemFields(next, old metav1.Object) {
	next.SetUID(old.GetUID())
	next.SetResourceVersion(old.GetResourceVersion())
	next.SetGeneration(old.GetGeneration())
	next.SetCreationTimestamp(old.GetCreationTimestamp())
	next.SetDeletionTimestamp(old.GetDeletionTimestamp())
	next.SetDeletionGracePeriodSeconds(old.GetDeletionGracePeriodSeconds())
	next.SetSelfLink("")
}
