// Package service computes the endpoints of Services and the traffic that NetworkPolicies allow,
// and determines when a terminating Pod no longer receives new connections. The nodes forward and
// filter the packets.
package service

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// A Controller maintains the endpoints and addresses of Services, and resolves NetworkPolicies.
type Controller struct {
	*controller.Term
	acks          *Acks
	queue         *reconcile.Queue[state.Key] // for reconcileEndpoints
	stale         *reconcile.Queue[state.Key] // Services whose endpoints need a sync
	stalePolicies *reconcile.Queue[state.Key]
	ingressQueue  *reconcile.Queue[state.Key] // Services whose external addresses need a sync
	addressQueue  *reconcile.Queue[state.Key] // for reconcileAddresses
	lostAddresses *reconcile.Queue[state.Key] // released Pod addresses, keyed by namespace and address
	uncombined    *reconcile.Queue[state.Key] // Services whose ServiceEndpoints need a sync
	combineQueue  *reconcile.Queue[state.Key] // for reconcileCombined
	lastCombined  time.Time                   // last write of reconcileCombined
	leases        addressLeases
	lastSweep     time.Time // last run of enqueueLeftovers

	// These fields are guarded by the cache's lock.
	pools    map[string]*object.AddressPool
	replies  map[string]reply // results of pool address requests, by Service
	services map[state.Key]*corev1.Service
	awaiting map[state.Key]bool              // Services waiting for a port that another Service holds
	manual   map[state.Key]*object.Endpoints // user-managed Endpoints, by Service
	// bySelector indexes Services by the first label pair of their selector, so that a lookup by a
	// Pod's labels finds each candidate Service exactly once.
	bySelector map[string]map[state.Key]*corev1.Service
	policies   map[state.Key]*policy
	copies     map[string]*cluster.ProjectCopy // by namespace
	router     routerState
	namespaces map[string]map[string]string // labels, by name
	removed    map[string]uint64            // index at which each Pod was removed from slices, by UID
	writtenTo  uint64                       // stored endpoints reflect all changes up to this index
	written    chan struct{}                // closed when writtenTo advances
}

// addressLeases holds the address leases of one term. Granting a lease checks the stored assignment
// and updates the table atomically.
type addressLeases struct {
	sync.Mutex
	table    *lease.AddressTable
	requests map[netip.Addr]leaseRequest
}

// A leaseRequest records when an address's node last requested the lease for a given generation.
// Before the first request, it records when the leader first saw the assignment.
type leaseRequest struct {
	generation uint64
	at         time.Time
	held       bool   // the node has configured the address
	conflict   string // MAC address of another host that uses the address, or empty
}

func New(t *controller.Term, acks *Acks) *Controller {
	w := &Controller{Term: t, acks: acks, queue: controller.NewQueue(), stale: controller.NewQueue(), stalePolicies: controller.NewQueue(), ingressQueue: controller.NewQueue(), addressQueue: controller.NewQueue(), lostAddresses: controller.NewQueue()}
	w.uncombined = controller.NewQueue()
	w.combineQueue = controller.NewQueue()
	w.leases.table = lease.NewAddressTable(time.Now())
	w.leases.requests = map[netip.Addr]leaseRequest{}
	w.clear()
	return w
}

func (w *Controller) clear() {
	w.awaiting = map[state.Key]bool{}
	w.router = newRouterState()
	w.services = map[state.Key]*corev1.Service{}
	w.bySelector = map[string]map[state.Key]*corev1.Service{}
	w.pools = map[string]*object.AddressPool{}
	w.replies = nil
	w.manual = map[state.Key]*object.Endpoints{}
	w.policies = map[state.Key]*policy{}
	w.copies = map[string]*cluster.ProjectCopy{}
	w.namespaces = map[string]map[string]string{}
	if w.written != nil {
		close(w.written)
	}
	w.removed = map[string]uint64{}
	w.writtenTo = 0
	w.written = make(chan struct{})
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
					{Kind: cluster.KindProjectCopy, Put: w.copyChanged},
					{Kind: object.KindAddressPool, Put: w.poolChanged},
					{Kind: object.KindRouter, Put: w.routerChanged},
					{Kind: object.KindSite, Put: w.siteChanged},
				},
				OnUpdate: func() {
					if w.stale.Len() > 0 {
						w.queue.Add(controller.Everything)
					}
				},
			},
		},
		{Name: "service endpoints", Queue: w.combineQueue, Reconcile: w.reconcileCombined, Keys: w.combinedKeys, Resync: controller.ResyncEvery},
		{Name: "network policies", Queue: w.stalePolicies, Reconcile: w.reconcilePolicy, Keys: w.policyKeys, Resync: controller.ResyncEvery},
		{Name: "load balancers", Queue: w.ingressQueue, Reconcile: w.reconcileIngress, Keys: w.loadBalancerKeys, Resync: controller.ResyncEvery},
		{Name: "stated endpoints", Queue: w.lostAddresses, Reconcile: w.reconcileLostAddress, Keys: w.manualPodAddresses, Resync: controller.ResyncEvery},
		{Name: "addresses", Queue: w.addressQueue, Reconcile: w.reconcileAddresses, Resync: controller.ResyncEvery},
	}
}

func (w *Controller) policyKeys() []state.Key {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	keys := slices.Collect(maps.Keys(w.policies))
	for namespace := range w.copies {
		keys = append(keys, object.EgressLimitKey(namespace))
	}

	return keys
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

// firstPair returns a Service's key in bySelector, or "" if it selects no Pods.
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
	if networking.AwaitsPorts(s) || isUnpublished(s) || meta.IsStatusConditionFalse(s.Status.Conditions, networking.ServiceTranslated) {
		w.awaiting[key] = true
	}
	if networking.Balanced(s) || len(s.Spec.ExternalIPs)+len(s.Status.LoadBalancer.Ingress)+len(s.Status.Conditions) > 0 {
		w.ingressQueue.Add(key)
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
		w.addressQueue.Add(controller.Everything)
	}
	old := w.services[key]
	if old == nil {
		return
	}
	delete(w.services, key)
	delete(w.awaiting, key)
	w.requeueAwaiting() // the removed Service may have held a port that others wait for
	pair := firstPair(old)
	delete(w.bySelector[pair], key)
	if len(w.bySelector[pair]) == 0 {
		delete(w.bySelector, pair)
	}
}

// forEachService calls fn for each Service that selects p.
func (w *Controller) forEachService(p *cache.Pod, fn func(state.Key)) {
	for k, v := range p.Labels {
		for key, s := range w.bySelector[p.Key.Namespace+"/"+k+"="+v] {
			if networking.Selects(s, p.Labels) {
				fn(key)
			}
		}
	}
}

// podChanged queues the Services and policies affected by a change to a Pod. Either argument may be
// nil.
func (w *Controller) podChanged(old, cur *cache.Pod) {
	if cur != nil && cur.Deleting {
		w.queue.Add(controller.Everything) // the Pod's node waits in DrainEndpoint, even if no Service selects the Pod
	}
	if old != nil && len(old.Shape.Ports) > 0 && (cur == nil || !cur.Holds()) {
		w.requeueAwaiting() // the Pod has released its host ports
	}
	if old != nil && old.Addr.IsValid() && (cur == nil || cur.Finished() || cur.Addr != old.Addr) {
		w.lostAddresses.Add(state.Key{Namespace: old.Key.Namespace, Name: old.Addr.String()})
	}
	if old != nil && cur != nil && old.Uid == cur.Uid && old.Node == cur.Node && old.Reachable() == cur.Reachable() &&
		old.Deleting == cur.Deleting && old.PodNetwork.Same(&cur.PodNetwork) {
		return
	}
	for _, p := range []*cache.Pod{old, cur} {
		if p == nil || !p.Addr.IsValid() {
			continue
		}
		w.forEachService(p, func(key state.Key) {
			w.stale.Add(key)
			if s := w.services[key]; s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
				w.ingressQueue.Add(key)
				w.addressQueue.Add(controller.Everything)
			}
		})
		w.requeueLimits(p)
		nsLabels := w.labelsOf(p.Key.Namespace)
		for key, pol := range w.policies {
			if pol.concerns(p, nsLabels) || w.isolatesFromRouter(pol, p) || pol.opensPortsOf(p) {
				w.stalePolicies.Add(key)
			}
		}
	}
}

// labelsOf returns the labels of a namespace. The one with its name is not stored, and the namespace itself
// need not be.
func (w *Controller) labelsOf(namespace string) map[string]string {
	return labels.Merge(w.namespaces[namespace], labels.Set{corev1.LabelMetadataName: namespace})
}

// putNamespace records the labels of a namespace.
func (w *Controller) putNamespace(name string, set map[string]string) {
	if old, ok := w.namespaces[name]; ok && maps.Equal(old, set) {
		return
	}

	w.namespaces[name] = set
	if set == nil {
		delete(w.namespaces, name)
	}
	for key, p := range w.policies {
		if p.selectsNamespaces {
			w.stalePolicies.Add(key)
		}
	}
}
