package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestInvalidRoutingObjects(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ text, old, new, want string }{
		{objecttest.Ingress, "host: shop.example.com", "host: 192.0.2.1", "not an IP address"},
		{objecttest.Ingress, "host: shop.example.com", "host: 'a.*.com'", "whole first label"},
		{objecttest.Ingress, "host: shop.example.com", "host: 'a.com:80'", "without a scheme, port or path"},
		{objecttest.Ingress, "path: /api", "path: api", "must start with /"},
		{objecttest.Ingress, "path: /api", "path: /a/../b", `must not contain "/../"`},
		{objecttest.Ingress, "path: /api", "path: /" + strings.Repeat("a", 1024), "at most 1024"},
		{objecttest.Ingress, " pathType: Prefix,", "", "pathType: is required"},
		{objecttest.Ingress, "number: 80", "number: 80, name: http", "both a name and a number"},
		{objecttest.Ingress, "secretName: shop-tls", "secretName: other/tls", "same namespace"},
		{objecttest.Ingress, "{name: shop}", "{name: shop, annotations: {kubernetes.io/ingress.class: b}}", "must match spec.ingressClassName"},
		{objecttest.Ingress, "{name: shop}", "{name: shop, annotations: {skein.dev/tls: sure}}", "must be auto or acme or local or off"},
		{objecttest.IngressClass, "skein.dev/router", "nginx", "domain followed by a path"},
		{objecttest.Router, "name: default", "name: other", `must be "default"`},
		{objecttest.Router, "192.0.2.0/24", "192.0.2.0/33", "CIDR block"},
		{objecttest.Router, "trustedProxies:", "hsts: 1y\n  trustedProxies:", "max-age=SECONDS"},
		{objecttest.Router, "email: ops@example.com", "directory: 'http://ca.test'", "https URL"},
		{objecttest.Router, "email: ops@example.com", "caBundle: text", "PEM certificates"},
	} {
		if _, err := Parse("x.yaml", []byte(tt.text), ""); err != nil {
			t.Fatal(err)
		}
		_, err := Parse("x.yaml", []byte(strings.Replace(tt.text, tt.old, tt.new, 1)), "")
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%.60s: got %v, want %q", tt.new, err, tt.want)
		}
	}
}

func TestOldIngressVersions(t *testing.T) {
	t.Parallel()
	spec := func(text string) networkingv1.IngressSpec {
		all, err := Parse("x.yaml", []byte(text), "")
		if err != nil {
			t.Fatal(err)
		}
		if warnings := Warnings(all); (len(warnings) == 1) != strings.Contains(text, "v1beta1") {
			t.Errorf("got warnings %q, want one for v1beta1 and none for v1", warnings)
		}
		return all[0].Object.(*networkingv1.Ingress).Spec
	}
	want := spec(`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}, spec: {
  defaultBackend: {service: {name: d, port: {name: http}}},
  rules: [{http: {paths: [{pathType: ImplementationSpecific, backend: {service: {name: s, port: {number: 80}}}}]}}]}}`)
	for _, version := range []string{"extensions/v1beta1", "networking.k8s.io/v1beta1"} {
		got := spec(`{apiVersion: ` + version + `, kind: Ingress, metadata: {name: a}, spec: {
  backend: {serviceName: d, servicePort: http}, rules: [{http: {paths: [{backend: {serviceName: s, servicePort: 80}}]}}]}}`)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", version, diff)
		}
	}
}

// Releases that did not support Ingress skipped each of these objects with --allow-unsupported, so
// the current release must skip them too.
func TestParseSupportedSkipsUnusableIngresses(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}, spec: {defaultBackend: {resource: {kind: B, name: b}}}}",
		"{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}}",
		"{apiVersion: extensions/v1beta1, kind: Ingress, metadata: {name: a}, spec: {rules: [7, {http: [a]}, {http: {paths: x}}], backend: 1}}",
		"{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: a}}",
		"{apiVersion: config.openshift.io/v1, kind: Ingress, metadata: {name: a}}",
		"{apiVersion: example.com/v1, kind: Router, metadata: {name: a}}",
		"{apiVersion: example.com/v1, kind: Site, metadata: {name: a}}",
	} {
		data := []byte(text + "\n---\n" + objecttest.Ingress)
		if _, err := Parse("x.yaml", data, ""); err == nil {
			t.Errorf("Parse accepted %s", text)
		}
		all, _, skipped, err := ParseSupported(t.Context(), "x.yaml", data, "", nil)
		if err != nil || len(all) != 1 || len(skipped) != 1 || !strings.Contains(skipped[0], "was skipped") {
			t.Errorf("ParseSupported(%s) = %d objects, skipped %q, %v; want 1 object and 1 skipped", text, len(all), skipped, err)
		}
	}
}
