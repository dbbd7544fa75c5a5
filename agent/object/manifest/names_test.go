package manifest

import (
	"strings"
	"testing"
)

func TestParseNamesInvalidManifest(t *testing.T) {
	const bad = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec: {replicas: -1, nonsense: true}
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: 80}}
- {apiVersion: v1, kind: Service, metadata: {name: web}}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, Labels: {}}
`
	list, _, err := ParseNames(t.Context(), "web.yaml", []byte(bad), "", nil)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, m := range list {
		got = append(got, m.Key().String())
	}
	if want := "Deployment shop/web, Service default/web, Namespace shop"; strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for name, text := range map[string]string{
		"without a name":  "{apiVersion: apps/v1, kind: Deployment, spec: {}}",
		"unknown kind":    "{apiVersion: apps/v1, kind: Deploy, metadata: {name: web}}",
		"unknown version": "{apiVersion: apps/v7, kind: Deployment, metadata: {name: web}}",
	} {
		if list, _, err := ParseNames(t.Context(), "web.yaml", []byte(text), "", nil); err == nil {
			t.Errorf("%s: got %v, want an error", name, list)
		}
	}
}
