package ingress

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/schema"
)

func TestAccountBinding(t *testing.T) {
	t.Parallel()
	for binding, want := range map[AccountBinding]string{
		{KeyID: "kid-1", SecretName: "router.acme-eab"}: "",
		{KeyID: "kid-1"}: "secretName",
		{KeyID: "kid-1", SecretName: "default/eab"}:          "secretName",
		{SecretName: "eab"}:                                  "keyID",
		{KeyID: "kid-1\n", SecretName: "eab"}:                "keyID",
		{KeyID: strings.Repeat("k", 257), SecretName: "eab"}: "keyID",
	} {
		r := &Router{Spec: RouterSpec{ACME: ACME{ExternalAccountBinding: binding}}}
		var p schema.Problems
		validateRouter(&p, r)
		if got := fmt.Sprint(p); strings.Contains(got, "externalAccountBinding."+want) != (want != "") {
			t.Errorf("%q has the problems %s, want one with %q", binding, got, want)
		}
	}
}
