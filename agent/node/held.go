package node

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
)

const (
	reasonHeld  = "ProjectHeld"
	messageHeld = `the cluster was recovered, and the Pod may be older than its project's data; "skein status" has the details`
)

// heldAfterRecovery reports whether a container must not start, and updates its waiting reason. The recovered
// state may have a Pod that this node has since replaced with a newer version. A Pod that still has a
// container here was not replaced.
func (w *podWorker) heldAfterRecovery(pod *corev1.Pod, name string, hasContainers bool) bool {
	if pod.Annotations[release.AnnotationHeld] != "" && !hasContainers {
		w.waitingReasons[name] = &waitingReason{reasonHeld, messageHeld}
		return true
	}

	if why := w.waitingReasons[name]; why != nil && why.reason == reasonHeld {
		delete(w.waitingReasons, name)
	}
	return false
}
