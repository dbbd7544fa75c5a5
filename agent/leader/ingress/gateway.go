package ingress

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/gateway"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/sites"
	"github.com/skein-dev/skein/consensus/state"
)

// gatewayState describes the last sync of Gateway API objects that succeeded.
type gatewayState struct {
	model    *gateway.Model
	hosts    []string // on the shared ports
	reported map[state.Key]reported
	serving  map[string]bool // the UIDs of Gateways that have an address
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
		if key.Kind != object.KindService && key.Kind != object.KindSecret && key.Kind != object.KindNamespace {
			return true
		}
	}
	return false
}

// recordGatewayClaims records the hosts of Gateways. It runs before Sites are resolved, because a
// Gateway serves only recorded hosts.
func (c *Controller) recordGatewayClaims(ctx context.Context) error {
	out, wrote := &batch{term: c.Term}, false
	for _, g := range c.resolver.Gateways().Gateways {
		claims, changed := c.resolver.GatewayClaims(g)
		if !changed {
			continue
		}
		wrote = true
		if err := editCustom(ctx, out, g.Row, func(obj *object.Custom) error {
			if delete(obj.Annotations, ingress.AnnotationClaims); claims != nil {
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
	if err := edit(decoded.(*object.Custom)); err != nil {
		return err
	}
	op, err := object.Put(decoded, row.Version)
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
	address, version := &ingress.GatewayAddress{}, uint64(0)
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
	out, seen := &batch{term: c.Term}, map[state.Key]bool{}
	serving := map[string]bool{}
	for _, report := range c.resolver.GatewayReports() {
		key, uid := report.Row.Key, report.Row.UID
		seen[key] = true
		about := controller.Subject{Kind: gateway.KindName(key.Kind), ApiVersion: gatewayv1.GroupVersion.String(), Namespace: key.Namespace, Name: key.Name, Uid: uid}
		issues := slices.DeleteFunc(sites.GatewayIssues(report), func(i sites.Issue) bool { return i.Reason == sites.ReasonPending })
		c.gateways.reported[key] = c.recordIssues(about, c.gateways.reported[key], issues)
		if serving[uid] = len(report.Addresses) > 0; serving[uid] && !c.gateways.serving[uid] && report.Status != nil {
			c.Events.Eventf(about, corev1.EventTypeNormal, reasonServing, "the router serves this Gateway at %s", kind.ClipTo(strings.Join(report.Addresses, ", "), 200))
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
