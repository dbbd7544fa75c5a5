// Package addressroute has the provider of each AddressPool route the pool's addresses to the nodes
// that hold them. Package service chooses those nodes.
//
// The provider's route alone decides where traffic arrives, and every node serves the traffic that
// reaches it. A call therefore waits for no lease. A call of a former leader, or one that was
// abandoned, can take effect late, so each call is repeated at growing intervals.
package addressroute

import (
	"context"
	"net/netip"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/network/addressprovider"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Config gives access to the providers.
type Config struct {
	Dial    addressprovider.DialFunc // nil means outward.Dial
	Program string                   // this node's program; empty if it has none
	// Cluster identifies the sequence of generations, which restarts after a recovery. It may be nil.
	Cluster func() string
}

// A Manager runs one worker for each routed address, for one term.
type Manager struct {
	*controller.Term
	cfg     Config
	workers map[netip.Addr]*running
}

// A target is everything that a worker's calls depend on, apart from Nodes and Secrets.
type target struct {
	pool     string
	uid      types.UID
	provider networking.AddressProvider
	use      networking.AddressUse
}

type running struct {
	target
	stop func() // returns when the worker has ended
}

// New returns a Manager.
func New(t *controller.Term, cfg Config) *Manager {
	return &Manager{Term: t, cfg: cfg, workers: map[netip.Addr]*running{}}
}

// Run routes addresses until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	watch := m.Store.Changed(state.Selector{Kind: object.KindAddressPool})
	defer watch.Close()
	defer m.setTargets(ctx, nil)
	loop := reconcile.Loop{Name: "address routes", Wake: watch.C, Do: m.sync, Logger: m.Log}
	return loop.Run(ctx)
}

func (m *Manager) sync(ctx context.Context) error {
	targets := map[netip.Addr]target{}
	var untidy []string
	for _, row := range m.Store.List(object.KindAddressPool, "", "") {
		p, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return err
		}
		for _, u := range p.RoutedUses() {
			if !p.Status.Paused && u.Node != "" { // without a holder, the last route is the best one
				targets[u.Address] = target{p.Name, p.UID, *p.Spec.Provider, u}
			}
		}
		if tidy(p) {
			untidy = append(untidy, p.Name)
		}
	}
	m.setTargets(ctx, targets)
	for _, name := range untidy {
		if err := m.editPool(ctx, name, tidy); err != nil {
			return err
		}
	}
	return nil
}

// setTargets starts and stops workers. It abandons a call whose target has changed.
func (m *Manager) setTargets(ctx context.Context, targets map[netip.Addr]target) {
	for addr, r := range m.workers {
		if targets[addr] != r.target {
			r.stop()
			delete(m.workers, addr)
		}
	}
	for addr, t := range targets {
		if m.workers[addr] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() { (&worker{Manager: m, target: t}).run(ctx) })
		m.workers[addr] = &running{t, func() { cancel(); wg.Wait() }}
	}
}

// editPool stores a pool if edit reports a change, and starts over after a conflict.
func (m *Manager) editPool(ctx context.Context, name string, edit func(*object.AddressPool) bool) error {
	for ctx.Err() == nil {
		row, ok := m.Store.Get(state.Key{Kind: object.KindAddressPool, Name: name})
		if !ok {
			return nil
		}
		p, err := object.Decode[object.AddressPool](row)
		if err != nil || !edit(p) {
			return err
		}
		op, err := object.Put(p, row.Version)
		if err != nil {
			return err
		}
		if _, err := m.Commit(ctx, []*logv1.Op{op}); !controller.IsConflict(err) {
			return err
		}
	}
	return ctx.Err()
}
