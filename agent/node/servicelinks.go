package node

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// services returns the Services for which the Pod gets environment variables. These are all
// Services that currently exist in the Pod's namespace.
func (w *podWorker) services(pod *corev1.Pod) ([]*corev1.Service, error) {
	if links := pod.Spec.EnableServiceLinks; links != nil && !*links {
		return nil, nil
	}
	var out []*corev1.Service
	for _, row := range w.node.cfg.Replica.Store().List(object.KindService, pod.Namespace, "") {
		s, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b *corev1.Service) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}
