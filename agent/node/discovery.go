package node

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/discovery"
)

// Discovery provides the discovery sockets of Pods. dockersocket.Server implements it.
type Discovery interface {
	// Open returns the path of a Pod's socket, which lasts as long as its sandbox. It fails unless the
	// Pod's namespace has the grant.
	Open(ctx context.Context, pod *corev1.Pod) (path string, err error)
}

func isDiscoverySocket(pod *corev1.Pod, v *corev1.Volume) bool {
	return v.EmptyDir != nil && pod.Annotations[discovery.AnnotationSocket] == v.Name
}

func (w *podWorker) openDiscoverySocket(ctx context.Context, pod *corev1.Pod) (string, error) {
	if w.node.cfg.Discovery == nil {
		return "", errors.New("this node does not support the discovery socket")
	}
	return w.node.cfg.Discovery.Open(ctx, pod)
}
