package gateway

import (
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// DefaultClass is the name of the GatewayClass that the leader creates.
const DefaultClass = "skein"

// A Class is a GatewayClass.
type Class struct {
	Row      *state.Row
	obj      *gatewayv1.GatewayClass
	rejected *Issue
}

func (c *Class) ours() bool { return c.obj.Spec.ControllerName == ingress.Controller }

func (m *Model) loadClasses() {
	// Gateways keep working while the leader replaces a deleted default class.
	m.classes[DefaultClass] = &Class{obj: &gatewayv1.GatewayClass{Spec: gatewayv1.GatewayClassSpec{ControllerName: ingress.Controller}}}
	for row, obj := range each[gatewayv1.GatewayClass](m, builtin.GatewayClasses) {
		c := &Class{Row: row, obj: obj, rejected: checkAddressMode(obj.Annotations)}
		if obj.Spec.ParametersRef != nil {
			c.rejected = newIssue(gatewayv1.GatewayClassReasonInvalidParameters,
				"spec.parametersRef is not supported; use the annotation %s and the Router object", ingress.AnnotationAddress)
		}

		m.classes[obj.Name] = c
		if c.ours() {
			m.Classes = append(m.Classes, c)
		}
	}
}

func checkAddressMode(annotations map[string]string) *Issue {
	switch mode := annotations[ingress.AnnotationAddress]; mode {
	case "", ingress.AddressRouter, ingress.AddressClusterIP, ingress.AddressLoadBalancer:
		return nil
	default:
		return newIssue(gatewayv1.GatewayReasonInvalidParameters, "annotation %s: %.60q must be %s, %s or %s",
			ingress.AnnotationAddress, mode, ingress.AddressRouter, ingress.AddressClusterIP, ingress.AddressLoadBalancer)
	}
}

// supportedFeatures lists the conformance features that the router implements. Gateway API requires
// that they are sorted.
const supportedFeatures = `
	GRPCRoute GRPCRouteNamedRouteRule
	Gateway GatewayAddressEmpty GatewayHTTPListenerIsolation GatewayInfrastructurePropagation GatewayPort8080 GatewayStaticAddresses
	HTTPRoute HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode
	HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket HTTPRouteBackendRequestHeaderModification HTTPRouteBackendTimeout
	HTTPRouteCORS HTTPRouteDestinationPortMatching HTTPRouteHostRewrite HTTPRouteMethodMatching HTTPRouteNamedRouteRule
	HTTPRouteParentRefPort HTTPRoutePathRedirect HTTPRoutePathRewrite HTTPRoutePortRedirect HTTPRouteQueryParamMatching
	HTTPRouteRequestMirror HTTPRouteRequestMultipleMirrors HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout
	HTTPRouteResponseHeaderModification HTTPRouteSchemeRedirect
	ReferenceGrant`
