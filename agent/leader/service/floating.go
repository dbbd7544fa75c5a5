package service

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// failedAfter is how long a seemingly healthy node may go without requesting the lease on its
// address before the address moves to another node. The node's agent may still be starting.
const failedAfter = time.Second

func (w *Controller) poolChanged(key state.Key, row *state.Row) error {
	w.addressQueue.Add(controller.Everything)
	for _, key := range w.loadBalancerKeysLocked() {
		w.ingressQueue.Add(key)
	}
	if row == nil {
		delete(w.pools, key.Name)
		return nil
	}
	p, err := object.Decode[object.AddressPool](row)
	if err != nil {
		return err
	}
	w.pools[key.Name] = p
	return nil
}

// reconcileAddresses allocates pool addresses to Services and assigns them to nodes.
func (w *Controller) reconcileAddresses(ctx context.Context, _ state.Key) error {
	requeue, err := w.writeUses(ctx)
	switch {
	case controller.IsConflict(err):
		w.Cache.AwaitChange(ctx)
		w.addressQueue.Add(controller.Everything)
		return nil
	case err == nil && requeue:
		return reconcile.After(failedAfter / 2) // check that nodes keep renewing their leases
	}
	return err
}

// writeUses runs the address assignment once and stores the result. requeue is true if it must run
// again soon.
func (w *Controller) writeUses(ctx context.Context) (requeue bool, err error) {
	// Read the pools from the store, because the cache may not have the last assignment yet.
	in := assignment{index: w.Store.Index()}
	var objects []*object.AddressPool
	known := conflicts{}
	for _, row := range w.Store.List(object.KindAddressPool, "", "") {
		p, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return false, err
		}
		objects = append(objects, p)
	}
	slices.SortFunc(objects, func(a, b *object.AddressPool) int { return strings.Compare(a.Name, b.Name) })
	for _, p := range objects {
		in.pools = append(in.pools, pool{p.Name, networking.PoolAddresses(p)})
		in.current = append(in.current, p.Status.Uses...)
		for _, c := range p.Status.Conflicts {
			known[c.Address] = c
		}
	}
	if len(objects) == 0 {
		w.setReplies(nil)
		return false, nil
	}
	if in.nodes, in.excluded, err = w.holders(); err != nil {
		return false, err
	}
	if in.demands, err = w.routerDemand(); err != nil {
		return false, err
	}
	in.demands = append(in.demands, w.demands()...)
	in.failed = w.failed(in.current)
	in.provided = providedAddresses(objects)
	if err := w.avoidTakenPorts(in.demands); err != nil {
		return false, err
	}
	var found []object.AddressUse
	w.leases.Lock()
	in.current, found = known.update(in.current, w.leases.requests, w.Now())
	w.leases.Unlock()
	known.exclude(&in, w.Now())

	uses, replies := assign(in)
	if err := w.putUses(ctx, objects, in.pools, uses, known); err != nil {
		return false, err
	}
	withholdUnverified(replies, uses, known)
	w.setReplies(replies)
	for _, u := range found {
		w.warnConflict(u.Service, known[u.Address])
	}
	waiting := slices.ContainsFunc(in.demands, func(d demand) bool { return replies[d.service].reason != "" })
	return len(uses) > 0 || waiting && len(known) > 0, nil
}

// providedAddresses returns the addresses of the pools that have a provider.
func providedAddresses(pools []*object.AddressPool) map[netip.Addr]provided {
	out := map[netip.Addr]provided{}
	for _, p := range pools {
		if p.Spec.Provider == nil {
			continue
		}
		for _, addr := range networking.PoolAddresses(p) {
			out[addr] = provided{route: p.Route(addr), translated: p.Spec.Translated}
		}
	}
	return out
}

// demands returns the Services' requests for pool addresses.
func (w *Controller) demands() []demand {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	var out []demand
	for key, s := range w.services {
		d := demand{service: key.Namespace + "/" + key.Name, exact: networking.RequestedPoolAddresses(s), since: s.CreationTimestamp.Time}
		d.any = networking.Balanced(s) && s.Spec.LoadBalancerIP == "" && !networking.OnNodes(s, true)
		if d.any || len(d.exact) > 0 {
			if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
				d.localNodes = w.nodesWith(s)
			}
			out = append(out, d)
		}
	}
	return out
}

// holders returns the nodes that might announce addresses. It also returns the addresses that are
// reserved on the nodes' networks, each with the reason.
func (w *Controller) holders() ([]holder, map[netip.Addr]string, error) {
	nodes, err := w.nodesFor(&corev1.Service{})
	if err != nil {
		return nil, nil, err
	}
	var holders []holder
	var objects []*corev1.Node
	for _, n := range nodes {
		holders = append(holders, holder{n.node.Name, n.ready && n.undrained && networking.AcceptsIngress(n.node)})
		objects = append(objects, n.node)
	}
	reserved := networking.ReservedAddresses(objects)
	for addr, usage := range reserved {
		reserved[addr] = addr.String() + " is " + usage
	}
	return holders, reserved, nil
}

// withholdUnverified removes addresses from the replies until they have passed the probe for
// conflicts.
func withholdUnverified(replies map[string]reply, uses []object.AddressUse, known conflicts) {
	for _, u := range uses {
		if !u.Unverified {
			continue
		}
		r := replies[u.Service]
		r.addrs = slices.DeleteFunc(r.addrs, func(a netip.Addr) bool { return a == u.Address })
		if c, retried := known[u.Address]; retried && r.reason == "" {
			r.reason = c.String()
		}
		replies[u.Service] = r
	}
}

// setReplies stores the replies. If any reply has changed, it queues all Services that have one.
func (w *Controller) setReplies(replies map[string]reply) {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	if !sameReplies(w.replies, replies) {
		for service := range replies {
			if service != networking.UsedByRouter {
				w.ingressQueue.Add(serviceKey(service))
			}
		}
	}
	w.replies = replies
}

func serviceKey(service string) state.Key {
	namespace, name, _ := strings.Cut(service, "/")
	return state.Key{Kind: object.KindService, Namespace: namespace, Name: name}
}

func (w *Controller) warnConflict(service string, c networking.AddressConflict) {
	w.Cache.Lock()
	s := w.services[serviceKey(service)]
	w.Cache.Unlock()
	if s != nil {
		w.Events.Add(controller.NewEvent(controller.AboutObject(s), corev1.EventTypeWarning, "AddressConflict", c.String()))
	}
}

// nodesWith returns the nodes that have ready Pods of a Service. The caller must hold the cache's
// lock.
func (w *Controller) nodesWith(s *corev1.Service) map[string]bool {
	out := map[string]bool{}
	for _, p := range w.Cache.ByNamespace[s.Namespace] {
		if p.Serving && !p.Deleting && networking.Selects(s, p.Labels) {
			out[p.Node] = true
		}
	}
	return out
}

func sameReplies(a, b map[string]reply) bool {
	if len(a) != len(b) {
		return false
	}
	for name, x := range a {
		if y, ok := b[name]; !ok || x.reason != y.reason || !slices.Equal(x.addrs, y.addrs) {
			return false
		}
	}
	return true
}

// putUses writes each use and conflict to the pool that contains its address, in one transaction.
func (w *Controller) putUses(ctx context.Context, objects []*object.AddressPool, pools []pool, uses []object.AddressUse, known conflicts) error {
	var ops []*logv1.Op
	written := map[netip.Addr]bool{}
	for i, p := range pools {
		status := objects[i].Status // the routes belong to another controller
		status.Uses = nil
		status.Conflicts = known.inPool(p)
		for _, u := range uses {
			if !written[u.Address] && slices.Contains(p.addrs, u.Address) {
				written[u.Address] = true
				status.Uses = append(status.Uses, u)
			}
		}
		obj := objects[i]
		if slices.Equal(obj.Status.Uses, status.Uses) && slices.Equal(obj.Status.Conflicts, status.Conflicts) {
			continue
		}
		obj.Status = status
		op, err := object.Put(obj, object.Version(obj))
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}
	_, err := w.Commit(ctx, ops)
	return err
}

// failed returns the addresses whose node has stopped requesting them and whose lease has expired.
func (w *Controller) failed(uses []object.AddressUse) map[netip.Addr]bool {
	w.leases.Lock()
	defer w.leases.Unlock()
	out := map[netip.Addr]bool{}
	now := time.Now()
	for _, u := range uses {
		if last := w.leases.requests[u.Address]; last.generation != u.Generation {
			w.leases.requests[u.Address] = leaseRequest{generation: u.Generation, at: now} // newly assigned
		} else if u.Node != "" && now.Sub(last.at) > failedAfter && w.leases.table.Free(now, u.Address) {
			out[u.Address] = true
		}
	}
	return out
}

// LeaseAddresses grants a node leases for the addresses that are assigned to it, and returns those
// addresses. It first confirms with a quorum that this node is still the leader.
func (w *Controller) LeaseAddresses(ctx context.Context, node string, claims []lease.Claim, released []lease.Claim) ([]netip.Addr, error) {
	if err := w.Consensus.Confirm(ctx); err != nil {
		return nil, err
	}
	uses := map[netip.Addr]object.AddressUse{}
	for _, row := range w.Store.List(object.KindAddressPool, "", "") {
		p, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return nil, err
		}
		for _, u := range p.Status.Uses {
			uses[u.Address] = u
		}
	}
	w.leases.Lock()
	defer w.leases.Unlock()
	now := time.Now()
	for _, c := range released {
		if u, ok := uses[c.Addr]; ok {
			c.Generation = u.Generation
			w.leases.table.Release(now, c)
		}
	}
	var granted []netip.Addr
	for _, c := range claims {
		if u := uses[c.Addr]; u.Node != node || u.Generation != c.Generation {
			continue
		}
		next := leaseRequest{generation: c.Generation, at: now, held: c.Held == c.Generation}
		if mac, err := net.ParseMAC(c.Conflict); err == nil {
			next.conflict = mac.String()
		}
		if last := w.leases.requests[c.Addr]; last.held != next.held || last.conflict != next.conflict {
			w.addressQueue.Add(controller.Everything)
		}
		w.leases.requests[c.Addr] = next
		if w.leases.table.Grant(now, c) {
			granted = append(granted, c.Addr)
		}
	}
	return granted, nil
}
