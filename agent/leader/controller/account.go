package controller

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/store"
)

// ApplyAccount completes a new Pod of a workload from its ServiceAccount; see store.ApplyAccount.
func (t *Term) ApplyAccount(pod *corev1.Pod, workload metav1.Object) {
	store.ApplyAccount(t.Store, t.authorizer, pod, workload)
}
