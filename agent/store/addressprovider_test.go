package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/auth/authz"
)

func poolText(provider string) string {
	return "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [203.0.113.7]" + provider + "}}"
}

func TestProviderNeedsTheSystemNamespace(t *testing.T) {
	s := newStore()
	denied := errors.New("not an administrator")
	admin := Writer{Can: func(authz.Attributes) error { return nil }}
	delegate := Writer{Can: func(a authz.Attributes) error {
		if a.Resource == authz.ResourceSystemNamespace {
			return denied
		}
		return nil
	}}
	routed := poolText(", provider: {type: hetzner, secret: token}")
	for i, step := range []struct {
		by   Writer
		text string
		want error
	}{
		{delegate, poolText(""), nil},
		{delegate, routed, denied},
		{admin, routed, nil},
		{delegate, strings.Replace(routed, "113.7", "113.8", 1), denied},
		{delegate, poolText(""), denied},
	} {
		if _, err := s.Apply(t.Context(), step.by, manifests(t, step.text), ApplyOptions{}); !errors.Is(err, step.want) {
			t.Errorf("step %d: got %v, want %v", i, err, step.want)
		}
	}
}
