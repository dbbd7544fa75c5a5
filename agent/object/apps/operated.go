package apps

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// AnnotationOperated marks a workload that a release with stored format 12 took for an operator's.
// Such a workload keeps its behavior, but no new one gets the annotation.
const AnnotationOperated = "skein.dev/operated"

// Operated reports whether a workload follows Kubernetes where skein's default differs. Its
// operator would otherwise act on Pods that do not match the template that it wrote.
func Operated(workload metav1.Object) bool {
	return workload.GetAnnotations()[AnnotationOperated] != "" || len(workload.GetOwnerReferences()) > 0
}

// AnnotationKubernetesRollout is set by the cluster on a workload whose template was last written
// through the Kubernetes API.
const AnnotationKubernetesRollout = "skein.dev/kubernetes-rollout"

// FollowsKubernetes reports whether the tool that wrote a workload's template expects the rollout
// to behave as in Kubernetes. Such a tool would not notice a rollback, and would report a version
// that does not run.
func FollowsKubernetes(workload metav1.Object) bool {
	return Operated(workload) || workload.GetAnnotations()[AnnotationKubernetesRollout] != ""
}

// RollsBack reports whether the cluster rolls back a failed revision of a workload.
func RollsBack(workload metav1.Object) bool {
	setting := workload.GetAnnotations()[AnnotationRollback]
	return setting == RollbackAuto || setting != RollbackManual && !FollowsKubernetes(workload)
}
