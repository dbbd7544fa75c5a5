package ingress

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// gatewayState describes the last sync of Gateway API objects that succeeded.
type gatewayState struct {
	model *gateway.Model
	hosts []string // on the shared ports
	// affectedBy holds the hosts whose Ingresses can affect a Gateway.
	affectedBy map[string]bool
	ours       map[state.Key]bool // the Gateways whose status the router maintains
	reported   map[state.Key]reported
	serving    map[string]bool // the UIDs of Gateways that have an address
}

// gatewaysChanged reports whether the Sites or the status of Gateway API objects may be outdated.
func (c *Controller) gatewaysChanged(changed map[state.Key]bool) bool {
	if c.resolver.Gateways() != c.gateways.model {
		return true
	}
	if len(c.gateways.model.Gateways) == 0 {
		return false
	}
	for key := range changed { // the Model has already checked the kinds that it depends on
		switch key.Kind {
		case object.KindService, object.KindSecret, object.KindNamespace:
		case object.KindIngress: // see affectedBy
		default:
			return true
		}
	}
	return changed[resync]
}

// gatewaysSynced records the Model that a successful sync has applied.
func (c *Controller) gatewaysSynced() {
	s := &c.gateways
	s.model = c.resolver.Gateways()
	s.hosts = c.resolver.GatewayHosts()
	s.affectedBy = map[string]bool{}
	s.ours = map[state.Key]bool{}
	for _, g := range s.model.Gateways {
		s.ours[g.Row.Key] = g.Ours
		for _, h := range g.Hosts {
			s.affectedBy[h.Name] = true
			if ingress.Wildcard(h.Name) != "" {
				s.affectedBy[ingress.Wildcard(h.Name)] = true
			}
		}
	}
}

// releasedStatus returns the status for a Gateway that the router no longer serves. It equals that
// of a new Gateway, so that another controller can take over.
func releasedStatus(now time.Time) *gatewayv1.GatewayStatus {
	status := &gatewayv1.GatewayStatus{}
	for _, t := range []gatewayv1.GatewayConditionType{gatewayv1.GatewayConditionAccepted, gatewayv1.GatewayConditionProgrammed} {
		status.Conditions = append(status.Conditions, metav1.Condition{
			Type: string(t), Status: metav1.ConditionUnknown, Reason: string(gatewayv1.GatewayReasonPending),
			Message: "the Gateway's class no longer belongs to the router", LastTransitionTime: controller.Stamp(now),
		})
	}
	return status
}

// recordGatewayClaims records the hosts of Gateways. It runs before Sites are resolved, because a
// Gateway serves only recorded hosts.
func (c *Controller) recordGatewayClaims(ctx context.Context) error {
	out := &batch{term: c.Term}
	wrote := false
	for _, g := range c.resolver.Gateways().Gateways {
		claims, changed := c.resolver.GatewayClaims(g)
		if !changed {
			continue
		}
		wrote = true
		if err := editCustom(ctx, out, g.Row, func(obj *object.Custom) error {
			delete(obj.Annotations, ingress.AnnotationClaims)
			if claims != nil {
				kind.SetJSONAnnotation(obj, ingress.AnnotationClaims, claims)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	if err := out.flush(ctx); err != nil || !wrote {
		return err
	}
	c.resolver.Reset(c.Now())
	for _, g := range c.resolver.Gateways().Gateways {
		if _, changed := c.resolver.GatewayClaims(g); changed { // a route changed meanwhile
			return errOutdated
		}
	}
	return nil
}

func editCustom(ctx context.Context, out *batch, row *state.Row, edit func(*object.Custom) error) error {
	decoded, err := object.DecodeAny(row)
	if err != nil {
		return err
	}
	obj := decoded.(*object.Custom)
	obj.SchemaID = "" // the edit is neither pruned nor defaulted
	if err := edit(obj); err != nil {
		return err
	}
	op, err := object.Put(obj, row.Version)
	if err != nil {
		return err
	}
	return out.add(ctx, op)
}

// writeGatewayPorts writes the Sites and GatewayAddresses of the ports that Gateways do not share.
func (c *Controller) writeGatewayPorts(ctx context.Context, out *batch) error {
	desired := map[state.Key]bool{}
	for _, g := range c.resolver.Gateways().Gateways {
		for _, h := range slices.Backward(g.Hosts) { // exact hosts before their wildcards
			if h.Scope == "" {
				continue
			}
			spec := c.resolver.ScopedSite(h)
			desired[state.Key{Kind: object.KindSite, Name: spec.Name()}] = true
			if err := c.writeSite(ctx, out, spec.Name(), spec); err != nil {
				return err
			}
		}
		if g.Address != nil {
			key := state.Key{Kind: object.KindGatewayAddress, Name: ingress.GatewayAddressName(g.Object.Namespace, g.Object.Name)}
			desired[key] = true
			if err := c.writeAddress(ctx, out, key, g.Address); err != nil {
				return err
			}
		}
	}
	for _, row := range slices.Concat(c.Store.List(object.KindGatewayAddress, "", ""), c.Store.List(object.KindSite, "", "")) {
		if desired[row.Key] || row.Key.Kind == object.KindSite && !ingress.IsScoped(row.Key.Name) {
			continue
		}
		if err := out.add(ctx, object.Remove(row, c.Now())); err != nil {
			return err
		}
	}
	return nil
}

func (c *Controller) writeAddress(ctx context.Context, out *batch, key state.Key, spec *ingress.GatewayAddressSpec) error {
	address := &ingress.GatewayAddress{}
	var version uint64
	if row, exists := c.Store.Get(key); exists {
		var err error
		if address, err = object.Decode[ingress.GatewayAddress](row); err != nil || reflect.DeepEqual(&address.Spec, spec) {
			return err
		}
		version = row.Version
	} else {
		address.ObjectMeta = metav1.ObjectMeta{Name: key.Name, UID: types.UID(c.UID()), CreationTimestamp: controller.Stamp(c.Now())}
	}
	address.Spec = *spec
	op, err := object.Put(address, version)
	if err != nil {
		return err
	}
	return out.add(ctx, op)
}

// updateGateways writes the status of Gateway API objects and records their Events.
func (c *Controller) updateGateways(ctx context.Context) error {
	out := &batch{term: c.Term}
	seen := map[state.Key]bool{}
	serving := map[string]bool{}
	released := map[state.Key]bool{}
	for _, g := range c.resolver.Gateways().Gateways {
		released[g.Row.Key] = !g.Ours && c.gateways.ours[g.Row.Key]
	}
	for _, report := range c.resolver.GatewayReports() {
		key := report.Row.Key
		uid := report.Row.UID
		seen[key] = true
		about := controller.Subject{Kind: gateway.KindName(key.Kind), ApiVersion: gatewayv1.GroupVersion.String(), Namespace: key.Namespace, Name: key.Name, Uid: uid}
		issues := slices.DeleteFunc(sites.GatewayIssues(report), func(i sites.Issue) bool { return i.Reason == sites.ReasonPending })
		c.gateways.reported[key] = c.recordIssues(about, c.gateways.reported[key], issues)
		serving[uid] = len(report.Addresses) > 0
		if serving[uid] && !c.gateways.serving[uid] && report.Status != nil {
			c.Events.Eventf(about, corev1.EventTypeNormal, reasonServing, "the router serves this Gateway at %s", kind.ClipTo(strings.Join(report.Addresses, ", "), 200))
		}
		if released[key] {
			report.Status = releasedStatus(c.Now())
		}
		if report.Status == nil {
			continue
		}
		if err := editCustom(ctx, out, report.Row, func(obj *object.Custom) (err error) {
			obj.Content["status"], err = runtime.DefaultUnstructuredConverter.ToUnstructured(report.Status)
			return err
		}); err != nil {
			return err
		}
	}
	maps.DeleteFunc(c.gateways.reported, func(key state.Key, _ reported) bool { return !seen[key] })
	c.gateways.serving = serving
	return out.flush(ctx)
}
