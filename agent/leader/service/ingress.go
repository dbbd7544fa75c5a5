package service

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// loadBalancerKeys returns the Services that external clients reach on the Service's own ports.
func (w *Controller) loadBalancerKeys() []state.Key {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	return w.loadBalancerKeysLocked()
}

func (w *Controller) loadBalancerKeysLocked() []state.Key {
	var out []state.Key
	for key, s := range w.services {
		if networking.Balanced(s) || len(s.Spec.ExternalIPs) > 0 {
			out = append(out, key)
		}
	}
	return out
}

// nodeChanged requeues the LoadBalancer Services, because the node may be lost, or a process on the
// node may have taken a port.
func (w *Controller) nodeChanged(old, cur *cache.Node) {
	w.apiNodeChanged(old, cur)
	for _, key := range w.loadBalancerKeysLocked() {
		w.ingressQueue.Add(key)
	}
	if len(w.pools) > 0 {
		w.addressQueue.Add(controller.Everything)
	}
}

// reconcileIngress updates the addresses at which external clients reach a Service.
func (w *Controller) reconcileIngress(ctx context.Context, key state.Key) error {
	_, err := w.writeIngress(ctx, key)
	if controller.IsConflict(err) {
		w.Cache.AwaitChange(ctx)
		w.ingressQueue.Add(key)
		return nil
	}
	return err
}

func (w *Controller) writeIngress(ctx context.Context, key state.Key) (uint64, error) {
	row, ok := w.Store.Get(key)
	if !ok {
		return 0, nil
	}
	s, err := object.Decode[corev1.Service](row)
	if err != nil {
		return 0, err
	}
	status := s.Status.DeepCopy()
	requestedIP := s.Spec.LoadBalancerIP
	status.LoadBalancer = corev1.LoadBalancerStatus{}
	var condition metav1.Condition
	if networking.Balanced(s) {
		nodes, err := w.nodesFor(s)
		if err != nil {
			return 0, err
		}
		var ingress []corev1.LoadBalancerIngress
		ingress, condition = nodeIngress(s, nodes)
		alloc, usesPools := w.fromPools(s)
		fallsBack, err := w.fallsBackToNodes(s, &alloc)
		if err != nil {
			return 0, err
		}

		if usesPools && !fallsBack {
			ingress, condition = poolIngress(s, alloc)
			meta.RemoveStatusCondition(&status.Conditions, networking.ServiceAwaitsPorts)
		} else if held := w.heldByRouter(s); held != "" {
			ingress = nil
			condition.Status = metav1.ConditionFalse
			condition.Reason = networking.ReasonPortTaken
			condition.Message = held
		} else if held := w.portHeld(s); held != "" {
			ingress = nil
			condition.Status = metav1.ConditionFalse
			condition.Reason = networking.ReasonPortTaken
			condition.Message = held + "; this Service gets its address once the other Service is deleted"
		} else {
			meta.RemoveStatusCondition(&status.Conditions, networking.ServiceAwaitsPorts) // the ports are free now
		}
		status.LoadBalancer.Ingress = ingress
	} else {
		meta.RemoveStatusCondition(&status.Conditions, networking.ServiceAwaitsPorts)
	}

	w.noteMissingAddresses(s, &condition)
	if err := w.grantPorts(s, status, &condition); err != nil {
		return 0, err
	}
	if condition.Type == "" {
		meta.RemoveStatusCondition(&status.Conditions, networking.ServiceReachable)
	} else {
		condition.LastTransitionTime = controller.Stamp(w.Now())
		condition.ObservedGeneration = s.Generation
		meta.SetStatusCondition(&status.Conditions, condition)
	}
	if equality.Semantic.DeepEqual(*status, s.Status) && s.Spec.LoadBalancerIP == requestedIP {
		return 0, nil
	}
	oldReason := networking.UnreachableReason(s)
	s.Status = *status
	op, err := object.Put(s, row.Version)
	if err != nil {
		return 0, err
	}
	index, err := w.Commit(ctx, []*logv1.Op{op})
	if reason := networking.UnreachableReason(s); err == nil && reason != "" && reason != oldReason && !meta.IsStatusConditionPresentAndEqual(s.Status.Conditions, networking.ServiceReachable, metav1.ConditionUnknown) {
		w.Events.Add(controller.NewEvent(controller.AboutObject(s), corev1.EventTypeWarning, "NotReachable", reason))
	}
	return index, err
}

// noteMissingAddresses changes the condition of a Service that lacks an address that it requests,
// unless the condition reports another problem. c is the zero value for a Service that the cluster
// does not balance.
func (w *Controller) noteMissingAddresses(s *corev1.Service, c *metav1.Condition) {
	outside := networking.RequestedPoolAddresses(s)
	if len(outside) == 0 || !slices.Contains([]string{"", networking.ReasonReached, networking.ReasonPending, networking.ReasonNoAddress}, c.Reason) {
		return
	}
	w.Cache.Lock()
	defer w.Cache.Unlock()
	for _, p := range w.pools {
		pooled := networking.PoolAddresses(p)
		outside = slices.DeleteFunc(outside, func(a netip.Addr) bool { return slices.Contains(pooled, a) })
	}
	reason := networking.ReasonNoAddress
	message := w.replies[s.Namespace+"/"+s.Name].reason
	if len(outside) > 0 {
		reason = networking.ReasonNotInPool
		message = networking.NotInPool(outside)
	}
	if message == "" {
		return
	}
	c.Type = networking.ServiceReachable
	c.Reason = reason
	c.Message = message
	if c.Status != metav1.ConditionTrue { // otherwise the Service has other addresses
		c.Status = metav1.ConditionFalse
	}
}

// portHeld describes the Service that holds a port that s is waiting for, or returns "" if there is
// none.
func (w *Controller) portHeld(s *corev1.Service) string {
	if !networking.AwaitsPorts(s) {
		return ""
	}
	w.Cache.Lock()
	defer w.Cache.Unlock()
	first := ""
	for _, other := range w.services {
		if reason := networking.PortHeld(s, other); reason != "" && (first == "" || reason < first) {
			first = reason // pick one deterministically
		}
	}
	return first
}

// A poolAllocation holds a Service's pool addresses.
type poolAllocation struct {
	reply
	unannounced []netip.Addr // addresses that no node announces
	unrouted    string       // why a provider fails to route an address to its holder
}

// fromPools returns a Service's pool addresses, and reports whether the Service uses pools.
func (w *Controller) fromPools(s *corev1.Service) (out poolAllocation, ok bool) {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	if networking.OnNodes(s, len(w.pools) > 0) {
		return out, false
	}
	name := s.Namespace + "/" + s.Name
	out.reply = w.replies[name]
	if len(w.pools) == 0 {
		out.reason = "the Service requests a pool address, but no AddressPool exists"
	}
	for _, p := range w.pools {
		for _, u := range p.Status.Uses {
			if u.Service == name && u.Node == "" {
				out.unannounced = append(out.unannounced, u.Address)
			}
			if r := p.Route(u.Address); u.Service == name && r.Error != "" && r.Node != u.Node {
				out.unrouted = p.RouteProblem(u)
			}
		}
	}
	return out, true
}

// poolIngress returns the ingress and the condition of a Service that uses pools. It pins an
// automatically allocated address in spec.loadBalancerIP.
func poolIngress(s *corev1.Service, alloc poolAllocation) ([]corev1.LoadBalancerIngress, metav1.Condition) {
	var out []corev1.LoadBalancerIngress
	mode := corev1.LoadBalancerIPModeVIP
	for _, a := range alloc.addrs {
		if !slices.Contains(alloc.unannounced, a) {
			out = append(out, corev1.LoadBalancerIngress{IP: a.String(), IPMode: &mode})
		}
	}
	if s.Spec.LoadBalancerIP == "" {
		named := networking.RequestedPoolAddresses(s)
		if i := slices.IndexFunc(alloc.addrs, func(a netip.Addr) bool { return !slices.Contains(named, a) }); i >= 0 {
			s.Spec.LoadBalancerIP = alloc.addrs[i].String()
		} else {
			out = nil // an ingress without loadBalancerIP would mean that node addresses are used
		}
	}
	c := metav1.Condition{Type: networking.ServiceReachable, Status: metav1.ConditionTrue, Reason: networking.ReasonReached, Message: "reachable from outside the cluster at its pool addresses"}
	switch {
	case len(alloc.unannounced) > 0:
		c.Status = metav1.ConditionFalse
		c.Reason = networking.ReasonNoNode
		c.Message = fmt.Sprintf("no node can announce %s: the announcing node must be ready, must not be drained and must not have the label %s", alloc.unannounced[0], corev1.LabelNodeExcludeBalancers)
		if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
			c.Message += "; the node must also run a Pod of the Service"
		}
		if networking.Translated(s) {
			c.Message += "; the node must also hold no other translated address, and no host program may use the Service's ports there"
		}
	case alloc.unrouted != "":
		c.Status = metav1.ConditionFalse
		c.Reason = networking.ReasonNotRouted
		c.Message = alloc.unrouted
	case alloc.reason != "":
		c.Status = metav1.ConditionFalse
		c.Reason = networking.ReasonNoAddress
		c.Message = alloc.reason
	case len(out) == 0:
		c.Status = metav1.ConditionUnknown
		c.Reason = networking.ReasonPending
		c.Message = "waiting for an address"
	}
	return out, c
}

// An ingressNode is a node through which external clients may reach a Service.
type ingressNode struct {
	node      *corev1.Node
	addr      netip.Addr
	ready     bool
	undrained bool // not drained
	hasPods   bool // has ready Pods of the Service
}

// nodesFor returns the candidate ingress nodes of a Service, sorted by name.
func (w *Controller) nodesFor(s *corev1.Service) ([]ingressNode, error) {
	var out []ingressNode
	for _, row := range w.Store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		if addr := networking.NodeIP(n); addr.IsValid() {
			out = append(out, ingressNode{node: n, addr: addr})
		}
	}
	slices.SortFunc(out, func(a, b ingressNode) int { return strings.Compare(a.node.Name, b.node.Name) })
	w.Cache.Lock()
	defer w.Cache.Unlock()
	for i := range out {
		candidate := &out[i]
		if n := w.Cache.Nodes[candidate.node.Name]; n != nil {
			candidate.ready = n.Place.Ready && !n.GoingDown()
			candidate.undrained = !n.Place.Drained
		}
		for _, p := range w.Cache.ByNode[candidate.node.Name] {
			candidate.hasPods = candidate.hasPods || p.Key.Namespace == s.Namespace && p.Serving && !p.Deleting && networking.Selects(s, p.Labels)
		}
	}
	return out, nil
}

// nodeIngress returns the node addresses at which a Service is reachable, and a condition that
// explains why other nodes are left out.
func nodeIngress(s *corev1.Service, nodes []ingressNode) ([]corev1.LoadBalancerIngress, metav1.Condition) {
	var out []corev1.LoadBalancerIngress
	var taken []string
	ready := 0
	allowed := 0
	local := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	mode := corev1.LoadBalancerIPModeVIP
	for _, n := range nodes {
		if !n.ready {
			continue
		}

		ready++
		if !networking.AcceptsIngress(n.node) {
			continue
		}
		allowed++
		if list := networking.PortsTakenOn(s, n.node); len(list) > 0 {
			taken = append(taken, fmt.Sprintf("%s is using port %d/%s on node %s", list[0].Program, list[0].Port, list[0].Protocol, n.node.Name))
			continue
		}
		if !local || n.hasPods {
			out = append(out, corev1.LoadBalancerIngress{IP: n.addr.String(), IPMode: &mode})
		}
	}
	c := metav1.Condition{Type: networking.ServiceReachable, Status: metav1.ConditionTrue, Reason: networking.ReasonReached, Message: "reachable from outside the cluster at the node addresses"}
	if len(out) == 0 {
		c.Status = metav1.ConditionFalse
	}
	switch {
	case len(taken) > 0: // the other nodes still serve the Service
		c.Reason = networking.ReasonPortTaken
		c.Message = strings.Join(taken, ", ")
		if len(out) > 0 {
			c.Message += ", so the Service is not reachable there"
		}
	case len(out) > 0:
	case ready == 0:
		c.Reason = networking.ReasonNoNode
		c.Message = "no node is ready"
	case allowed == 0:
		c.Reason = networking.ReasonNodesExcluded
		c.Message = "all ready nodes have the label " + corev1.LabelNodeExcludeBalancers + "; remove it from at least one"
	default:
		c.Reason = networking.ReasonNoEndpoint
		c.Message = "externalTrafficPolicy is Local and no node has a ready Pod of the Service"
	}
	return out, c
}
