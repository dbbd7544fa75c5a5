package node

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
)

// isComposeService reports whether a Pod was converted from a Compose service, all of which pin
// their images.
func isComposeService(pod *corev1.Pod) bool {
	return pod.Annotations[object.AnnotationImageDigests] != ""
}

// rootKey returns the key of the root file system of an attempt. As in Kubernetes, each attempt has
// its own. The attempts of a Compose service share one, because Docker keeps a container's files
// when it restarts it.
func rootKey(pod *corev1.Pod, id container.ID, digest string) string {
	if !isComposeService(pod) {
		return id.String()
	}
	return sharedRootKey(id, digest)
}

// sharedRootKey returns the key that the attempts of a container with the same image share. It is
// released with the Pod, not with an attempt.
func sharedRootKey(id container.ID, digest string) string {
	return id.Pod + "." + id.Name + "." + digest
}
