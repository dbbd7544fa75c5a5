package replica

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// runningImages returns the images of a group's running Pods, as a map from reference to digest.
// The digest is empty if the Pod is not pinned to one.
func (p *pass) runningImages(g *group) (map[string]string, error) {
	var images map[string]string
	for _, cached := range g.pods {
		row, ok := p.Store.Get(cached.Key)
		if !ok || cached.Deleting || cached.Phase != corev1.PodRunning {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if images == nil {
			images = map[string]string{}
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			digest := object.PinnedImage(pod, c.Name)
			images[object.ResolveImage(p.Store, pod.Namespace, c.Image, digest)] = digest
		}
	}
	return images, nil
}
