// Package imagerule decides whether a tag's current image may replace a digest that no longer exists.
package imagerule

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// NeedsExact reports whether another version of the image of a Pod or a workload could damage data. A
// Compose service counts even without a volume, because it may migrate the database of another service.
func NeedsExact(workload object.Object) bool {
	template, ok := object.PodTemplateOf(workload)
	if !ok {
		return false
	}
	if set, ok := workload.(*appsv1.StatefulSet); ok && len(set.Spec.VolumeClaimTemplates) > 0 {
		return true
	}

	isService := template.Meta.Annotations[object.AnnotationImageDigests] != ""
	usesNFS := slices.ContainsFunc(template.Spec.Volumes, func(v corev1.Volume) bool { return v.NFS != nil && !v.NFS.ReadOnly })
	return isService || usesNFS || object.MountsOf(nil, workload).Writable()
}
