package service

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// routerState holds the router state that affects addresses, ports and policies. It is guarded by
// the cache's lock.
type routerState struct {
	address netip.Addr          // the requested pool address, if any
	sites   map[string][]string // the namespaces that have backends, by Site
	routed  map[string]int      // the number of Sites, by namespace
}

func newRouterState() routerState {
	return routerState{sites: map[string][]string{}, routed: map[string]int{}}
}

func (w *Controller) routerChanged(_ state.Key, row *state.Row) error {
	w.router.address = netip.Addr{}
	w.addressQueue.Add(controller.Everything)
	w.requeueAwaiting()
	if row == nil {
		return nil
	}
	r, err := object.Decode[ingress.Router](row)
	if err != nil {
		return err
	}
	w.router.address = routernet.RequestedAddress(&r.Spec)
	return nil
}

func (w *Controller) siteChanged(key state.Key, row *state.Row) error {
	old := w.router.sites[key.Name]
	if len(w.router.sites) <= 1 { // the first or the last Site; see routerDemand
		w.addressQueue.Add(controller.Everything)
	}
	var namespaces []string
	if row == nil {
		delete(w.router.sites, key.Name)
		w.requeueAwaiting()
	} else {
		site, err := object.Decode[ingress.Site](row)
		if err != nil {
			return err
		}
		for i := range site.Spec.Rules {
			for target := range site.Spec.Rules[i].Targets() {
				namespaces = append(namespaces, target.Namespace)
			}
		}
		slices.Sort(namespaces)
		namespaces = slices.Compact(namespaces)
		w.router.sites[key.Name] = namespaces
	}
	for _, namespace := range namespaces {
		w.router.routed[namespace]++
		if w.router.routed[namespace] == 1 {
			w.requeuePolicies(namespace)
		}
	}
	for _, namespace := range old {
		w.router.routed[namespace]--
		if w.router.routed[namespace] == 0 {
			delete(w.router.routed, namespace)
			w.requeuePolicies(namespace)
		}
	}
	return nil
}

func (w *Controller) requeueAwaiting() {
	for key := range w.awaiting {
		w.ingressQueue.Add(key)
	}
}

func (w *Controller) requeuePolicies(namespace string) {
	for key := range w.policies {
		if key.Namespace == namespace {
			w.stalePolicies.Add(key)
		}
	}
}

// routerRequestsPorts reports whether the router runs on the nodes' ports or is about to. After a
// restore, the Ingresses exist before their Sites.
func (w *Controller) routerRequestsPorts() bool {
	if routernet.OnNodes(w.Store) {
		return true
	}
	return !routernet.OffNodes(w.Store) && len(sites.New(w.Store, nil, w.Now()).Accepted()) > 0
}

// heldByRouter explains that a Service is waiting for a port that the router uses. It returns "" if
// that is not the case.
func (w *Controller) heldByRouter(s *corev1.Service) string {
	if !networking.AwaitsRouter(s) || !w.routerRequestsPorts() {
		return ""
	}
	for i := range s.Spec.Ports {
		if p := &s.Spec.Ports[i]; routernet.IsPort(p.Port, p.Protocol) {
			return fmt.Sprintf("the router is using port %d/TCP on every node; use a different port, put the application "+
				"behind the router with an Ingress, or %s", p.Port, routernet.MoveRouter)
		}
	}
	return ""
}

// routerDemand returns the router's request for a pool address, if it has one. Only nodes whose
// router is serving may announce the address. The address also serves the API, so it needs no router
// while there are no Sites, and stays on its node while the router starts there.
func (w *Controller) routerDemand() ([]demand, error) {
	w.Cache.Lock()
	addr := w.router.address
	idle := len(w.router.sites) == 0
	w.Cache.Unlock()
	if !addr.IsValid() {
		return nil, nil
	}
	d := demand{service: networking.UsedByRouter, exact: []netip.Addr{addr}}
	if idle {
		return []demand{d}, nil
	}
	d.localNodes = map[string]bool{}
	_, holder := routernet.Address(w.Store)
	for _, row := range w.Store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		c := core.NodeCondition(n, core.NodeRouterReady)
		starting := c.Type == "" || c.Reason == core.ReasonRouterStarting
		d.localNodes[n.Name] = c.Status == corev1.ConditionTrue || starting && n.Name == holder
	}
	return []demand{d}, nil
}

// admitsRouter reports whether the peers of an ingress rule include the router. An ipBlock must
// contain the whole Pod range, because a smaller block could admit the routers of some nodes but
// not others.
func (w *Controller) admitsRouter(p *policy, r rule) bool {
	nsLabels := w.labelsOf(ingress.SystemNamespace)
	router := &cache.Pod{Key: state.Key{Namespace: ingress.SystemNamespace}, PodNetwork: cache.PodNetwork{Labels: routernet.PodLabels}}
	if r.all || slices.ContainsFunc(r.peers, func(item peer) bool { return p.matches(item, router, nsLabels) }) {
		return true
	}
	for _, b := range r.blocks {
		for _, part := range subtract(b) {
			if part.Bits() <= w.Ranges.Pods().Bits() && part.Contains(w.Ranges.Pods().Addr()) {
				return true
			}
		}
	}
	return false
}

// isolatesFromRouter reports whether a policy restricts the ingress of a Pod that may be a backend.
func (w *Controller) isolatesFromRouter(p *policy, pod *cache.Pod) bool {
	return pod.Key.Namespace == p.object.Namespace && w.router.routed[pod.Key.Namespace] > 0 && p.isolates.Matches(labels.Set(pod.Labels))
}

// resolveForRouter adds the data that a node's router needs to evaluate a policy for Pods on other
// nodes.
func (w *Controller) resolveForRouter(p *policy, spec *networking.ResolvedNetworkPolicySpec) {
	if spec.Ingress == nil || w.router.routed[p.object.Namespace] == 0 {
		return
	}
	names := map[string]bool{}
	for i, r := range p.ingress {
		resolved := &(*spec.Ingress)[i]
		resolved.Router = w.admitsRouter(p, r)
		if resolved.Router {
			for _, port := range resolved.Ports {
				names[port.Name] = true
			}
		}
	}
	spec.Isolated = map[string]map[string]int32{}
	for _, pod := range w.Cache.ByNamespace[p.object.Namespace] {
		// Policies do not apply to Pods on the host network.
		if !pod.Reachable() || !w.Ranges.Pods().Contains(pod.Addr) || !w.isolatesFromRouter(p, pod) {
			continue
		}
		named := map[string]int32{}
		for _, port := range pod.Ports {
			if names[port.Name] && port.Protocol == corev1.ProtocolTCP {
				named[port.Name] = port.Number
			}
		}
		spec.Isolated[pod.Addr.String()] = named
	}
}
