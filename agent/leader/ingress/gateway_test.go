package ingress_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	httpListener = "{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}"
	toWeb        = "rules: [{backendRefs: [{name: web, port: 80}]}]"
	onEdge       = "parentRefs: [{name: edge, namespace: infra}]"
)

// putCustom stores a Gateway API object named "namespace/name", and lets the leader react.
func putCustom(w *leadertest.World, definition, name, spec string, annotations ...string) state.Key {
	w.T.Helper()
	obj := &object.Custom{Definition: definition}
	if err := yaml.Unmarshal([]byte("spec: {"+spec+"}"), obj); err != nil {
		w.T.Fatal(err)
	}
	namespace, name, _ := strings.Cut(name, "/")
	obj.APIVersion = gatewayv1.GroupVersion.String()
	obj.Kind = gateway.KindName(definition)
	obj.ObjectMeta = meta(namespace, name)
	obj.CreationTimestamp = metav1.Now()
	obj.Annotations = map[string]string{}
	for pair := range slices.Chunk(annotations, 2) {
		obj.Annotations[pair[0]] = pair[1]
	}
	w.Put(obj)
	w.Sleep(time.Second)
	return object.KeyOf(obj)
}

func putGateway(w *leadertest.World, listeners string, annotations ...string) state.Key {
	return putCustom(w, builtin.Gateways, "infra/edge", "gatewayClassName: skein, listeners: ["+listeners+"]", annotations...)
}

func wantConditions(w *leadertest.World, key state.Key, want ...string) {
	w.T.Helper()
	var obj struct {
		metav1.ObjectMeta `json:"metadata"`
		Status            struct {
			Conditions []metav1.Condition `json:"conditions"`
			Listeners  []struct {
				Conditions []metav1.Condition `json:"conditions"`
			} `json:"listeners"`
			Parents []gatewayv1.RouteParentStatus `json:"parents"`
		} `json:"status"`
	}
	if err := object.DecodeCustom(leadertest.MustGet(w, key), &obj); err != nil {
		w.T.Fatal(err)
	}
	all := obj.Status.Conditions
	for _, l := range obj.Status.Listeners {
		all = append(all, l.Conditions...)
	}
	for _, p := range obj.Status.Parents {
		all = append(all, p.Conditions...)
	}
	var got []string
	for _, c := range all {
		got = append(got, c.Reason)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.T.Errorf("reasons of %s (-want +got):\n%s", key, diff)
	}
}

// wantSites compares the stored Sites with a list of the objects that define their rules.
func wantSites(w *leadertest.World, want map[string]string) {
	w.T.Helper()
	w.Sleep(time.Second)
	got := map[string]string{}
	for _, row := range w.Store.List(object.KindSite, "", "") {
		spec := leadertest.Decode[ingress.Site](w, row).Spec
		parts := []string{spec.Secret, string(spec.Issuer)}
		for _, r := range spec.Rules {
			parts = append(parts, strings.TrimSuffix(fmt.Sprintf("%s/%s:%s", r.Namespace, r.Ingress, r.Match.Scheme), ":")+strings.Repeat("*", min(r.Match.Tier, 1)))
		}
		got[strings.TrimSpace(spec.Scope+" "+spec.Host)] = strings.TrimSpace(strings.Join(parts, " "))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.T.Errorf("Sites (-want +got):\n%s", diff)
	}
}

func runGateways(t *testing.T, test func(*leadertest.World)) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		setRouter(w, "n1", "192.0.2.1", corev1.ConditionTrue)
		w.Put(newService("infra"))
		w.Put(newService("shop"))
		test(w)
	})
}

func TestGatewayLifecycle(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		edge := putGateway(w, httpListener+", {name: https, port: 443, protocol: HTTPS, hostname: '*.x.test', allowedRoutes: {namespaces: {from: All}}}")
		wantConditions(w, edge, "Accepted", "Programmed", "Accepted", "ResolvedRefs", "Programmed", "Accepted", "ResolvedRefs", "Programmed")
		putCustom(w, builtin.HTTPRoutes, "infra/redirect", "parentRefs: [{name: edge, sectionName: http}], rules: [{filters: [{requestRedirect: {scheme: https}}]}]")
		shop := putCustom(w, builtin.HTTPRoutes, "shop/shop", "parentRefs: [{name: edge, namespace: infra, port: 443}], hostnames: [a.x.test, y.test], "+toWeb)
		wantConditions(w, shop, "Accepted", "ResolvedRefs")
		wantSites(w, map[string]string{
			"": "infra/redirect:http", "*.x.test": "infra/redirect:http*", "a.x.test": "auto infra/redirect:http* shop/shop:https",
		})
		version := leadertest.MustGet(w, edge).Version
		w.Advance(6 * time.Minute)
		if leadertest.MustGet(w, edge).Version != version {
			w.T.Error("a resync rewrote the Gateway")
		}
		w.Delete(object.KeyOf(newService("shop")))
		w.Sleep(time.Second)
		wantConditions(w, shop, "Accepted", "BackendNotFound")
		w.Delete(edge)
		wantSites(w, map[string]string{})
		wantConditions(w, shop)
	})
}

func TestRouteConditions(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		putGateway(w, httpListener+", {name: own, port: 80, protocol: HTTP, hostname: own.test}, {name: selected, port: 80, protocol: HTTP, hostname: s.test, "+
			"allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {kubernetes.io/metadata.name: shop}}}}}")
		section := func(name string) string {
			return "parentRefs: [{name: edge, namespace: infra, sectionName: " + name + "}], "
		}
		const invalid = "{matches: [{path: {type: RegularExpression, value: '('}}]}"
		for i, tt := range []struct{ spec, want string }{
			{section("selected") + toWeb, "Accepted ResolvedRefs"},
			{section("missing") + toWeb, "NoMatchingParent ResolvedRefs"},
			{section("own") + toWeb, "NotAllowedByListeners ResolvedRefs"},
			{section("selected") + "hostnames: [other.test], " + toWeb, "NoMatchingListenerHostname ResolvedRefs"},
			{onEdge + ", rules: [{backendRefs: [{name: web, port: 81}]}]", "Accepted BackendNotFound"},
			{onEdge + ", rules: [{backendRefs: [{name: web, kind: Bucket}]}]", "Accepted InvalidKind"},
			{onEdge + ", rules: [{filters: [{extensionRef: {kind: Auth}}]}]", "Accepted InvalidKind"},
			{onEdge + ", rules: [" + invalid + "]", "UnsupportedValue ResolvedRefs"},
			{onEdge + ", rules: [{}, " + invalid + "]", "Accepted ResolvedRefs UnsupportedValue"},
		} {
			wantConditions(w, putCustom(w, builtin.HTTPRoutes, fmt.Sprint("shop/r", i), tt.spec), strings.Fields(tt.want)...)
		}
		rpc := putCustom(w, builtin.GRPCRoutes, "shop/rpc", onEdge+", rules: [{backendRefs: [{name: web, namespace: infra, port: 80}]}]")
		const grant = "to: [{group: '', kind: Service}], from: [{group: gateway.networking.k8s.io, namespace: shop, kind: %s}]"
		putCustom(w, builtin.ReferenceGrants, "infra/http", fmt.Sprintf(grant, "HTTPRoute"))
		wantConditions(w, rpc, "Accepted", "RefNotPermitted")
		putCustom(w, builtin.ReferenceGrants, "infra/grpc", fmt.Sprintf(grant, "GRPCRoute"))
		wantConditions(w, rpc, "Accepted", "ResolvedRefs")
	})
}

func TestListenerConditions(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		const https = "{name: l, port: 443, protocol: HTTPS, tls: {certificateRefs: [%s]}}"
		for _, tt := range []struct{ listener, want string }{
			{"{name: l, port: 53, protocol: UDP}", "ListenersNotValid Invalid UnsupportedProtocol ResolvedRefs Invalid"},
			{"{name: l, port: 443, protocol: HTTP}", "ListenersNotValid Invalid PortUnavailable ResolvedRefs Invalid"},
			{"{name: l, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: TCPRoute}]}}", "Accepted Programmed Accepted InvalidRouteKinds Programmed"},
			{fmt.Sprintf(https, "{name: missing}"), "Accepted Invalid Accepted InvalidCertificateRef Invalid"},
			{fmt.Sprintf(https, "{name: foreign, namespace: shop}"), "Accepted Invalid Accepted RefNotPermitted Invalid"},
		} {
			wantConditions(w, putGateway(w, tt.listener), strings.Fields(tt.want)...)
		}
	})
}

func TestGatewayHostOwnership(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		first := newIngress("blog", "first", "blog.test")
		put(w, first)
		put(w, newIngress("infra", "admin", "admin.test"))
		put(w, newIngress("shop", "old", "shop.test"))
		putGateway(w, httpListener)
		route := func(name string) state.Key {
			return putCustom(w, builtin.HTTPRoutes, "shop/"+name, onEdge+", hostnames: ["+name+".test], "+toWeb)
		}
		blog := route("blog")
		wantConditions(w, blog, "HostConflict", "ResolvedRefs")
		wantConditions(w, route("admin"), "HostConflict", "ResolvedRefs") // the Gateway's namespace does not lend an Ingress's host
		wantConditions(w, route("shop"), "Accepted", "ResolvedRefs")
		route("new")
		put(w, newIngress("blog", "late", "new.test"))
		want := map[string]string{"blog.test": "blog/first", "admin.test": "infra/admin", "shop.test": "shop/old shop/shop:http", "new.test": "shop/new:http"}
		wantSites(w, want)
		w.Delete(object.KeyOf(first))
		want["blog.test"] = "shop/blog:http"
		wantSites(w, want)
		wantConditions(w, blog, "Accepted", "ResolvedRefs")
	})
}

func TestGatewayWithOwnAddress(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		edge := putGateway(w, httpListener+", {name: own, port: 80, protocol: HTTP, hostname: own.test}", ingress.AnnotationAddress, ingress.AddressClusterIP)
		putCustom(w, builtin.HTTPRoutes, "shop/shop", onEdge+", "+toWeb)
		wantSites(w, map[string]string{"infra/edge:80": "shop/shop:http", "infra/edge:80 own.test": ""})
		key := state.Key{Kind: object.KindGatewayAddress, Name: ingress.GatewayAddressName("infra", "edge")}
		if spec := leadertest.Decode[ingress.GatewayAddress](w, leadertest.MustGet(w, key)).Spec; spec.Type != corev1.ServiceTypeClusterIP || len(spec.Ports) != 1 {
			w.T.Errorf("GatewayAddress: got %+v, want one port of type ClusterIP", spec)
		}
		w.Delete(edge)
		wantSites(w, map[string]string{})
		if _, exists := w.Store.Get(key); exists {
			w.T.Error("the GatewayAddress outlived its Gateway")
		}
	})
}

func TestOtherControllersAreLeftAlone(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		wantConditions(w, putCustom(w, builtin.GatewayClasses, "/mine", "controllerName: "+ingress.Controller), "Accepted")
		wantConditions(w, putCustom(w, builtin.GatewayClasses, "/other", "controllerName: other.test/controller"))
		wantConditions(w, putCustom(w, builtin.Gateways, "infra/edge", "gatewayClassName: other, listeners: ["+httpListener+"]"))
		wantConditions(w, putCustom(w, builtin.HTTPRoutes, "shop/shop", onEdge+", "+toWeb))
		wantSites(w, map[string]string{})
	})
}
