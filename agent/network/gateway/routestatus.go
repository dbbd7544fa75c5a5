package gateway

import (
	"cmp"
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
)

// maxRefusals limits the refusals that are reported for one parent.
const maxRefusals = 16

func (r *reporter) collectRefusals(g *Gateway) {
	for _, h := range g.Hosts {
		_, refusals := r.env.Refusals(h)
		for _, group := range h.Groups {
			switch issue, p := refusals[group], group.parent; {
			case issue == nil:
				r.served[p] = true
			case group.Tier > 0 && issue.Reason != ReasonTooManyRules: // the route did not ask for this host
			case len(r.refused[p]) < maxRefusals:
				r.refused[p] = append(r.refused[p], issue)
			}
		}
	}
}

func (r *reporter) route(rt *Route) *Report {
	report := &Report{Row: rt.Row, Issues: slices.Clone(rt.issues)}
	report.add("", rt.unresolved, rt.invalid)
	ours := func(p gatewayv1.RouteParentStatus) bool { return p.ControllerName == ingress.Controller }
	status := &gatewayv1.RouteStatus{Parents: append([]gatewayv1.RouteParentStatus{}, rt.status.Parents...)}
	// Existing entries keep their positions, so that two controllers do not reorder them forever.
	status.Parents = slices.DeleteFunc(status.Parents, func(s gatewayv1.RouteParentStatus) bool {
		return ours(s) && !slices.ContainsFunc(rt.parents, func(p *parent) bool { return reflect.DeepEqual(p.ref, s.ParentRef) })
	})
	for _, p := range rt.parents {
		prefix := "gateway " + p.gateway.Object.Namespace + "/" + p.gateway.Object.Name + ": "
		report.add(prefix, p.rejected)
		rejected := p.rejected
		if len(rt.Rules) == 0 {
			rejected = cmp.Or(rejected, rt.invalid)
		}
		for _, issue := range r.refused[p] {
			if !r.served[p] {
				issue = &Issue{Reason: issue.Reason, Message: issue.Message}
				rejected = cmp.Or(rejected, issue)
			}
			report.add(prefix, issue)
		}

		r.accepted[p] = rejected == nil
		if r.served[p] {
			report.Rules = rt.Rules
		}
		i := slices.IndexFunc(status.Parents, func(s gatewayv1.RouteParentStatus) bool { return ours(s) && reflect.DeepEqual(p.ref, s.ParentRef) })
		if i < 0 {
			i = len(status.Parents)
			if i == maxParents {
				continue
			}
			status.Parents = append(status.Parents, gatewayv1.RouteParentStatus{ParentRef: p.ref, ControllerName: ingress.Controller})
		}
		conditions := slices.Clone(status.Parents[i].Conditions)
		generation := rt.Meta.Generation
		r.set(&conditions, generation, conditionAccepted, rejected)
		r.set(&conditions, generation, conditionResolvedRefs, rt.unresolved)
		partial := string(gatewayv1.RouteConditionPartiallyInvalid)
		if rejected == nil && rt.invalid != nil {
			// Gateway API prescribes the start of this message.
			r.setTo(&conditions, generation, partial, metav1.ConditionTrue, newIssue(rt.invalid.Reason, "Dropped Rule: %s", rt.invalid.Message))
		} else {
			meta.RemoveStatusCondition(&conditions, partial)
		}
		status.Parents[i].Conditions = conditions
	}
	report.setStatus(rt.status, status)
	return report
}
