package sites

import (
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// authService returns the Service port that the auth-url in a rule's options names, if any.
func authService(o *route.Options) (route.Target, bool) {
	if o.ForwardAuth == nil {
		return route.Target{}, false
	}
	target := o.ForwardAuth.Target
	_, outside := route.CutOutsideHost(target.Service)
	return target, target.Service != "" && !outside
}

// An AmbiguousHost is a host of the form SERVICE.NAMESPACE in an auth-url. Pods resolve such a name
// to a Service, but the router looks it up as a domain. Otherwise, a namespace named "com" or "lan"
// could take the place of an outside authentication service.
type AmbiguousHost struct {
	Host      string
	Namespace string
	URL       string // the auth-url that names the Service
}

// AmbiguousAuthHost reports whether the auth-url of a rule has an AmbiguousHost that no Ingress or
// Gateway claims. It does not check that the Service exists.
func (r *Resolver) AmbiguousAuthHost(rule *route.Rule) (AmbiguousHost, bool) {
	auth := rule.Options.ForwardAuth
	if auth == nil {
		return AmbiguousHost{}, false
	}

	host, outside := route.CutOutsideHost(auth.Target.Service)
	service, namespace, _ := strings.Cut(host, ".")
	if !outside || strings.Count(host, ".") != 1 || len(r.ownership(host).claimants) > 0 {
		return AmbiguousHost{}, false
	}

	name := host + ".svc"
	if namespace == rule.Namespace {
		name = service // the form that also admits the router in a Compose project
	}
	scheme, rest, _ := strings.Cut(auth.URL, "://")
	return AmbiguousHost{Host: host, Namespace: namespace, URL: scheme + "://" + name + rest[len(host):]}, true
}

// authHostIssues warns about an AmbiguousHost whose namespace exists.
func (r *Resolver) authHostIssues(e *entry) []Issue {
	a, ok := r.AmbiguousAuthHost(&route.Rule{Namespace: e.key.Namespace, Options: e.settings.Options})
	if !ok || a.Namespace != e.key.Namespace && get[corev1.Namespace](r, state.Key{Kind: object.KindNamespace, Name: a.Namespace}) == nil {
		return nil
	}
	return []Issue{{Info, ReasonInvalidAuthService, fmt.Sprintf(
		"the router looks up %s in auth-url as an outside domain; for the Service in namespace %s, use %s", a.Host, a.Namespace, a.URL)}}
}

// AuthService returns the Service that the auth-url of an Ingress names, if any. The Sites of the
// Ingress depend on that Service and on the ReferenceGrants in its namespace.
func (r *Resolver) AuthService(key state.Key) (state.Key, bool) {
	e := r.entry(key)
	if e == nil {
		return state.Key{}, false
	}
	target, ok := authService(&e.settings.Options)
	return state.Key{Kind: object.KindService, Namespace: target.Namespace, Name: target.Service}, ok
}

// authServiceProblem returns why the Service in a rule's auth-url cannot be used, or "". It checks
// the permission first, so that the result does not reveal the Services of other namespaces.
func (r *Resolver) authServiceProblem(rule *route.Rule) string {
	to, ok := authService(&rule.Options)
	if !ok {
		return ""
	}
	if to.Namespace != rule.Namespace && !r.granted(rule.Namespace, to) {
		return fmt.Sprintf("auth-url names service %[1]s in namespace %[2]s, which has no ReferenceGrant for the Ingresses in namespace %[3]s; "+
			"to create it, run: echo '{apiVersion: gateway.networking.k8s.io/v1, kind: ReferenceGrant, metadata: {name: %[1]s-for-%[3]s, namespace: %[2]s}, "+
			`spec: {from: [{group: networking.k8s.io, kind: Ingress, namespace: %[3]s}], to: [{group: "", kind: Service, name: %[1]s}]}}' | skein apply -f -`,
			to.Service, to.Namespace, rule.Namespace)
	}
	if problem := r.backendProblem(&route.Rule{Namespace: to.Namespace, Service: to.Service, Port: to.Port}); problem != "" {
		return "auth-url: " + problem
	}
	return ""
}

// granted reports whether a ReferenceGrant lets the Ingresses of a namespace use a Service.
func (r *Resolver) granted(namespace string, to route.Target) bool {
	from := gatewayv1.ReferenceGrantFrom{Group: networkingv1.GroupName, Kind: object.KindIngress, Namespace: gatewayv1.Namespace(namespace)}
	service := state.Key{Kind: object.KindService, Namespace: to.Namespace, Name: to.Service}
	for key, obj := range r.pending {
		if key.Kind != builtin.ReferenceGrants {
			continue
		}
		var grant gatewayv1.ReferenceGrant
		if body, err := json.Marshal(obj); err == nil && json.Unmarshal(body, &grant) == nil && gateway.Grants(&grant, from, service) {
			return true
		}
	}
	return r.Gateways().Granted(from, service)
}
