package kindrules

import (
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
)

func TestUsersCannotChangeGatewayClaims(t *testing.T) {
	t.Parallel()
	gateway := func(claims string) object.Object {
		g := &object.Custom{Definition: builtin.Gateways}
		if claims != "" {
			g.Annotations = map[string]string{ingress.AnnotationClaims: claims}
		}
		return g
	}
	for name, tt := range map[string]struct {
		next, old object.Object
		want      string
	}{
		"created": {gateway("forged"), nil, ""},
		"added":   {gateway("forged"), gateway(""), ""},
		"changed": {gateway("forged"), gateway("stored"), "stored"},
		"removed": {gateway(""), gateway("stored"), "stored"},
	} {
		keepGatewayAnnotations(tt.next, tt.old)
		if got := tt.next.GetAnnotations()[ingress.AnnotationClaims]; got != tt.want {
			t.Errorf("%s: got claims %q, want %q", name, got, tt.want)
		}
	}
}

func TestUsersCannotMarkClassAsBuiltin(t *testing.T) {
	class := &object.Custom{Definition: builtin.GatewayClasses}
	class.Annotations = map[string]string{object.AnnotationBuiltin: "true"}
	keepGatewayAnnotations(class, nil)
	if len(class.Annotations) > 0 {
		t.Errorf("got the annotations %v, want none", class.Annotations)
	}
}
