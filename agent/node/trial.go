package node

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// PodAddress returns the address of a local Pod. It is invalid if the Pod has none.
func (n *Node) PodAddress(uid string) netip.Addr { return n.addresses.Lookup(uid) }

// KeepImage exempts an image from garbage collection for some time.
func (n *Node) KeepImage(digest string, d time.Duration) { n.imageGC.Keep(digest, d) }

// trialImages returns the digests of both versions of the closed project in a namespace, or in all if
// that is empty.
func (n *Node) trialImages(namespace string) (digests []string, _ error) {
	for _, row := range n.cfg.Replica.Store().List(release.KindClosure, namespace, "") {
		closure, err := object.Decode[release.Closure](row)
		if err != nil {
			return nil, err
		}
		digests = append(digests, closure.Images...)
	}
	return digests, nil
}

// pullPolicy returns the policy for a container's image. A closed project must start without a registry.
func (n *Node) pullPolicy(pod *corev1.Pod, c *corev1.Container) corev1.PullPolicy {
	if c.ImagePullPolicy != corev1.PullAlways {
		return c.ImagePullPolicy
	}

	digests, _ := n.trialImages(pod.Namespace) // image garbage collection reports the error
	if slices.Contains(digests, object.PinnedImage(pod, c.Name)) {
		return corev1.PullIfNotPresent
	}
	return corev1.PullAlways
}
