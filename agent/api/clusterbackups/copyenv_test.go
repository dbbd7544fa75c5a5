package clusterbackups_test

import (
	"strings"
	"testing"
)

func TestCopyWarnsAboutComposeVariables(t *testing.T) {
	w := startShop(t)
	warns := func(into string) bool {
		out := w.mustRestore(w.mustExport(""), &request{Phase: plan, Namespace: "shop", Into: into, Replace: true})
		return strings.Contains(strings.Join(out.GetWarnings(), "\n"), "the values that shop has from .env")
	}
	if warns("staging") {
		t.Error("got a warning for a namespace without such values")
	}

	w.MustApply(`{apiVersion: v1, kind: Secret, metadata: {name: web-env-1, namespace: shop, labels: {compose.skein.dev/env: values}}, stringData: {KEY: live}}`)
	if !warns("staging") {
		t.Error("got no warning for a copy")
	}
	if warns("") {
		t.Error("got a warning for a restore in place")
	}
}
