package dataplane

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// selectors returns the kinds that the DataPlane watches.
func (t *DataPlane) selectors() []state.Selector {
	return []state.Selector{
		{Kind: object.KindNode, Late: true},
		{Kind: object.KindService},
		{Kind: object.KindEndpointSlice},
		{Kind: object.KindResolvedNetworkPolicy},
		{Kind: object.KindAddressPool},
		{Kind: object.KindGatewayAddress},
		{Kind: release.KindClosure},
		{Kind: object.KindDockerProject},
		{Kind: object.KindProjectNetwork},
		{Kind: object.KindDockerNetwork},
	}
}

// After it has reprogrammed the routes, follow delays changes of Nodes for routePace times as long
// as that took.
const (
	routePace     = 10
	maxRoutePause = 2 * time.Second
)

// follow applies committed changes from the store.
//
// Reprogramming the routes takes time in proportion to the number of nodes, so the changes are
// batched while many nodes join. A change of any other kind is applied at once, together with the
// Nodes that precede it. An endpoint therefore never lacks the route to its node.
func (t *DataPlane) follow(ctx context.Context, store *state.Store) error {
	var pausedUntil time.Time
	late := func() <-chan time.Time { return time.After(time.Until(pausedUntil)) }
	for batch, err := range state.Whole(store.FollowLate(ctx, 0, "", t.selectors(), late)) {
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}

		start := time.Now()
		rerouted := t.applyBatch(ctx, batch)
		if rerouted {
			pausedUntil = time.Now().Add(min(routePace*time.Since(start), maxRoutePause))
		}
	}
	return nil
}

// applyBatch applies one batch of changes to the model and the kernel. It reports whether it
// reprogrammed the routes between nodes after their initial setup.
func (t *DataPlane) applyBatch(ctx context.Context, b state.Batch) (rerouted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	diff := t.model.apply(b, t.log)
	if diff.pools {
		t.floating.set(t.model.assignment(t.cfg.Node))
	}
	t.queueFlush(diff.removed...)
	t.index = b.Index
	t.backends.observe(b)
	if !t.initialized {
		t.initialize(ctx)
		return false
	}
	if diff.nodes || diff.hostGateways {
		t.setOverlay(ctx)
	}
	change := loadbalancer.Change{Put: map[loadbalancer.Frontend]loadbalancer.Service{}}
	if diff.projects {
		t.changeProjects(&change)
	}
	if diff.nodes {
		nodes := t.model.addresses()
		change.Nodes = &nodes
		t.peers = t.returnPeers()
		t.tunnels = t.tunneled()
		change.Peers = &t.peers
		change.Tunneled = &t.tunnels
	}
	if diff.ownBlocks && t.cfg.SelfTest {
		pods := t.pods()
		change.LocalPods = &pods
		t.addProbeService(change.Put)
	}
	if diff.ownBlocks {
		source := t.model.routerSource()
		change.RouterSource = &source
	}
	routerMoved := false
	if diff.pools {
		all := t.model.floating()
		api := t.model.apiFloating()
		change.Floating = &all
		change.AgentFloating = &api
	}
	if diff.pools || diff.nodes {
		routerMoved = t.changeRouterFrontends(&change)
	}
	t.touchIsolatedBackends(diff.policies)
	if len(diff.policies) > 0 {
		t.cfg.Names.SetClients(t.dnsClients())
	}
	if len(diff.policies) > 0 || diff.projects || diff.openPorts || (diff.nodes || diff.gateways || routerMoved) && t.model.hasPolicies() {
		policy := t.policy()
		change.Policy = &policy
	}
	services := diff.services
	if diff.liveness {
		services = t.model.all()
	} else if diff.self {
		services = unique(append(services, t.model.balanced()...))
	}
	t.change(ctx, &change, services)
	if diff.nodes || diff.probes {
		t.updateTopology()
	}
	if t.tableErr != nil {
		return diff.nodes // writeTable acknowledges the index
	}
	withdrawn := slices.ContainsFunc(diff.removed, func(d removedEndpoint) bool { return !d.dead }) // the endpoint's Pod may be terminating
	if diff.endpoints && (t.model.terminating > 0 || withdrawn || diff.unready) {                   // a node that shuts down waits for its unready Pods
		t.acks.reached(b.Index)
	} else {
		t.acks.passed(b.Index)
	}
	return diff.nodes
}
