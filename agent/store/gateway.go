package store

import (
	"maps"

	"github.com/skein-dev/skein/agent/crd/builtin"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// keepGatewayClaims gives a Gateway the host claims of its stored version, which is nil for a new
// Gateway. A user who could set the claims could take any host from another namespace.
func keepGatewayClaims(next, old object.Object) {
	if object.KeyOf(next).Kind != builtin.Gateways {
		return
	}
	annotations := map[string]string{}
	maps.Copy(annotations, next.GetAnnotations())
	delete(annotations, ingress.AnnotationClaims)
	if old != nil && old.GetAnnotations()[ingress.AnnotationClaims] != "" {
		annotations[ingress.AnnotationClaims] = old.GetAnnotations()[ingress.AnnotationClaims]
	}
	next.SetAnnotations(annotations)
}
