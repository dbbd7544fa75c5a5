package apps

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// AnnotationOperated is set by the cluster on a new workload that an operator manages, or that is
// itself an operator because a role is bound to its ServiceAccount.
const AnnotationOperated = "skein.dev/operated"

// Operated reports whether a workload follows Kubernetes where skein's default differs. Its
// operator would otherwise act on Pods that do not match the template that it wrote.
func Operated(workload metav1.Object) bool {
	return workload.GetAnnotations()[AnnotationOperated] != "" || len(workload.GetOwnerReferences()) > 0
}

// RollsBack reports whether the cluster rolls back a failed revision of a workload.
func RollsBack(workload metav1.Object) bool {
	setting := workload.GetAnnotations()[AnnotationRollback]
	return setting == RollbackAuto || setting != RollbackManual && !Operated(workload)
}
