package ingress

import (
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/internal/network/route"
)

func TestRules(t *testing.T) {
	t.Parallel()
	const specific = "ImplementationSpecific"
	for _, tt := range []struct {
		path, pathType, annotation string

		wantPath        string
		wantType        route.PathType
		rewrite         string
		warning, broken bool
	}{
		{path: "", pathType: specific, wantPath: "/", wantType: route.Prefix},
		{path: "/a/*", pathType: specific, wantPath: "/a/", wantType: route.Prefix},
		{path: "/a%20b", pathType: "Exact", wantPath: "/a b", wantType: route.Exact},
		{path: "/a/(.*)", pathType: specific, wantPath: "/a/(.*)", wantType: route.Prefix, warning: true},
		{path: "/a/.*", pathType: "Prefix", annotation: "use-regex=true", wantPath: "/a/.*", wantType: route.Regexp},
		{path: "/a(/|$)(.*)", pathType: specific, annotation: "rewrite-target=/$2", wantPath: "/a(/|$)(.*)", wantType: route.Regexp, rewrite: "/$2"},
		{path: "/a", pathType: "Prefix", annotation: "rewrite-target=/", wantPath: "/a", wantType: route.Prefix, rewrite: "/"},
		{path: "/", pathType: "Prefix", annotation: "rewrite-target=/", wantPath: "/", wantType: route.Prefix},
		{path: "/a", pathType: specific, annotation: "rewrite-target=/$1", wantPath: "/a", wantType: route.Regexp, rewrite: "/$1", warning: true},
		{path: "/admin(/|$", pathType: specific, annotation: "use-regex=true", wantPath: "/admin", wantType: route.Prefix, broken: true},
		{path: "/(?!a)", pathType: specific, annotation: "use-regex=true", wantPath: "/(?!a)", wantType: route.Regexp, broken: true},
	} {
		ing := &networkingv1.Ingress{}
		pathType := networkingv1.PathType(tt.pathType)
		ing.Spec.Rules = []networkingv1.IngressRule{{Host: "a.test"}}
		ing.Spec.Rules[0].HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: tt.path, PathType: &pathType}}}
		rules, warnings := Rules(ing, ParseAnnotations("shop", annotations(tt.annotation)))
		got := rules["a.test"][0]
		if got.Path != tt.wantPath || got.Type != tt.wantType || got.Options.Rewrite != tt.rewrite ||
			(got.Problem != "") != tt.broken || (len(warnings) > 0) != tt.warning {
			t.Errorf("Rules returned %+v with warnings %v, want %+v", got, warnings, tt)
		}
	}
}

func TestRestrictedInvalidExpressionFailsClosed(t *testing.T) {
	t.Parallel()
	ing := &networkingv1.Ingress{}
	ing.Spec.Rules = []networkingv1.IngressRule{{Host: "a.test"}}
	ing.Spec.Rules[0].HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: "/(?!public)"}}}
	byHost, _ := Rules(ing, ParseAnnotations("shop", annotations("use-regex=true", "allowlist-source-range=10.0.0.0/8")))
	rules := append(byHost["a.test"], route.Rule{Path: "/", Type: route.Prefix}, route.Rule{Path: "/(.*)", Type: route.Regexp})
	if got := rules[route.NewMatcher(rules).Match("/admin")]; got.Problem == "" {
		t.Errorf("/admin matches the unrestricted rule %q, want the broken rule", got.Path)
	}
}
