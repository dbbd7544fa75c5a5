package ownership

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
)

// ReleaseReplicas removes spec.replicas from all managers of obj. A controller calls it when it
// changes the replica count. No client then conflicts over a value that the controller chose, and a
// client that stops applying the field does not reset it. The previous entries are not modified.
func ReleaseReplicas(obj metav1.Object) { ReleaseReplicasAt(obj, "spec", "replicas") }

// ReleaseReplicasAt is like ReleaseReplicas for a replica count at another path.
func ReleaseReplicasAt(obj metav1.Object, names ...string) {
	var path fieldpath.Path
	for _, name := range names {
		path = append(path, fieldpath.PathElement{FieldName: &name})
	}
	replicas := fieldpath.NewSet(path)
	var entries []metav1.ManagedFieldsEntry
	for _, e := range obj.GetManagedFields() {
		if fields := parseFields(&e); fields != nil && !fields.Intersection(replicas).Empty() {
			fields = fields.Difference(replicas)
			if fields.Empty() {
				continue
			}
			if raw, err := fields.ToJSON(); err == nil {
				e.FieldsV1 = metav1.NewFieldsV1(string(raw))
			}
		}
		entries = append(entries, e)
	}
	obj.SetManagedFields(entries)
}

// RecordScaleTime sets the time of the entry that manages the replica count through the scale
// subresource. Kubernetes' scale handler does not record it.
func RecordScaleTime(obj metav1.Object, now time.Time) {
	entries := slices.Clone(obj.GetManagedFields())
	for i := range entries {
		if entries[i].Subresource == "scale" {
			entries[i].Time = &metav1.Time{Time: now.UTC().Truncate(time.Second)}
		}
	}
	obj.SetManagedFields(entries)
}
