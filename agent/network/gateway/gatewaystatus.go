package gateway

import (
	"cmp"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
)

func (r *reporter) gateway(g *Gateway) *Report {
	report := &Report{Row: g.Row, Issues: slices.Clone(g.issues)}
	if !g.Ours {
		return report
	}
	report.add("", g.rejected, g.unusable)
	lost := map[string]*Issue{} // by host
	for _, h := range g.Hosts {
		if issue, _ := r.env.Refusals(h); issue != nil && h.Listed {
			lost[h.Name] = issue
		}
	}
	old := &g.Object.Status
	generation := g.Object.Generation
	own := r.env.AddressStatus(g)
	status := &gatewayv1.GatewayStatus{Conditions: slices.Clone(old.Conditions)}
	var invalid, waiting *Issue
	var valid, programmed bool
	for _, l := range g.listeners {
		addresses, pending := r.listenerAddresses(g, l, &own)
		var conflict *Issue
		if g.scope(l.Port) == "" {
			conflict = lost[l.host]
		}
		problem := cmp.Or(g.rejected, g.unusable, l.rejected, conflict)
		if problem == nil && l.lacksCertificate() {
			problem = l.unresolved
		}
		prefix := fmt.Sprintf("listener %s: ", l.Name)
		report.add(prefix, l.rejected, conflict, l.unresolved)
		if problem == nil {
			report.add(prefix, pending)
			waiting = cmp.Or(waiting, pending)
			programmed = programmed || pending == nil
		}
		if issue := cmp.Or(l.rejected, conflict); issue != nil {
			invalid = cmp.Or(invalid, newIssue(gatewayv1.GatewayReasonListenersNotValid, "%s%s", prefix, issue.Message))
		} else {
			valid = true
		}
		if len(report.Addresses) == 0 {
			report.Addresses = addresses[:min(len(addresses), maxAddresses)]
		}
		status.Listeners = append(status.Listeners, r.listener(g, l, conflict, problem, pending))
	}
	for _, addr := range report.Addresses {
		status.Addresses = append(status.Addresses, gatewayv1.GatewayStatusAddress{Type: new(gatewayv1.IPAddressType), Value: addr})
	}
	if g.rejected == nil && valid && invalid != nil {
		r.setTo(&status.Conditions, generation, conditionAccepted, metav1.ConditionTrue, invalid)
	} else {
		r.set(&status.Conditions, generation, conditionAccepted, cmp.Or(g.rejected, invalid))
	}
	var notProgrammed *Issue
	if !programmed {
		notProgrammed = cmp.Or(g.unusable, waiting, newIssue(gatewayv1.GatewayReasonInvalid, "no listener can be served"))
	}
	r.set(&status.Conditions, generation, conditionProgrammed, notProgrammed)
	report.setStatus(old, status)
	return report
}

// listenerAddresses returns the addresses at which a listener's port is open, or why there are none.
func (r *reporter) listenerAddresses(g *Gateway, l *listener, own *ingress.GatewayAddressStatus) (addresses []string, pending *Issue) {
	switch {
	case cmp.Or(g.rejected, g.unusable, l.rejected) != nil:
		return nil, nil
	case g.scope(l.Port) == "":
		addresses = r.env.RouterAddresses(l.Port)
		if len(addresses) == 0 { // the cluster's status reports a router that cannot start
			return nil, &Issue{string(gatewayv1.GatewayReasonPending), fmt.Sprintf(`no router serves port %d yet; see "skein router status"`, l.Port), true}
		}
		return addresses, nil
	case !slices.ContainsFunc(own.Ports, func(p ingress.BoundPort) bool { return p.GatewayPort == l.port() }):
	case g.mode == ingress.AddressRouter:
		addresses = r.env.NodeAddresses()
	case g.static == "" || slices.Contains(own.Addresses, g.static):
		addresses = own.Addresses
	}
	switch {
	case len(addresses) > 0:
		return addresses, nil
	case own.Problem == "":
		return nil, &Issue{string(gatewayv1.GatewayReasonPending), fmt.Sprintf("port %d has no address yet", l.Port), true}
	case g.static != "":
		return nil, newIssue(gatewayv1.GatewayReasonAddressNotUsable, "%s", own.Problem)
	}
	return nil, newIssue(gatewayv1.GatewayReasonAddressNotAssigned, "%s", own.Problem)
}

// listener returns the status of a listener. conflict is set if another namespace owns its host,
// problem if it cannot be served for any reason, and pending if it has no address.
func (r *reporter) listener(g *Gateway, l *listener, conflict, problem, pending *Issue) gatewayv1.ListenerStatus {
	status := gatewayv1.ListenerStatus{Name: l.Name, SupportedKinds: []gatewayv1.RouteGroupKind{}}
	for _, old := range g.Object.Status.Listeners {
		if old.Name == l.Name {
			status.Conditions = slices.Clone(old.Conditions)
		}
	}
	for _, name := range l.kinds {
		status.SupportedKinds = append(status.SupportedKinds, gatewayv1.RouteGroupKind{Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: gatewayv1.Kind(name)})
	}
	counted := map[*Route]bool{}
	for _, parents := range l.attached {
		for _, p := range parents {
			if r.accepted[p] && !counted[p.route] {
				counted[p.route] = true
				status.AttachedRoutes++
			}
		}
	}
	if conflict != nil {
		conflict = newIssue(gatewayv1.ListenerReasonHostnameConflict, "%s", conflict.Message)
	} else if l.conflicted {
		conflict = l.rejected
	}
	if problem != nil {
		problem = newIssue(gatewayv1.ListenerReasonInvalid, "%s", problem.Message)
	} else if pending != nil {
		problem = newIssue(gatewayv1.ListenerReasonPending, "%s", pending.Message)
	}
	generation := g.Object.Generation
	r.set(&status.Conditions, generation, conditionAccepted, cmp.Or(l.rejected, conflict))
	r.set(&status.Conditions, generation, conditionResolvedRefs, l.unresolved)
	r.set(&status.Conditions, generation, conditionProgrammed, problem)
	conflicted := string(gatewayv1.ListenerConditionConflicted)
	if conflict != nil {
		r.setTo(&status.Conditions, generation, conflicted, metav1.ConditionTrue, conflict)
	} else {
		meta.RemoveStatusCondition(&status.Conditions, conflicted)
	}
	return status
}
