package dataplane

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const (
	// openTimeout limits the wait for other nodes to open a project. Until they have, they drop the
	// packets to its Pods, and clients retransmit them.
	openTimeout = 5 * time.Second
	// endpointsTimeout is how long the clients of an open project wait for a Service's first endpoint.
	endpointsTimeout = 3 * time.Second
)

// A heldPhase is the progress of a heldProject.
type heldPhase int

const (
	inTrial           heldPhase = iota // the Closure exists
	awaitingNodes                      // the nodes of the project's Pods may still enforce it
	awaitingEndpoints                  // only the clients of Services without endpoints wait
	resumed
)

// A heldProject is a project whose outside clients wait. It remembers Services and host ports,
// because a trial removes the Pods that identify them. The DataPlane's mu guards it.
type heldProject struct {
	phase     heldPhase
	resuming  bool // resume was started
	services  map[state.Key]bool
	hostPorts map[loadbalancer.Frontend]bool
}

// holds reports whether the clients of a port with this number of endpoints wait.
func (p *heldProject) holds(endpoints int) bool {
	if p.phase == awaitingEndpoints {
		return endpoints == 0
	}
	return p.phase != resumed
}

// syncHeld updates the held projects from the model and the local Pods. The caller holds mu.
func (t *DataPlane) syncHeld() {
	for namespace := range t.model.closures {
		switch p := t.held[namespace]; {
		case p == nil:
			t.held[namespace] = &heldProject{services: map[state.Key]bool{}, hostPorts: map[loadbalancer.Frontend]bool{}}
		case p.phase != inTrial: // the next trial has begun
			t.held[namespace] = &heldProject{services: p.services, hostPorts: p.hostPorts}
		}
	}

	for namespace, p := range t.held {
		if _, exists := t.model.closures[namespace]; !exists && p.phase == inTrial {
			p.phase = awaitingNodes
		}
		t.touchIsolatedBackends(map[string]bool{namespace: true})
		t.demandChanged.Notify()
	}

	for key, s := range t.model.services {
		if p := t.held[key.Namespace]; p != nil && t.leadsToProject(s) {
			p.services[key] = true
		}
	}

	for _, l := range t.localPods {
		for f := range l.hostPorts {
			t.reserveHostPort(l, f)
		}
	}
}

// leadsToProject reports whether a Service belongs to its namespace's project or selects one of its Pods.
func (t *DataPlane) leadsToProject(s *service) bool {
	if release.InProject(s.Namespace, s.Labels) {
		return true
	}

	running, terminating := t.members(s)
	return slices.ContainsFunc(slices.Concat(running, terminating), func(c candidate) bool {
		return slices.Contains(t.model.closures[s.Namespace].members, c.addr)
	})
}

// reserveHostPort keeps a Pod's host port for its project, if that is held, and for no other project.
func (t *DataPlane) reserveHostPort(l localPod, f loadbalancer.Frontend) {
	for namespace, p := range t.held {
		if l.namespace == namespace && l.inProject() && !t.isAgentPort(f) {
			p.hostPorts[f] = true
		} else {
			delete(p.hostPorts, f)
		}
	}
}

// pausedFrontends returns the frontends at which a project's outside clients wait. The caller holds mu.
func (t *DataPlane) pausedFrontends(p *heldProject) []loadbalancer.Frontend {
	all := t.hostPorts()
	maps.DeleteFunc(all, func(f loadbalancer.Frontend, _ loadbalancer.Service) bool { return !p.hostPorts[f] })
	for key := range p.services {
		if s := t.model.services[key]; s != nil {
			maps.Copy(all, s.frontends)
		}
	}

	maps.DeleteFunc(all, func(_ loadbalancer.Frontend, svc loadbalancer.Service) bool { return !p.holds(len(svc.Endpoints)) })
	return slices.Collect(maps.Keys(all))
}

// holdsBackend reports whether the router must hold the requests for a Service. A release may create a
// route before its Service. The caller holds mu.
func (t *DataPlane) holdsBackend(key state.Key, endpoints int) bool {
	p := t.held[key.Namespace]
	if p == nil || !p.holds(endpoints) {
		return false
	}
	return p.services[key] || t.model.services[key] == nil
}

// HeldBackends returns the keys of the router's backends that lead to a held project.
func (t *DataPlane) HeldBackends(namespace string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()

	var out []string
	if p := t.held[namespace]; p != nil {
		for key := range p.services {
			out = slices.AppendSeq(out, maps.Keys(t.backends.watched[key]))
		}
	}
	return out
}

// resume lets the clients of a project continue after the end of its Closure.
func (t *DataPlane) resume(ctx context.Context, namespace string, p *heldProject) {
	call, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()

	var wg sync.WaitGroup
	for _, node := range t.otherNodesOf(p) {
		wg.Go(func() {
			if err := t.cfg.AwaitOpen(call, node, namespace); err != nil {
				t.log.Debug("a node did not confirm that a project is open", "node", node, "project", namespace, "err", err)
			}
		})
	}
	wg.Wait()

	t.advance(ctx, namespace, p, awaitingEndpoints)
	if pause(ctx, endpointsTimeout) {
		t.advance(ctx, namespace, p, resumed)
	}
}

// otherNodesOf returns the other nodes that have endpoints of a project and are not lost.
func (t *DataPlane) otherNodesOf(p *heldProject) []string {
	t.mu.Lock()
	defer t.mu.Unlock()

	var out []string
	for name, n := range t.model.nodes {
		serves := slices.ContainsFunc(t.model.servicesOn(name), func(key state.Key) bool { return p.services[key] })
		if serves && !n.lost && name != t.cfg.Node {
			out = append(out, name)
		}
	}
	return out
}

// advance puts a phase into effect, unless another trial has begun.
func (t *DataPlane) advance(ctx context.Context, namespace string, p *heldProject, phase heldPhase) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[namespace] != p {
		return
	}

	p.phase = phase
	var change loadbalancer.Change
	if phase == resumed {
		defer delete(t.held, namespace)
		for f, svc := range t.hostPorts() {
			if p.hostPorts[f] && len(svc.Endpoints) == 0 {
				change.Delete = append(change.Delete, f)
			}
		}
		t.restoreServicePorts(&change)
	}
	t.change(ctx, &change, nil)
}
