package routing

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/runtime/router/process"
)

// Network decides where the router listens and where it connects from.
type Network interface {
	// Plan is called for every change of the router's configuration while Sites exist.
	Plan(spec ingress.RouterSpec) Plan
	// Changed returns a channel that is signaled or closed when the result of Plan may have
	// changed. It is called before Plan.
	Changed() <-chan struct{}
}

// A Plan holds the router's addresses on this node.
type Plan struct {
	Listeners     []process.Listener
	Source        netip.Addr     // see router.Settings
	ProxyProtocol []netip.Prefix // see router.Settings
	// Conflicts explains why ports are missing from Listeners.
	Conflicts []string
	// Excluded explains why the router must not listen on this node. It is empty if the router may
	// listen.
	Excluded string
	// Firewall explains which of the Listeners the host's firewall blocks, if any.
	Firewall string
	// Pending is true if there is no plan yet. In that case, the router is left unchanged.
	Pending bool
}

// PlannedNetwork is the Network that a ports.Planner maintains.
type PlannedNetwork struct{ *ports.Planner }

// Plan converts the Planner's current plan. It ignores the spec, because the Planner watches the
// Router itself.
func (n PlannedNetwork) Plan(ingress.RouterSpec) Plan {
	from := n.Planner.Plan()
	if from == nil {
		return Plan{Pending: true}
	}
	plan := Plan{Source: routernet.LocalAddr, ProxyProtocol: from.ProxyProtocol, Firewall: from.Firewall}
	for _, l := range from.Listeners {
		plan.Listeners = append(plan.Listeners, process.Listener{Addr: l.Addr, TLS: l.TLS, Scope: l.Scope})
	}
	for _, c := range from.Conflicts {
		plan.Conflicts = append(plan.Conflicts, c.String())
	}
	if from.Excluded {
		plan.Excluded = "the node has the label " + corev1.LabelNodeExcludeBalancers
	}
	return plan
}
