package object

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// WorkloadOf returns the kind and name of the workload that a Pod belongs to: its Deployment, or
// else its controller. Both are empty for a bare Pod. It works even after the workload is deleted.
func WorkloadOf(pod *corev1.Pod) (kind, name string) {
	if name := DeploymentOf(pod); name != "" {
		return KindDeployment, name
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		return owner.Kind, owner.Name
	}
	return "", ""
}
