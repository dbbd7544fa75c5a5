package object

import (
	corev1 "k8s.io/api/core/v1"
)

// WorkloadOf returns the kind and name of the workload that a Pod belongs to: its Deployment, or
// else its built-in controller. Both are empty for other Pods.
// It works even after the workload is deleted.
func WorkloadOf(pod *corev1.Pod) (kind, name string) {
	if name := DeploymentOf(pod); name != "" {
		return KindDeployment, name
	}
	if owner := BuiltinController(pod); owner != nil {
		return owner.Kind, owner.Name
	}
	return "", ""
}
