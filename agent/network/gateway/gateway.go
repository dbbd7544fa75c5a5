package gateway

import (
	"cmp"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// A Gateway is a Gateway together with the hosts that it serves.
type Gateway struct {
	Row    *state.Row
	Object *gatewayv1.Gateway
	// Ours is true if the Gateway's class belongs to the router. The fields below are set only then.
	Ours  bool
	Hosts []*Host // sorted by scope and name
	// Address describes the ports that the Gateway does not share. It is nil if there are none.
	Address *ingress.GatewayAddressSpec

	mode      string // a value of ingress.AnnotationAddress
	static    string // the requested pool address
	listeners []*listener
	rejected  *Issue // why the Gateway is not accepted
	unusable  *Issue // why the requested addresses cannot be assigned
	issues    []Issue
}

func (m *Model) loadGateways() {
	for row, obj := range each[gatewayv1.Gateway](m, builtin.Gateways) {
		g := &Gateway{Row: row, Object: obj}
		m.Gateways = append(m.Gateways, g)
		m.gateways[row.Key] = g
		class := m.classes[string(obj.Spec.GatewayClassName)]
		if class == nil {
			g.issues = []Issue{*newIssue("UnknownClass", "the router does not serve this Gateway, because GatewayClass %s does not exist; "+
				"set gatewayClassName to %s, or create the class with the controller %s", obj.Spec.GatewayClassName, DefaultClass, ingress.Controller)}
		} else {
			g.Ours = class.ours()
			if g.Ours {
				m.checkGateway(g, class)
				m.loadListeners(g)
				g.planAddress()
			}
		}
	}
	slices.SortFunc(m.Gateways, func(a, b *Gateway) int { return byAge(&a.Object.ObjectMeta, &b.Object.ObjectMeta) })
}

func (m *Model) checkGateway(g *Gateway, class *Class) {
	spec := &g.Object.Spec
	g.mode = cmp.Or(g.Object.Annotations[ingress.AnnotationAddress], class.obj.Annotations[ingress.AnnotationAddress], ingress.AddressRouter)
	switch {
	case class.rejected != nil:
		g.rejected = newIssue(gatewayv1.GatewayReasonInvalidParameters, "GatewayClass %s is invalid: %s", spec.GatewayClassName, class.rejected.Message)
	case spec.Infrastructure != nil && spec.Infrastructure.ParametersRef != nil:
		g.rejected = newIssue(gatewayv1.GatewayReasonInvalidParameters,
			"spec.infrastructure.parametersRef is not supported; use the annotation %s", ingress.AnnotationAddress)
	default:
		g.rejected = cmp.Or(checkAddressMode(g.Object.Annotations), m.checkAddresses(g))
	}
	if spec.TLS != nil && spec.TLS.Backend != nil {
		g.issues = append(g.issues, ignored("spec.tls.backend"))
	}
	if a := spec.AllowedListeners; a != nil && a.Namespaces != nil && text(a.Namespaces.From, "None") != "None" {
		g.issues = append(g.issues, ignored("spec.allowedListeners"))
	}
}

// checkAddresses interprets spec.addresses, and returns why the Gateway must be rejected.
func (m *Model) checkAddresses(g *Gateway) *Issue {
	var requested []string
	for _, a := range g.Object.Spec.Addresses {
		if t := text(a.Type, string(gatewayv1.IPAddressType)); t != string(gatewayv1.IPAddressType) {
			return newIssue(gatewayv1.GatewayReasonUnsupportedAddress, "addresses of type %s are not supported; use the type IPAddress", t)
		}
		if a.Value != "" {
			requested = append(requested, a.Value)
		}
	}
	if len(requested) == 0 {
		return nil
	}
	addr, err := netip.ParseAddr(requested[0])
	switch {
	case len(requested) > 1 || err != nil || !addr.Is4() || !addr.IsGlobalUnicast():
		g.unusable = newIssue(gatewayv1.GatewayReasonAddressNotUsable, "spec.addresses must be a single IPv4 address from an AddressPool")
	case addr == m.routerAddress():
		g.mode = ingress.AddressRouter
	default:
		g.mode = ingress.AddressLoadBalancer
		g.static = addr.String()
	}
	return nil
}

func (m *Model) routerAddress() netip.Addr {
	if row := m.get(state.Key{Kind: object.KindRouter, Name: ingress.RouterName}); row != nil {
		if router, err := object.Decode[ingress.Router](row); err == nil {
			return routernet.RequestedAddress(&router.Spec)
		}
	}
	return netip.Addr{}
}

// scope returns the scope of the Sites for one of the Gateway's ports.
func (g *Gateway) scope(port int32) string {
	if g.mode == ingress.AddressRouter && (port == routernet.HTTPPort || port == routernet.HTTPSPort) {
		return ""
	}
	return route.Scope(g.Object.Namespace, g.Object.Name, port)
}

// open returns the listeners whose ports the router opens.
func (g *Gateway) open() []*listener {
	if g.rejected != nil || g.unusable != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(g.listeners), func(l *listener) bool { return l.rejected != nil })
}

// SharesPorts reports whether the Gateway listens on the ports that Ingresses use.
func (g *Gateway) SharesPorts() bool {
	return slices.ContainsFunc(g.open(), func(l *listener) bool { return g.scope(l.Port) == "" })
}

func (g *Gateway) planAddress() {
	var ports []ingress.GatewayPort
	for _, l := range g.open() {
		if p := l.port(); g.scope(l.Port) != "" && !slices.Contains(ports, p) {
			ports = append(ports, p)
		}
	}
	if len(ports) == 0 {
		return
	}
	slices.SortFunc(ports, func(a, b ingress.GatewayPort) int { return cmp.Compare(a.Port, b.Port) })
	g.Address = &ingress.GatewayAddressSpec{
		Namespace: g.Object.Namespace, Gateway: g.Object.Name, UID: g.Object.UID, Type: corev1.ServiceType(g.mode), Address: g.static, Ports: ports,
	}
	if g.mode == ingress.AddressRouter {
		g.Address.Type = corev1.ServiceTypeNodePort
	}
	if infra := g.Object.Spec.Infrastructure; infra != nil {
		g.Address.Labels = stringMap(infra.Labels)
		g.Address.Annotations = stringMap(infra.Annotations)
	}
}

func stringMap[K, V ~string](in map[K]V) map[string]string {
	if len(in) == 0 {
		return nil
	}
	out := make(map[string]string, len(in))
	for key, value := range in {
		out[string(key)] = string(value)
	}
	return out
}
