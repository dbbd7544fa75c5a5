package gateway

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// Grants reports whether a ReferenceGrant lets the objects in from refer to a Service or Secret.
func Grants(grant *gatewayv1.ReferenceGrant, from gatewayv1.ReferenceGrantFrom, to state.Key) bool {
	return grant.Namespace == to.Namespace && slices.Contains(grant.Spec.From, from) && slices.ContainsFunc(grant.Spec.To, func(t gatewayv1.ReferenceGrantTo) bool {
		return t.Group == "" && string(t.Kind) == to.Kind && text(t.Name, to.Name) == to.Name
	})
}

// Granted reports whether Grants is true for any stored ReferenceGrant.
func (m *Model) Granted(from gatewayv1.ReferenceGrantFrom, to state.Key) bool {
	return slices.ContainsFunc(m.grants[to.Namespace], func(grant *gatewayv1.ReferenceGrant) bool { return Grants(grant, from, to) })
}

// checkGrant returns why an object may not refer to a Service or Secret, or nil. It must be called
// before the target is read, so that the status does not reveal whether the target exists.
func (m *Model) checkGrant(fromKind, fromNamespace string, to state.Key) *Issue {
	from := gatewayv1.ReferenceGrantFrom{Group: gatewayv1.GroupName, Kind: gatewayv1.Kind(fromKind), Namespace: gatewayv1.Namespace(fromNamespace)}
	if to.Namespace == fromNamespace || m.Granted(from, to) {
		return nil
	}
	return newIssue(gatewayv1.RouteReasonRefNotPermitted, "no ReferenceGrant in namespace %s lets %ss in namespace %s use %s %s",
		to.Namespace, fromKind, fromNamespace, strings.ToLower(to.Kind), to.Name)
}

// backend resolves a route's reference to a port of a Service.
func (m *Model) backend(r *Route, ref *gatewayv1.BackendObjectReference) (route.Target, *Issue) {
	key := state.Key{Kind: text(ref.Kind, object.KindService), Namespace: text(ref.Namespace, r.Meta.Namespace), Name: string(ref.Name)}
	if text(ref.Group, "") != "" || key.Kind != object.KindService {
		return route.Target{}, newIssue(gatewayv1.RouteReasonInvalidKind, "the backend %s is not a Service", key.Name)
	}
	if denied := m.checkGrant(r.Kind, r.Meta.Namespace, key); denied != nil {
		return route.Target{}, denied
	}
	var svc *corev1.Service
	if row := m.get(key); row != nil {
		svc = derive(m, row, func() *corev1.Service {
			svc, _ := object.Decode[corev1.Service](row) // nil if it cannot be decoded
			return svc
		})
	}
	port := ptr.Deref(ref.Port, 0)
	switch {
	case svc == nil:
		return route.Target{}, newIssue(gatewayv1.RouteReasonBackendNotFound, "service %s does not exist in namespace %s", key.Name, key.Namespace)
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		return route.Target{}, newIssue(gatewayv1.RouteReasonInvalidKind,
			"service %s is of type ExternalName; use a Service without a selector and an EndpointSlice", key.Name)
	case !networking.AllPorts(svc) && !slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool {
		return p.Port == port && (p.Protocol == "" || p.Protocol == corev1.ProtocolTCP)
	}):
		return route.Target{}, newIssue(gatewayv1.RouteReasonBackendNotFound, "service %s has no TCP port %d", key.Name, port)
	}
	return route.Target{Namespace: key.Namespace, Service: key.Name, Port: strconv.Itoa(int(port))}, nil
}
