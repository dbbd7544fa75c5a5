package dataplane

import (
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// manualSlice returns a user-managed EndpointSlice.
func manualSlice(addrs ...string) *discoveryv1.EndpointSlice {
	s := slice()
	s.OwnerReferences = nil
	for _, a := range addrs {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{a}})
	}
	object.Default(s)
	return s
}

func TestSelectorlessServiceUsesManualEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		svc := web()
		svc.Spec.Selector = nil
		w.put(svc, manualSlice("198.51.100.7", "198.51.100.8"))
		w.expectEqual("ClusterIP endpoints", at("198.51.100.7", "198.51.100.8"), w.endpointsOf(vip))
		w.expectEqual("node port endpoints", at("198.51.100.7", "198.51.100.8"), w.endpointsOf(port))

		w.put(testNode("n2", "198.51.100.8", "10.64.1.0/24"))
		w.expectEqual("address now belongs to a node", at("198.51.100.7"), w.endpointsOf(vip))

		pods := manualSlice("198.51.100.7", "10.64.1.4", "10.64.1.5")
		networking.SetPodAddresses(pods, []string{"10.64.1.5"})
		w.put(pods)
		w.expectEqual("only Pod addresses from the same namespace", at("10.64.1.5", "198.51.100.7"), w.endpointsOf(vip))

		headless := svc.DeepCopy()
		headless.Name = "all"
		headless.Spec.Type = corev1.ServiceTypeClusterIP
		headless.Spec.ClusterIP = corev1.ClusterIPNone
		headless.Spec.Ports = nil
		named := manualSlice("198.51.100.7", "198.51.100.9")
		host := "db-0"
		named.Name = "all-1"
		named.Labels[object.LabelServiceName] = "all"
		named.Endpoints[1].Hostname = &host
		w.put(headless, named)
		w.expectEqual("DNS addresses of a headless Service", "[198.51.100.7 198.51.100.9]", func() any { return w.names.Entries()[object.KeyOf(headless).String()].Addrs })

		w.put(web())
		w.expectEqual("after adding a selector", at(), w.endpointsOf(vip))
	})
}
