package node

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// services returns the Services for which the Pod gets environment variables. These are all
// Services that currently exist in the Pod's namespace. Only a Pod with a token gets the variables
// of the API's Service, because programs take them as a sign that they can use the API.
func (w *podWorker) services(pod *corev1.Pod) ([]*corev1.Service, error) {
	store := w.node.cfg.Replica.Store()
	var out []*corev1.Service
	apiKey := state.Key{Kind: object.KindService, Namespace: networking.APIServiceNamespace, Name: networking.APIServiceName}
	if row, ok := store.Get(apiKey); ok && len(podspec.Tokens(pod)) > 0 {
		s, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, err
		}
		if networking.IsAPIService(s) {
			out = append(out, s)
		}
	}
	if links := pod.Spec.EnableServiceLinks; links != nil && !*links {
		return out, nil
	}
	for _, row := range store.List(object.KindService, pod.Namespace, "") {
		s, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, err
		}
		if !networking.IsAPIService(s) {
			out = append(out, s)
		}
	}
	slices.SortStableFunc(out, func(a, b *corev1.Service) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}
