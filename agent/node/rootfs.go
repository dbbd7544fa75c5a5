package node

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
)

// isComposeService reports whether a Pod was converted from a Compose service. Such Pods are
// recognized by their pinned image digests.
func isComposeService(pod *corev1.Pod) bool {
	return pod.Annotations[object.AnnotationImageDigests] != ""
}

// rootKey returns the key for an attempt's root file system. As in Kubernetes, each attempt has
// its own root file system. The attempts of a Compose service are the exception: they share one,
// because Docker keeps a container's files across restarts.
func rootKey(pod *corev1.Pod, id container.ID, digest string) string {
	if !isComposeService(pod) {
		return id.String()
	}
	return sharedRootKey(id, digest)
}

// sharedRootKey returns the key of the root file system that is shared by all attempts of a
// container that use the same image. This root file system is released when the Pod is removed, not
// when an attempt is removed. A layer takes the place of its upper directory; see withLayer.
func sharedRootKey(id container.ID, digest string) string {
	return id.Pod + "." + id.Name + "." + digest
}
