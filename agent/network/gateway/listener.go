package gateway

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

type listener struct {
	*gatewayv1.Listener
	host     string
	kinds    []string        // of the routes that may attach
	selector labels.Selector // of the namespaces whose routes may attach; nil for the Gateway's own

	rejected   *Issue // why the listener is not accepted
	conflicted bool   // rejected describes a conflict with another listener
	unresolved *Issue // the first invalid reference

	certificates []*certificate // only usable ones
	issuer       ingress.Issuer // for the hosts that certificates does not cover

	attached map[string][]*parent // by the intersection of the route's and the listener's hosts
}

func (l *listener) tls() bool { return l.Protocol == gatewayv1.HTTPSProtocolType }

func (l *listener) port() ingress.GatewayPort { return ingress.GatewayPort{Port: l.Port, TLS: l.tls()} }

// lacksCertificate reports whether the listener needs a certificate and has no source for one.
func (l *listener) lacksCertificate() bool {
	return l.tls() && len(l.certificates) == 0 && l.issuer == ""
}

func (m *Model) loadListeners(g *Gateway) {
	for i := range g.Object.Spec.Listeners {
		spec := &g.Object.Spec.Listeners[i]
		l := &listener{Listener: spec, host: text(spec.Hostname, route.AnyHost), attached: map[string][]*parent{}}
		g.listeners = append(g.listeners, l)
		if l.Protocol != gatewayv1.HTTPProtocolType && !l.tls() {
			l.rejected = newIssue(gatewayv1.ListenerReasonUnsupportedProtocol,
				"the protocol %s is not supported; use HTTP, HTTPS or a Service of type LoadBalancer", l.Protocol)
			continue
		}
		l.rejected = cmp.Or(g.checkListener(l), l.loadSelector())
		if l.tls() {
			m.loadCertificates(g, l)
		}
		l.loadKinds()
	}
	valid := slices.DeleteFunc(slices.Clone(g.listeners), func(l *listener) bool { return l.rejected != nil })
	for _, l := range valid {
		for _, other := range valid {
			switch {
			case l == other || l.Port != other.Port:
			case l.Protocol != other.Protocol:
				l.rejected = newIssue(gatewayv1.ListenerReasonProtocolConflict, "listener %s uses port %d for %s", other.Name, l.Port, other.Protocol)
			case l.host == other.host:
				l.rejected = newIssue(gatewayv1.ListenerReasonHostnameConflict, "listener %s has the same port and host name", other.Name)
			}
		}
		l.conflicted = l.rejected != nil
	}
}

func (g *Gateway) checkListener(l *listener) *Issue {
	switch {
	case g.scope(l.Port) == "" && l.tls() != (l.Port == routernet.HTTPSPort):
		return newIssue(gatewayv1.ListenerReasonPortUnavailable, "the router does not serve %s on port %d; use another port, "+
			"or give the Gateway its own address with the annotation %s", l.Protocol, l.Port, ingress.AnnotationAddress)
	case l.tls() && g.validatesClients(l.Port): // serving the listener anyway would admit every client
		return newIssue(gatewayv1.ListenerReasonUnsupportedValue, "client certificates (spec.tls.frontend) are not supported")
	case l.TLS != nil && text(l.TLS.Mode, "") == string(gatewayv1.TLSModePassthrough):
		return newIssue(gatewayv1.ListenerReasonUnsupportedValue, "TLS passthrough is not supported")
	}
	return nil
}

func (g *Gateway) validatesClients(port int32) bool {
	config := g.Object.Spec.TLS
	if config == nil || config.Frontend == nil {
		return false
	}
	for _, p := range config.Frontend.PerPort {
		if p.Port == port {
			return p.TLS.Validation != nil
		}
	}
	return config.Frontend.Default.Validation != nil
}

func (l *listener) loadKinds() {
	supported := []string{route.KindHTTPRoute, route.KindGRPCRoute}
	if l.AllowedRoutes == nil || len(l.AllowedRoutes.Kinds) == 0 {
		l.kinds = supported
		return
	}
	for _, k := range l.AllowedRoutes.Kinds {
		switch name := string(k.Kind); {
		case text(k.Group, gatewayv1.GroupName) != gatewayv1.GroupName || !slices.Contains(supported, name):
			l.unresolved = cmp.Or(l.unresolved, newIssue(gatewayv1.ListenerReasonInvalidRouteKinds,
				"routes of kind %s are not supported; use HTTPRoute or GRPCRoute", name))
		case !slices.Contains(l.kinds, name):
			l.kinds = append(l.kinds, name)
		}
	}
}

func (l *listener) loadSelector() *Issue {
	if l.AllowedRoutes == nil || l.AllowedRoutes.Namespaces == nil {
		return nil
	}
	switch from := l.AllowedRoutes.Namespaces; gatewayv1.FromNamespaces(text(from.From, "")) {
	case gatewayv1.NamespacesFromAll:
		l.selector = labels.Everything()
	case gatewayv1.NamespacesFromNone:
		l.selector = labels.Nothing()
	case gatewayv1.NamespacesFromSelector:
		selector, err := metav1.LabelSelectorAsSelector(from.Selector)
		l.selector = selector
		if err != nil {
			l.selector = labels.Nothing()
			return newIssue(gatewayv1.ListenerReasonUnsupportedValue, "allowedRoutes.namespaces.selector: %v", err)
		}
	default:
	}
	return nil
}

// allows reports whether a listener allows the kind and the namespace of a route.
func (m *Model) allows(g *Gateway, l *listener, r *Route) bool {
	switch {
	case !slices.Contains(l.kinds, r.Kind):
		return false
	case l.selector == nil:
		return r.Meta.Namespace == g.Object.Namespace
	}
	return l.selector.Empty() || l.selector.Matches(m.namespaceLabels(r.Meta.Namespace))
}

func (m *Model) namespaceLabels(name string) labels.Set {
	row := m.get(state.Key{Kind: object.KindNamespace, Name: name})
	if row == nil {
		return labels.Set{corev1.LabelMetadataName: name}
	}
	return *derive(m, row, func() *labels.Set {
		set := labels.Set{}
		if namespace, err := object.Decode[corev1.Namespace](row); err == nil {
			maps.Copy(set, namespace.Labels)
		}
		set[corev1.LabelMetadataName] = name // this label is not stored
		return &set
	})
}
