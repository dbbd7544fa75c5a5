package store

import (
	"maps"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// keepGatewayAnnotations gives a Gateway or a GatewayClass the cluster-managed annotation of its
// stored version, which is nil for a new object. A user who could set a Gateway's claims could take
// any host from another namespace.
func keepGatewayAnnotations(next, old object.Object) {
	var key string
	switch object.KeyOf(next).Kind {
	case builtin.Gateways:
		key = ingress.AnnotationClaims
	case builtin.GatewayClasses:
		key = object.AnnotationBuiltin
	default:
		return
	}
	annotations := map[string]string{}
	maps.Copy(annotations, next.GetAnnotations())
	delete(annotations, key)
	if old != nil && old.GetAnnotations()[key] != "" {
		annotations[key] = old.GetAnnotations()[key]
	}
	next.SetAnnotations(annotations)
}
