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

// balanced lists the Services that clients outside reach at their own ports.
func (w *Controller) balanced() []state.Key {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	return w.balancedNow()
}

func (w *Controller) balancedNow() []state.Key {
	var out []state.Key
	for key, s := range w.services {
		if networking.Balanced(s) {
			out = append(out, key)
		}
	}
	return out
}

// nodeChanged has their addresses looked at: a node is lost, or a program of it has a port.
func (w *Controller) nodeChanged(_, _ *cache.Node) {
	for _, key := range w.balancedNow() {
		w.outside.Add(key)
	}
	if len(w.pools) > 0 {
		w.floating.Add(controller.Everything)
	}
}

// reconcileIngress writes at which addresses clients outside reach a Service.
func (w *Controller) reconcileIngress(ctx context.Context, key state.Key) error {
	_, err := w.writeIngress(ctx, key)
	if controller.IsConflict(err) {
		w.Cache.AwaitChange(ctx)
		w.outside.Add(key)
		return nil
	}
	return err
}

func (w *Controller) writeIngress(ctx context.Context, key state.Key) (uint64, error) {
	row, there := w.Store.Get(key)
	if !there {
		return 0, nil
	}
	s, err := object.Decode[corev1.Service](row)
	if err != nil {
		return 0, err
	}
	status, asked := s.Status.DeepCopy(), s.Spec.LoadBalancerIP
	status.LoadBalancer = corev1.LoadBalancerStatus{}
	if networking.Balanced(s) {
		nodes, err := w.nodesFor(s)
		if err != nil {
			return 0, err
		}
		ingress, condition := ingressOf(s, nodes)
		if from, pooled := w.fromPools(s); pooled {
			ingress, condition = fromPool(s, from)
			meta.RemoveStatusCondition(&status.Conditions, networking.ServiceAwaitsPorts)
		} else if held := w.portHeld(s); held != "" {
			ingress = nil
			condition.Status, condition.Reason, condition.Message = metav1.ConditionFalse, networking.ReasonPortTaken, held+": this one gets its address when that is gone"
		} else {
			meta.RemoveStatusCondition(&status.Conditions, networking.ServiceAwaitsPorts) // it is its turn
		}
		status.LoadBalancer.Ingress = ingress
		condition.LastTransitionTime, condition.ObservedGeneration = controller.Stamp(w.Now()), s.Generation
		meta.SetStatusCondition(&status.Conditions, condition)
	} else {
		meta.RemoveStatusCondition(&status.Conditions, networking.ServiceAwaitsPorts)
		meta.RemoveStatusCondition(&status.Conditions, networking.ServiceReachable)
	}
	if equality.Semantic.DeepEqual(*status, s.Status) && s.Spec.LoadBalancerIP == asked {
		return 0, nil
	}
	was := networking.Unreached(s)
	s.Status = *status
	op, err := object.Put(s, row.Version)
	if err != nil {
		return 0, err
	}
	index, err := w.Commit(ctx, []*logv1.Op{op})
	if why := networking.Unreached(s); err == nil && why != "" && why != was && !meta.IsStatusConditionPresentAndEqual(s.Status.Conditions, networking.ServiceReachable, metav1.ConditionUnknown) {
		w.Events.Add(controller.NewEvent(controller.AboutObject(s), corev1.EventTypeWarning, "NotReachable", why))
	}
	return index, err
}

// portHeld says for whom a Service waits that asks for a port of another, empty once there is none.
func (w *Controller) portHeld(s *corev1.Service) string {
	if !networking.AwaitsPorts(s) {
		return ""
	}
	w.Cache.Lock()
	defer w.Cache.Unlock()
	first := ""
	for _, other := range w.services {
		if why := networking.PortHeld(s, other); why != "" && (first == "" || why < first) {
			first = why // of several always the same is told
		}
	}
	return first
}

// A pooled is what a Service has of the pools.
type pooled struct {
	reply
	lost []netip.Addr // at which no node answers
}

// fromPools says what a Service has of the pools, if it is reached by them.
func (w *Controller) fromPools(s *corev1.Service) (out pooled, is bool) {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	if networking.OnNodes(s, len(w.pools) > 0) {
		return out, false
	}
	name := s.Namespace + "/" + s.Name
	out.reply = w.replies[name]
	if len(w.pools) == 0 {
		out.reason = "there is no AddressPool, and it asks for an address of one"
	}
	for _, p := range w.pools {
		for _, u := range p.Status.Uses {
			if u.Service == name && u.Node == "" {
				out.lost = append(out.lost, u.Address)
			}
		}
	}
	return out, true
}

// fromPool says at which addresses of the pools a Service is reached, and keeps the one that it was
// given.
func fromPool(s *corev1.Service, have pooled) ([]corev1.LoadBalancerIngress, metav1.Condition) {
	var out []corev1.LoadBalancerIngress
	mode := corev1.LoadBalancerIPModeVIP
	for _, a := range have.addrs {
		if !slices.Contains(have.lost, a) {
			out = append(out, corev1.LoadBalancerIngress{IP: a.String(), IPMode: &mode})
		}
	}
	if s.Spec.LoadBalancerIP == "" {
		named := networking.PoolWants(s)
		if i := slices.IndexFunc(have.addrs, func(a netip.Addr) bool { return !slices.Contains(named, a) }); i >= 0 {
			s.Spec.LoadBalancerIP = have.addrs[i].String()
		} else {
			out = nil // with an ingress and no loadBalancerIP, it would count as reached on the nodes
		}
	}
	c := metav1.Condition{Type: networking.ServiceReachable, Status: metav1.ConditionTrue, Reason: networking.ReasonReached, Message: "clients outside reach it at addresses of a pool"}
	switch {
	case len(have.lost) > 0:
		c.Status, c.Reason = metav1.ConditionFalse, networking.ReasonNoNode
		c.Message = fmt.Sprintf("no node may answer at %s: one has to be ready, not drained, without the label %s", have.lost[0], corev1.LabelNodeExcludeBalancers)
		if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
			c.Message += ", and to have a Pod of the Service"
		}
	case have.reason != "":
		c.Status, c.Reason, c.Message = metav1.ConditionFalse, networking.ReasonNoAddress, have.reason
	case len(out) == 0:
		c.Status, c.Reason, c.Message = metav1.ConditionUnknown, networking.ReasonPending, "its address is being chosen"
	}
	return out, c
}

// An entrance is a node as a way into the cluster.
type entrance struct {
	node  *corev1.Node
	addr  netip.Addr
	ready bool
	stays bool // it is not drained
	pods  bool // it has Pods of the Service that are ready
}

// nodesFor lists the nodes by which clients may come to a Service, in order of their names.
func (w *Controller) nodesFor(s *corev1.Service) ([]entrance, error) {
	var out []entrance
	for _, row := range w.Store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		if addr := networking.NodeIP(n); addr.IsValid() {
			out = append(out, entrance{node: n, addr: addr})
		}
	}
	slices.SortFunc(out, func(a, b entrance) int { return strings.Compare(a.node.Name, b.node.Name) })
	w.Cache.Lock()
	defer w.Cache.Unlock()
	for i := range out {
		one := &out[i]
		if n := w.Cache.Nodes[one.node.Name]; n != nil {
			one.ready, one.stays = n.Place.Ready && !n.GoingDown(), !n.Place.Drained
		}
		for _, p := range w.Cache.ByNode[one.node.Name] {
			one.pods = one.pods || p.Key.Namespace == s.Namespace && p.Serving && !p.Deleting && networking.Selects(s, p.Labels)
		}
	}
	return out, nil
}

// ingressOf decides at which nodes' addresses a Service is reached, and says what keeps the
// others.
func ingressOf(s *corev1.Service, nodes []entrance) ([]corev1.LoadBalancerIngress, metav1.Condition) {
	var out []corev1.LoadBalancerIngress
	var taken []string
	ready, let := 0, 0
	local := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	mode := corev1.LoadBalancerIPModeVIP
	for _, n := range nodes {
		if !n.ready {
			continue
		}
		if ready++; !networking.LetsIn(n.node) {
			continue
		}
		let++
		if list := networking.PortsTakenOn(s, n.node); len(list) > 0 {
			taken = append(taken, fmt.Sprintf("%s has port %d/%s of node %s", list[0].Program, list[0].Port, list[0].Protocol, n.node.Name))
			continue
		}
		if !local || n.pods {
			out = append(out, corev1.LoadBalancerIngress{IP: n.addr.String(), IPMode: &mode})
		}
	}
	c := metav1.Condition{Type: networking.ServiceReachable, Status: metav1.ConditionTrue, Reason: networking.ReasonReached, Message: "clients outside reach it at the nodes' addresses"}
	if len(out) == 0 {
		c.Status = metav1.ConditionFalse
	}
	switch {
	case len(taken) > 0: // the others are reached
		c.Reason, c.Message = networking.ReasonPortTaken, strings.Join(taken, ", ")
		if len(out) > 0 {
			c.Message += ", where the Service is not reached"
		}
	case len(out) > 0:
	case ready == 0:
		c.Reason, c.Message = networking.ReasonNoNode, "no node is ready"
	case let == 0:
		c.Reason, c.Message = networking.ReasonNodesExcluded, "each node that is ready has the label "+corev1.LabelNodeExcludeBalancers+": take it off one of them"
	default:
		c.Reason, c.Message = networking.ReasonNoEndpoint, "no node has a Pod of it that is ready, and externalTrafficPolicy is Local"
	}
	return out, c
}
