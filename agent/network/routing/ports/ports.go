// Package ports decides which addresses and ports this node's router listens on. It also reports
// when clients cannot reach a port because it has another owner or the host's firewall blocks it.
package ports

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/network"
)

// Config configures a Planner.
type Config struct {
	Node    string
	Address netip.Addr          // this node's address
	NodeIPs func() []netip.Addr // the addresses of all nodes
	Pods    netip.Prefix        // the cluster's Pod range
	Store   *state.Store
	// Ready is closed once Store reflects the cluster and the network has been programmed.
	Ready <-chan struct{}
	// File records the programs that use the router's ports, so that the ports stay reserved for
	// them after a reboot.
	File string
	// PortUsers lists the programs that listen on the given TCP ports. If it is nil, the Planner
	// assumes that there are none.
	PortUsers func(ports ...uint16) ([]network.Listening, error)
	// IPv6 reports whether the host supports IPv6. If it is nil, IPv6 is not used.
	IPv6     func() bool
	Firewall Firewall // nil disables the check
	Logger   *slog.Logger
}

// A Listener is an address that the router listens on.
type Listener struct {
	Addr netip.AddrPort
	Port uint16 // public port; differs from the port of Addr if a pool address is used
	TLS  bool
	// Scope and Public are set for a port of a GatewayAddress. Public is one of its addresses.
	Scope  string
	Public netip.Addr
}

// A Plan is the result of a Planner.
type Plan struct {
	Listeners []Listener
	Address   netip.Addr // the pool address, if the router has one
	// Excluded is true if a label excludes the node from accepting external clients.
	Excluded  bool
	Conflicts []routernet.Conflict
	Firewall  string // what the host's firewall blocks and how to allow it, or empty
	// ProxyProtocol lists the peers that must send a PROXY protocol header.
	ProxyProtocol []netip.Prefix
}

// A Planner maintains the Plan of one node.
type Planner struct {
	cfg     Config
	changed notify.Signal

	mu   sync.Mutex
	plan *Plan // immutable; nil while there are no Sites
}

// New returns a Planner. Call Run to start it.
func New(cfg Config) *Planner { return &Planner{cfg: cfg, changed: notify.New()} }

// Plan returns the current plan. It is nil until the Planner has seen a Site.
func (p *Planner) Plan() *Plan {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.plan
}

// Changed returns a channel that is signaled when the Plan changes. It has a single receiver.
func (p *Planner) Changed() <-chan struct{} { return p.changed }

// Run maintains the Plan until ctx is canceled. It is idle while there are no Sites.
func (p *Planner) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-p.cfg.Ready:
	}
	sites := p.cfg.Store.Changed(state.Selector{Kind: object.KindSite})
	defer sites.Close()
	for ctx.Err() == nil {
		if p.hasSites() {
			if err := p.serve(ctx); err != nil && ctx.Err() == nil {
				return err
			}
			continue
		}
		p.publish(nil)
		newOwners(p.cfg).forget()
		select {
		case <-ctx.Done():
		case <-sites.C():
		}
	}
	return nil
}

func (p *Planner) hasSites() bool { return len(p.cfg.Store.List(object.KindSite, "", "")) > 0 }

// There is no notification when a host program opens or closes a port, so sockets are polled.
const (
	pollInterval         = 5 * time.Second
	conflictPollInterval = 500 * time.Millisecond
)

// serve maintains the Plan until the last Site is deleted or ctx is canceled.
func (p *Planner) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	batches := make(chan state.Batch)
	blocked := make(chan blockage)
	cluster := newClusterState(p.cfg.Node)
	group.Go(func() error {
		for batch, err := range state.Whole(p.cfg.Store.Follow(ctx, 0, "", cluster.selectors())) {
			if ctx.Err() != nil {
				break
			}
			if err != nil {
				return err
			}
			select {
			case batches <- batch:
			case <-ctx.Done():
			}
		}
		return nil
	})
	group.Go(func() error {
		p.watchFirewall(ctx, blocked)
		return nil
	})
	owners := newOwners(p.cfg)
	owners.load(time.Now())
	var firewall blockage
	var poll <-chan time.Time // nil until the first batch
	for {
		select {
		case <-ctx.Done():
			return group.Wait()
		case batch := <-batches:
			if !cluster.apply(batch, p.cfg.Logger) && poll != nil {
				continue
			}
		case firewall = <-blocked:
		case <-poll:
		}
		if len(cluster.sites) == 0 {
			cancel()
			return group.Wait()
		}
		plan := p.compute(cluster, owners)
		if slices.Equal(firewall.listeners, plan.Listeners) {
			plan.Firewall = firewall.text
		}
		p.publish(plan)
		poll = time.After(pollInterval)
		if len(plan.Conflicts) > 0 {
			poll = time.After(conflictPollInterval)
		}
	}
}

func (p *Planner) compute(cluster *clusterState, owners *owners) *Plan {
	plan := &Plan{Address: routernet.RequestedAddress(&cluster.spec), Excluded: cluster.excluded}
	if len(cluster.spec.ProxyProtocol) > 0 {
		plan.ProxyProtocol = routernet.ProxySources(&cluster.spec, p.cfg.Pods, p.cfg.NodeIPs())
	}
	switch {
	case plan.Address.IsValid() && !cluster.translates(plan.Address): // even on an excluded node, to serve that node's Pods
		for _, port := range routernet.Ports {
			plan.Listeners = append(plan.Listeners, sharedListener(routernet.PoolListener(port), port))
		}
		owners.forget()
	case plan.Excluded, cluster.shared == 0:
		owners.forget()
	default:
		plan.Conflicts = owners.update(time.Now(), cluster)
		ipv6 := p.cfg.IPv6 != nil && p.cfg.IPv6()
		for _, port := range routernet.Ports {
			if slices.ContainsFunc(plan.Conflicts, func(c routernet.Conflict) bool { return c.Port == port }) {
				continue
			}
			plan.Listeners = append(plan.Listeners, sharedListener(netip.AddrPortFrom(netip.IPv4Unspecified(), port), port))
			if ipv6 {
				plan.Listeners = append(plan.Listeners, sharedListener(netip.AddrPortFrom(netip.IPv6Unspecified(), port), port))
			}
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(cluster.gateways), state.Key.Compare) {
		g := cluster.gateways[key]
		var public netip.Addr
		if addrs := routernet.GatewayAddrs(g, p.cfg.Address); len(addrs) > 0 {
			public = addrs[0]
		}
		for _, port := range g.Status.Ports {
			plan.Listeners = append(plan.Listeners, Listener{
				Addr: routernet.GatewayListener(port), Port: uint16(port.Port),
				TLS: port.TLS, Scope: g.Spec.Scope(port.Port), Public: public,
			})
		}
	}
	return plan
}

func sharedListener(addr netip.AddrPort, port uint16) Listener {
	return Listener{Addr: addr, Port: port, TLS: port == routernet.HTTPSPort}
}

func (p *Planner) publish(plan *Plan) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !reflect.DeepEqual(plan, p.plan) {
		p.plan = plan
		p.changed.Notify()
	}
}
