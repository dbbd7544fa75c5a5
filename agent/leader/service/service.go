// Package service owns which Pods are behind a Service, which traffic a NetworkPolicy
// lets through, and when nothing new reaches a Pod that is deleted. Forwarding and
// filtering packets it leaves to the nodes.
package service

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// A Controller writes which Pods are behind a Service, and whom a NetworkPolicy
// lets through.
type Controller struct {
	*controller.Term
	acks          *Acks
	queue         *reconcile.Queue[state.Key] // of reconcileEndpoints
	stale         *reconcile.Queue[state.Key] // Services whose endpoints are to be looked at
	stalePolicies *reconcile.Queue[state.Key]
	outside       *reconcile.Queue[state.Key] // Services whose addresses for clients outside are to be looked at
	floating      *reconcile.Queue[state.Key] // of reconcileAddresses
	lostAddresses *reconcile.Queue[state.Key] // of Pods, by namespace and address
	leases        addressLeases
	swept         time.Time // when EndpointSlices and Selections without an owner were last looked for

	// With the cache's lock held.
	pools    map[string]*object.AddressPool
	replies  map[string]reply // what became of the wish for addresses of pools, by Service
	services map[state.Key]*corev1.Service
	awaiting map[state.Key]bool              // Services that wait for a port of another
	stated   map[state.Key]*object.Endpoints // by Service
	// bySelector finds the Services that may select a Pod by one of their pairs of
	// labels: the first, so each is found once.
	bySelector map[string]map[state.Key]*corev1.Service
	policies   map[state.Key]*policy
	namespaces map[string]map[string]string // labels, by name
	removed    map[string]uint64            // index at which Pods were taken out of slices, by uid
	writtenTo  uint64                       // endpoints in the log say all that the cache knew up to here
	written    chan struct{}                // closed when writtenTo moves on
}

// addressLeases are those of one term. Whoever grants one looks at the log and at the table in
// one piece.
type addressLeases struct {
	sync.Mutex
	table *lease.AddressTable
	asked map[netip.Addr]asked
}

// asked is when the node that has an address by a generation last asked for it, or was first seen
// to have it.
type asked struct {
	generation uint64
	at         time.Time
	held       bool   // the node has configured the address
	conflict   string // the MAC address of another host that answers for it, or empty
}

func New(t *controller.Term, acks *Acks) *Controller {
	w := &Controller{Term: t, acks: acks, queue: controller.NewQueue(), stale: controller.NewQueue(), stalePolicies: controller.NewQueue(), outside: controller.NewQueue(), floating: controller.NewQueue(), lostAddresses: controller.NewQueue()}
	w.leases.table, w.leases.asked = lease.NewAddressTable(time.Now()), map[netip.Addr]asked{}
	w.clear()
	return w
}

func (w *Controller) clear() {
	w.awaiting = map[state.Key]bool{}
	w.services, w.bySelector = map[state.Key]*corev1.Service{}, map[string]map[state.Key]*corev1.Service{}
	w.pools, w.replies, w.stated = map[string]*object.AddressPool{}, nil, map[state.Key]*object.Endpoints{}
	w.policies, w.namespaces = map[state.Key]*policy{}, map[string]map[string]string{}
	if w.written != nil {
		close(w.written)
	}
	w.removed, w.writtenTo, w.written = map[string]uint64{}, 0, make(chan struct{})
}

func (w *Controller) Controllers() []*controller.Controller {
	return []*controller.Controller{
		{
			Name: "endpoints", Queue: w.queue, Reconcile: w.reconcileEndpoints, Resync: time.Minute,
			Watches: cache.Watches{
				OnReset: w.clear, OnPod: w.podChanged, OnNode: w.nodeChanged, OnNamespace: w.putNamespace,
				OnRow: []cache.RowWatch{
					{Kind: object.KindService, Put: w.serviceChanged},
					{Kind: object.KindEndpoints, Put: w.endpointsChanged},
					{Kind: object.KindNetworkPolicy, Put: w.policyChanged},
					{Kind: object.KindAddressPool, Put: w.poolChanged},
				},
				OnUpdate: func() {
					if w.stale.Len() > 0 {
						w.queue.Add(controller.Everything)
					}
				},
			},
		},
		{Name: "network policies", Queue: w.stalePolicies, Reconcile: w.reconcilePolicy, Keys: w.policyKeys, Resync: controller.ResyncEvery},
		{Name: "load balancers", Queue: w.outside, Reconcile: w.reconcileIngress, Keys: w.balanced, Resync: controller.ResyncEvery},
		{Name: "stated endpoints", Queue: w.lostAddresses, Reconcile: w.reconcileLostAddress, Keys: w.statedPodAddresses, Resync: controller.ResyncEvery},
		{Name: "addresses", Queue: w.floating, Reconcile: w.reconcileAddresses, Resync: controller.ResyncEvery},
	}
}

func (w *Controller) policyKeys() []state.Key {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	return slices.Collect(maps.Keys(w.policies))
}

func (w *Controller) serviceChanged(key state.Key, row *state.Row) error {
	if row == nil {
		w.dropService(key)
		return nil
	}
	s, err := object.Decode[corev1.Service](row)
	if err != nil {
		return err
	}
	w.putService(key, s)
	return nil
}

func (w *Controller) policyChanged(key state.Key, row *state.Row) error {
	w.stalePolicies.Add(key)
	if row == nil {
		delete(w.policies, key)
		return nil
	}
	n, err := object.Decode[networkingv1.NetworkPolicy](row)
	if err != nil {
		return err
	}
	p, err := compile(n)
	if err != nil {
		return err
	}
	w.policies[key] = p
	return nil
}

// firstPair is the pair of labels by which a Service is found; empty: it selects
// nothing.
func firstPair(s *corev1.Service) string {
	if len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName {
		return ""
	}
	key := slices.Min(slices.Collect(maps.Keys(s.Spec.Selector)))
	return s.Namespace + "/" + key + "=" + s.Spec.Selector[key]
}

func (w *Controller) putService(key state.Key, s *corev1.Service) {
	w.dropService(key)
	w.services[key] = s
	if networking.AwaitsPorts(s) {
		w.awaiting[key] = true
	}
	if networking.Balanced(s) || len(s.Status.LoadBalancer.Ingress) > 0 {
		w.outside.Add(key)
	}
	if pair := firstPair(s); pair != "" {
		if w.bySelector[pair] == nil {
			w.bySelector[pair] = map[state.Key]*corev1.Service{}
		}
		w.bySelector[pair][key] = s
	}
}

func (w *Controller) dropService(key state.Key) {
	w.stale.Add(key)
	if len(w.pools) > 0 {
		w.floating.Add(controller.Everything)
	}
	old := w.services[key]
	if old == nil {
		return
	}
	delete(w.services, key)
	delete(w.awaiting, key)
	for other := range w.awaiting { // it may have had their port
		w.outside.Add(other)
	}
	pair := firstPair(old)
	if delete(w.bySelector[pair], key); len(w.bySelector[pair]) == 0 {
		delete(w.bySelector, pair)
	}
}

// behind calls each for the Services that select a Pod.
func (w *Controller) behind(p *cache.Pod, each func(state.Key)) {
	for k, v := range p.Labels {
		for key, s := range w.bySelector[p.Key.Namespace+"/"+k+"="+v] {
			if networking.Selects(s, p.Labels) {
				each(key)
			}
		}
	}
}

// podChanged notes whom a change of a Pod concerns. Either side may be nil.
func (w *Controller) podChanged(old, now *cache.Pod) {
	if now != nil && now.Deleting {
		w.queue.Add(controller.Everything) // its node waits to hear that all is said of it, also where no Service has it
	}
	if old != nil && old.Addr.IsValid() && (now == nil || now.Finished() || now.Addr != old.Addr) {
		w.lostAddresses.Add(state.Key{Namespace: old.Key.Namespace, Name: old.Addr.String()})
	}
	if old != nil && now != nil && old.Uid == now.Uid && old.Node == now.Node && old.Reachable() == now.Reachable() &&
		old.Deleting == now.Deleting && old.PodNetwork.Same(&now.PodNetwork) {
		return
	}
	for _, p := range []*cache.Pod{old, now} {
		if p == nil || !p.Addr.IsValid() {
			continue
		}
		w.behind(p, func(key state.Key) {
			w.stale.Add(key)
			if s := w.services[key]; networking.HasNodePorts(&s.Spec) && s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
				w.outside.Add(key)
				w.floating.Add(controller.Everything)
			}
		})
		for key, one := range w.policies {
			if one.concerns(p, w.namespaces[p.Key.Namespace]) {
				w.stalePolicies.Add(key)
			}
		}
	}
}

// putNamespace takes in the labels of a namespace.
func (w *Controller) putNamespace(name string, labels map[string]string) {
	if old, there := w.namespaces[name]; there && maps.Equal(old, labels) {
		return
	}
	if w.namespaces[name] = labels; labels == nil {
		delete(w.namespaces, name)
	}
	for key, p := range w.policies {
		if p.looksAround {
			w.stalePolicies.Add(key)
		}
	}
}
