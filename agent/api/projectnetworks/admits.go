package projectnetworks

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// admits reports whether an isolated project would let a client connect to a port of a server. The nodes
// decide that by address, but a recorded client may have no Pod at the moment.
func admits(s *state.Store, server, client *metav1.ObjectMeta, port composenet.Port) (bool, error) {
	if slices.ContainsFunc(networksOf(client), func(name string) bool { return slices.Contains(networksOf(server), name) }) {
		return true, nil
	}

	for _, row := range s.List(object.KindService, server.Namespace, "") {
		service, err := object.Decode[corev1.Service](row)
		if err != nil {
			return false, err
		}
		if object.OpensToAll(service) && networking.Selects(service, server.Labels) && leadsTo(service, port) {
			return true, nil
		}
	}

	from := peer{pod: client, namespaceLabels: labels.Set{corev1.LabelMetadataName: client.Namespace}}
	if row, exists := s.Get(state.Key{Kind: object.KindNamespace, Name: client.Namespace}); exists {
		namespace, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			return false, err
		}
		maps.Copy(from.namespaceLabels, namespace.Labels)
	}

	for _, row := range s.List(object.KindNetworkPolicy, server.Namespace, "") {
		policy, err := object.Decode[networkingv1.NetworkPolicy](row)
		if err != nil {
			return false, err
		}
		if selects(&policy.Spec.PodSelector, server.Labels) && from.isAllowed(policy, port) {
			return true, nil
		}
	}
	return false, nil
}

func leadsTo(service *corev1.Service, port composenet.Port) bool {
	return slices.ContainsFunc(service.Spec.Ports, func(p corev1.ServicePort) bool {
		return string(p.Protocol) == port.Protocol && p.TargetPort.IntVal == int32(port.Number)
	})
}

type peer struct {
	pod             *metav1.ObjectMeta
	namespaceLabels labels.Set
}

func (p peer) isAllowed(policy *networkingv1.NetworkPolicy, port composenet.Port) bool {
	hasPeer := func(from networkingv1.NetworkPolicyPeer) bool {
		inNamespace := p.pod.Namespace == policy.Namespace
		if from.NamespaceSelector != nil {
			inNamespace = selects(from.NamespaceSelector, p.namespaceLabels)
		}
		return from.IPBlock == nil && inNamespace && (from.PodSelector == nil || selects(from.PodSelector, p.pod.Labels))
	}
	hasPort := func(to networkingv1.NetworkPolicyPort) bool {
		if to.Port == nil {
			return string(*to.Protocol) == port.Protocol
		}
		last := *cmp.Or(to.EndPort, &to.Port.IntVal)
		return string(*to.Protocol) == port.Protocol && to.Port.IntVal <= int32(port.Number) && int32(port.Number) <= last
	}

	return slices.ContainsFunc(policy.Spec.Ingress, func(r networkingv1.NetworkPolicyIngressRule) bool {
		return (len(r.From) == 0 || slices.ContainsFunc(r.From, hasPeer)) && (len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, hasPort))
	})
}

func selects(selector *metav1.LabelSelector, set labels.Set) bool {
	parsed, err := metav1.LabelSelectorAsSelector(selector)
	return err == nil && parsed.Matches(set)
}
