package clusterbackups

import (
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
)

func definitionKey(name string) state.Key {
	return state.Key{Kind: object.KindCustomResourceDefinition, Name: name}
}

// customRows returns the cluster-scoped custom objects, and those of one namespace or of all.
func customRows(v state.View, namespace string) (rows []*state.Row) {
	kinds := slices.Clone(builtin.Names())
	for _, row := range v.List(object.KindCustomResourceDefinition, "", "") {
		kinds = append(kinds, row.Key.Name)
	}
	slices.Sort(kinds)
	for _, kind := range slices.Compact(kinds) {
		for _, row := range v.List(kind, "", "") {
			if namespace == "" || row.Key.Namespace == "" || row.Key.Namespace == namespace {
				rows = append(rows, row)
			}
		}
	}
	return rows
}

// addCustom adds the definition of a custom object, and the class of a Gateway.
func (n *dependencies) addCustom(obj *object.Custom) {
	n.keys[definitionKey(obj.Definition)] = true
	if obj.Definition == builtin.Gateways {
		class, _, _ := unstructured.NestedString(obj.Content, "spec", "gatewayClassName")
		n.keys[state.Key{Kind: builtin.GatewayClasses, Name: class}] = true
		n.keys[definitionKey(builtin.GatewayClasses)] = true
	}
}

// callsServiceIn reports whether obj configures a webhook that runs in a namespace.
func callsServiceIn(obj object.Object, namespace string) bool {
	var services []*admissionv1.ServiceReference
	switch obj := obj.(type) {
	case *admissionv1.MutatingWebhookConfiguration:
		for i := range obj.Webhooks {
			services = append(services, obj.Webhooks[i].ClientConfig.Service)
		}
	case *admissionv1.ValidatingWebhookConfiguration:
		for i := range obj.Webhooks {
			services = append(services, obj.Webhooks[i].ClientConfig.Service)
		}
	}
	return slices.ContainsFunc(services, func(s *admissionv1.ServiceReference) bool { return s != nil && s.Namespace == namespace })
}
