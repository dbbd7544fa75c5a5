package migrate

import (
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ownership"
)

// appliedKinds are the kinds that users could write before format 12.
var appliedKinds = strings.Fields(`AddressPool ClusterRole ClusterRoleBinding ConfigMap CronJob DaemonSet Deployment
	EndpointSlice Endpoints HorizontalPodAutoscaler Job LimitRange Namespace NetworkPolicy PersistentVolume
	PersistentVolumeClaim Pod PodDisruptionBudget PriorityClass ReplicaSet ReplicationController ResourceQuota Role
	RoleBinding Secret Service ServiceAccount StatefulSet StorageClass`)

// mergeManifestManagers gives an object one entry in managedFields for "skein apply". Formats before 12
// had one for each user and command, such as "anna (skein apply)".
func mergeManifestManagers(c *conversion) error {
	entries := c.obj.GetManagedFields()
	if !slices.ContainsFunc(entries, isNamedAfterUser) {
		return nil
	}

	var latest metav1.ManagedFieldsEntry
	var others []metav1.ManagedFieldsEntry
	union := fieldpath.NewSet()
	for _, e := range entries {
		isMerged := e.Operation == metav1.ManagedFieldsOperationApply && e.Manager == object.ManagerApply
		if !isMerged && !isNamedAfterUser(e) {
			others = append(others, e)
			continue
		}

		fields := fieldpath.NewSet()
		if err := fields.FromJSON(strings.NewReader(e.FieldsV1.GetRawString())); err != nil {
			return fmt.Errorf("read the fields of manager %q: %w", e.Manager, err)
		}
		union = union.Union(fields)
		latest = e
	}

	raw, err := union.ToJSON()
	if err != nil {
		return err
	}
	if latest.Manager != object.ManagerApply {
		setAnnotation(c.obj, object.AnnotationAppliedBy, latest.Manager)
	}
	latest.Manager = object.ManagerApply
	latest.FieldsV1 = metav1.NewFieldsV1(string(raw))

	c.obj.SetManagedFields(slices.Insert(others, 0, latest))
	c.changed = true
	return nil
}

func isNamedAfterUser(e metav1.ManagedFieldsEntry) bool {
	return e.Operation == metav1.ManagedFieldsOperationApply && e.FieldsV1 != nil && ownership.IsCommand(e.Manager)
}
