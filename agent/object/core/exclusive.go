package core

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// AnnotationExclusiveByNamespace is set by the cluster on a Pod that got [AnnotationExclusive] from
// its Namespace instead of its template.
const AnnotationExclusiveByNamespace = "skein.dev/exclusive-by-namespace"

// CanInheritExclusive reports whether [AnnotationExclusive] on a Namespace covers a Pod that is not
// exclusive yet. It covers the Pods of StatefulSets that would wait for a lost node although they
// have no data that outlives them. A template opts out by keeping its Pods running when isolated.
func CanInheritExclusive(p *corev1.Pod) bool {
	hasData := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil || v.NFS != nil || v.HostPath != nil
	})
	return StaysWithNode(p) && !hasData && p.Annotations[AnnotationWhenIsolated] != IsolatedKeep
}

// InheritExclusive makes a new Pod of an exclusive Namespace exclusive, if the setting covers it. An
// existing Pod must not be changed, because its node may be running it without a lease.
func InheritExclusive(p *corev1.Pod) {
	if CanInheritExclusive(p) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, AnnotationExclusive, "true")
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, AnnotationExclusiveByNamespace, "true")
	}
}
