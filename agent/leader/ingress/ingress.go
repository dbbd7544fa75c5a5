// Package ingress is the controller that maintains Sites, and the status and Events of Ingresses
// and Gateway API objects. The routing decisions are made by packages sites and gateway. A change to
// an Ingress only causes work for the hosts that it affects, unless a Gateway has one of them.
package ingress

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// Pseudo-keys for changes that do not concern a single object.
var (
	resync = state.Key{Kind: object.KindIngress}
	nodes  = state.Key{Kind: object.KindNode}
)

// errOutdated is returned by a sync whose inputs changed while it ran.
var errOutdated = errors.New("the Gateways changed during the sync")

// A Controller resolves Ingresses and Gateways during one leadership term.
type Controller struct {
	*controller.Term
	queue *reconcile.Queue[state.Key]

	// The cache's lock guards these fields.
	changed   map[state.Key]bool // keys that changed since the last sync
	ingresses map[state.Key]bool // all existing Ingresses and Gateways

	// Only the queue's goroutine uses these fields.
	resolver *sites.Resolver
	hosts    map[state.Key]map[string]bool // by Ingress: hosts whose Sites may depend on it
	// authServices holds the Service in each Ingress's auth-url. It is not an index of the rows,
	// because earlier releases stored such Ingresses without one.
	authServices map[state.Key]state.Key
	reported     map[state.Key]reported
	addresses    sites.Addresses // as last written to the status of Ingresses
	gateways     gatewayState
	// written spares decoding the Sites of routes, which are all resolved whenever one route changes.
	written map[string]writtenSite // by name
}

// New returns the Controller for a term.
func New(t *controller.Term) *Controller {
	return &Controller{
		Term: t, queue: controller.NewQueue(), changed: map[state.Key]bool{}, ingresses: map[state.Key]bool{},
		resolver: sites.New(t.Store, t.Sealer, t.Now()), hosts: map[state.Key]map[string]bool{}, reported: map[state.Key]reported{},
		gateways: gatewayState{reported: map[state.Key]reported{}}, written: map[string]writtenSite{}, authServices: map[state.Key]state.Key{},
	}
}

// Controller returns the controller's run loop.
func (c *Controller) Controller() *controller.Controller {
	watches := cache.Watches{
		OnReset: func() { clear(c.ingresses); c.enqueue(resync) },
		OnNode:  func(_, _ *cache.Node) { c.dependencyChanged(nodes) },
		OnRow:   []cache.RowWatch{{Kind: object.KindIngress, Put: c.ingressChanged}, {Kind: builtin.Gateways, Put: c.ingressChanged}},
		OnNamespace: func(name string, _ map[string]string) {
			c.dependencyChanged(state.Key{Kind: object.KindNamespace, Name: name})
		},
	}
	for _, kind := range []string{builtin.GatewayClasses, builtin.HTTPRoutes, builtin.GRPCRoutes, builtin.ReferenceGrants, object.KindGatewayAddress} {
		watches.OnRow = append(watches.OnRow, cache.RowWatch{Kind: kind, Put: func(key state.Key, _ *state.Row) error {
			c.enqueue(key)
			return nil
		}})
	}
	for _, kind := range []string{object.KindIngressClass, object.KindRouter, object.KindService, object.KindSecret, object.KindAddressPool} {
		watches.OnRow = append(watches.OnRow, cache.RowWatch{Kind: kind, Put: func(key state.Key, _ *state.Row) error {
			c.dependencyChanged(key)
			return nil
		}})
	}
	return &controller.Controller{
		Name: "ingresses", Queue: c.queue, Watches: watches, Resync: controller.ResyncEvery,
		Reconcile: func(ctx context.Context, key state.Key) error { return c.Step(ctx, key, c.reconcile) },
		Keys: func() []state.Key { // a resync also notices certificates that have expired
			c.Cache.Lock()
			defer c.Cache.Unlock()
			c.changed[resync] = true
			return []state.Key{controller.Everything}
		},
	}
}

func (c *Controller) enqueue(key state.Key) {
	c.changed[key] = true
	c.queue.Add(controller.Everything)
}

func (c *Controller) ingressChanged(key state.Key, row *state.Row) error {
	if len(c.ingresses) == 0 { // Node changes are not tracked while there are no Ingresses
		c.changed[nodes] = true
	}

	c.ingresses[key] = true
	if row == nil {
		delete(c.ingresses, key)
	}
	c.enqueue(key)
	return nil
}

func (c *Controller) dependencyChanged(key state.Key) {
	if len(c.ingresses) > 0 {
		c.enqueue(key)
	}
}

func (c *Controller) reconcile(ctx context.Context, _ state.Key) (time.Duration, error) {
	c.Cache.Lock()
	changed := c.changed
	c.changed = map[state.Key]bool{}
	c.Cache.Unlock()
	err := c.sync(ctx, changed)
	if err != nil {
		c.Cache.Lock()
		maps.Copy(c.changed, changed)
		c.Cache.Unlock()
	}
	if errors.Is(err, errOutdated) { // the change has already queued the next sync
		return 0, nil
	}
	return 0, err
}

func (c *Controller) sync(ctx context.Context, changed map[state.Key]bool) error {
	c.resolver.Reset(c.Now())
	gateways := c.gatewaysChanged(changed)
	if gateways {
		c.gateways.model = nil // until this sync succeeds
		if err := c.recordGatewayClaims(ctx); err != nil {
			return err
		}
		c.gateways.hosts = slices.Compact(slices.Sorted(slices.Values(append(c.gateways.hosts, c.resolver.GatewayHosts()...))))
	}
	direct, hosts, err := c.affected(changed)
	if err != nil {
		return err
	}
	out := &batch{term: c.Term}
	update := maps.Clone(direct)
	current := map[state.Key]map[string]bool{}
	for i := 0; i < len(hosts.list); i++ {
		host := hosts.list[i]
		hosts.add(c.resolver.Dependents(host)...)
		if c.gateways.affectedBy[host] {
			gateways = true
			c.gateways.model = nil
		}
		spec, claimants := c.resolver.Site(host)
		for _, key := range claimants {
			update[key] = true
			addHost(c.hosts, key, host)
			addHost(current, key, host)
		}
		if err := c.writeSite(ctx, out, ingress.SiteName(host), spec); err != nil {
			return err
		}
	}
	if gateways {
		if err := c.writeGatewayPorts(ctx, out); err != nil {
			return err
		}
	}
	if err := out.flush(ctx); err != nil {
		return err
	}
	for key := range direct { // the Sites of all of this Ingress's earlier hosts are now up to date
		c.hosts[key] = current[key]
		if current[key] == nil {
			delete(c.hosts, key)
		}
	}
	addresses := c.addresses
	if len(c.reported)+len(update) > 0 && (changed[nodes] || changed[resync]) {
		addresses = c.resolver.Addresses()
	}
	if !slices.Equal(addresses.HTTP, c.addresses.HTTP) || !slices.Equal(addresses.HTTPS, c.addresses.HTTPS) {
		for _, row := range c.Store.List(object.KindIngress, "", "") {
			update[row.Key] = true
		}
	}
	if err := c.updateIngresses(ctx, slices.Collect(maps.Keys(update)), &addresses); err != nil {
		return err
	}

	c.addresses = addresses
	if !gateways {
		return nil
	}
	if err := c.updateGateways(ctx); err != nil {
		return err
	}
	c.gatewaysSynced()
	maps.DeleteFunc(c.written, func(_ string, site writtenSite) bool {
		row, _ := c.Store.Get(site.row.Key)
		return row != site.row
	})
	return nil
}

func addHost(to map[state.Key]map[string]bool, key state.Key, host string) {
	if to[key] == nil {
		to[key] = map[string]bool{}
	}
	to[key][host] = true
}

// A hostSet is a set of hosts in the order in which they were added.
type hostSet struct {
	list []string
	seen map[string]bool
}

func (s *hostSet) add(hosts ...string) {
	for _, host := range hosts {
		if !s.seen[host] {
			s.seen[host] = true
			s.list = append(s.list, host)
		}
	}
}

// affected returns the Ingresses that the changes affect directly, and the current and earlier
// hosts of those Ingresses. It adds any implied pseudo-keys to changed.
func (c *Controller) affected(changed map[state.Key]bool) (map[state.Key]bool, *hostSet, error) {
	keys := map[state.Key]bool{}
	hosts := &hostSet{seen: map[string]bool{}}
	addIndexed := func(index string) {
		for _, row := range c.Store.List(object.KindIngress, "", index) {
			keys[row.Key] = true
		}
	}
	for _, key := range slices.Collect(maps.Keys(changed)) {
		switch key.Kind {
		case object.KindIngressClass, object.KindRouter:
			changed[resync] = true
		case object.KindAddressPool:
			changed[nodes] = true
		case object.KindService, object.KindSecret:
			addIndexed(ingress.UsesIndex(key.Kind, key.Namespace, key.Name))
		case object.KindIngress:
			if key != resync {
				keys[key] = true
			}
		}
	}
	grants := map[string]bool{} // namespaces in which a ReferenceGrant changed
	for key := range changed {
		if key.Kind == builtin.ReferenceGrants {
			grants[key.Namespace] = true
		}
	}
	for key, service := range c.authServices {
		if changed[service] || grants[service.Namespace] {
			keys[key] = true
		}
	}
	if changed[resync] {
		addIndexed("")
		for key := range c.reported {
			keys[key] = true
		}
		for _, row := range c.Store.List(object.KindSite, "", "") {
			if ingress.IsScoped(row.Key.Name) {
				continue
			}
			site, err := object.Decode[ingress.Site](row)
			if err != nil {
				return nil, nil, err
			}
			hosts.add(site.Spec.Host)
		}
	}
	for key := range keys {
		hosts.add(slices.Collect(maps.Keys(c.hosts[key]))...)
		delete(c.authServices, key)
		if service, ok := c.resolver.AuthService(key); ok {
			c.authServices[key] = service
		}
		_, claimed := c.resolver.Ingress(key)
		for _, h := range claimed {
			hosts.add(h.Name)
		}
	}
	if c.gateways.model == nil {
		hosts.add(c.gateways.hosts...)
	}
	// Exact hosts come first. If a wildcard's Site were written in an earlier transaction, it would
	// briefly receive the requests for those hosts.
	slices.Sort(hosts.list)
	slices.Reverse(hosts.list)
	return keys, hosts, nil
}
