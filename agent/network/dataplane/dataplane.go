// Package dataplane programs a node's part of the Pod network. From committed objects and current
// gossip state it computes the routes to other nodes, the table of Services and policies, and DNS
// records. The leader selects each Service's endpoints, and the runtime packages program the
// kernel.
package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// Resolver is the address of the DNS server for Pods. Every node serves it locally.
var Resolver = netip.MustParseAddr("169.254.53.53")

// ResolverPort is the port on which that server listens. It receives the queries to port 53; see
// loadbalancer.Config.
const ResolverPort = 7353

// A DataPlane maintains this node's part of the cluster network.
type DataPlane struct {
	cfg            Config
	log            *slog.Logger
	acks           *acks
	flushes        chan removedEndpoint
	retargetSignal notify.Signal // retargeted has new entries
	mtuChanged     notify.Signal // the Pod MTU has changed
	tableFailed    notify.Signal // tableErr was set
	floating       *floating
	pending        podChangeQueue
	demandChanged  notify.Signal
	wakes          chan state.Key // Services for which the router has a waiting request
	holdErr        atomic.Pointer[error]
	topology       atomic.Pointer[selftest.Topology]

	mu             sync.Mutex
	model          *model
	index          uint64 // last log index applied to the model
	initialized    bool   // the table has been written
	tableErr       error  // a change was not written, so the table must be written in full
	stopping       bool   // the agent no longer accepts connections to the API
	lastOverlayErr string // last logged overlay error
	suspect        map[string]bool
	readiness      map[string]Readiness                   // by node
	localPods      map[string]localPod                    // local Pods, by UID
	ready          chan struct{}                          // closed once the table has been written
	peers          []loadbalancer.Peer                    // as written to the table
	tunnels        []netip.Addr                           // nodes reached over VXLAN, as written to the table
	retargeted     map[loadbalancer.Frontend][]netip.Addr // new targets of changed UDP frontends
	backends       backendFeed
	demands        map[state.Key]*demand     // by on-demand Service
	closedUntil    time.Time                 // see ClosePorts
	held           map[string]*heldProject   // by namespace
	closedPods     map[string]isolation      // by UID; see isolationOf
	blocked        map[string]*blockedLog    // by namespace
	counted        map[netip.Addr]countedPod // the fully closed Pods

	routerFrontends map[loadbalancer.Frontend]loadbalancer.Service // as written to the table

	applied    loadbalancer.Policy // the last result of policy
	foreign    foreignLog
	relayHolds bool  // the relay must listen on RelayAddr
	innerOpen  *bool // the result of testInnerTunnel
}

// New returns a DataPlane. Call Run to start it.
func New(cfg Config) *DataPlane {
	log := cfg.Logger.With("component", "dataplane")
	return &DataPlane{
		cfg: cfg, log: log, floating: newFloating(cfg.Floating, cfg.LeaseAddresses, cfg.Ranges, log), acks: newAcks(cfg.BeforeAck, cfg.Ack, log), flushes: make(chan removedEndpoint, 4096), retargetSignal: notify.New(), mtuChanged: notify.New(),
		retargeted: map[loadbalancer.Frontend][]netip.Addr{}, backends: newBackendFeed(),
		demands: map[state.Key]*demand{}, demandChanged: notify.New(), wakes: make(chan state.Key, 256),
		held: map[string]*heldProject{}, closedPods: map[string]isolation{}, blocked: map[string]*blockedLog{}, tableFailed: notify.New(),
		model: newModel(cfg.Node, cfg.Ranges), suspect: map[string]bool{}, localPods: map[string]localPod{}, ready: make(chan struct{}),
		foreign: foreignLog{pending: map[ForeignConnection]bool{}, reported: map[ForeignConnection]time.Time{}},
	}
}

// Run maintains the network until ctx is canceled. It leaves the kernel state in place when it
// returns.
func (t *DataPlane) Run(ctx context.Context) error {
	store := t.cfg.Replica.Store()
	if !t.waitForSync(ctx, store) {
		return nil
	}
	if err := t.adopt(ctx); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	tableChanged, overlayChanged := notify.New(), notify.New()
	group.Go(func() error { return t.follow(ctx, store) })
	group.Go(func() error { return t.repairLoop(ctx, tableChanged, overlayChanged) })
	group.Go(func() error { return t.watchGossip(ctx) })
	group.Go(func() error { return t.watch(ctx, t.cfg.Table.Watch, tableChanged.Notify) })
	group.Go(func() error { return t.watch(ctx, t.cfg.Overlay.Watch, overlayChanged.Notify) })
	if t.cfg.Links != nil {
		group.Go(func() error { return t.watch(ctx, t.watchLinks, func() { t.repairPods("", netip.Addr{}) }) })
	}
	group.Go(func() error { return t.acks.run(ctx, t.cfg.LeaderChanged) })
	group.Go(func() error { return t.flushConntrack(ctx) })
	if t.cfg.Relay != nil {
		group.Go(func() error { return t.cfg.Relay.Run(ctx) })
	}
	group.Go(func() error { return t.reportForeign(ctx) })
	group.Go(func() error { return t.testInnerTunnel(ctx, overlayChanged.Notify) })
	group.Go(func() error { return t.floating.run(ctx) })
	group.Go(func() error { return t.serveDemands(ctx) })
	group.Go(func() error { return t.resolveOutsideHosts(ctx) })
	group.Go(func() error {
		select { // the resolver address exists only after the overlay is set up
		case <-ctx.Done():
			return nil
		case <-t.ready:
			return t.cfg.Names.Run(ctx)
		}
	})
	return group.Wait()
}

// syncTimeout is how long to wait for a leader before programming the network from the local cache.
// The kernel state left by the previous agent may be newer than the cache.
const syncTimeout = 3 * time.Second

// waitForSync blocks until the cache has synced with the leader, or until syncTimeout has passed
// and the cache is not empty. It returns false if ctx is canceled.
func (t *DataPlane) waitForSync(ctx context.Context, store *state.Store) bool {
	timer := time.NewTimer(syncTimeout)
	defer timer.Stop()
	timeout := timer.C
	for {
		select {
		case <-ctx.Done():
			return false
		case <-t.cfg.Replica.SyncedC():
			return true
		case <-timeout:
			if store.Index() > 0 {
				return true
			}
			timeout = nil // the cache is empty, so keep waiting
		}
	}
}

// watch runs a kernel watch until ctx is canceled. A failed watch is not fatal: it is restarted,
// and onChange is called in case a change was missed.
func (t *DataPlane) watch(ctx context.Context, listen func(context.Context, func()) error, onChange func()) error {
	for {
		if err := listen(ctx, onChange); err != nil {
			t.log.Warn("kernel watch failed; retrying", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
			onChange()
		}
	}
}

// Remove deletes all of this node's network state. It is called when the node leaves the cluster,
// after its Pods are deleted.
func (t *DataPlane) Remove() error {
	err := errors.Join(t.cfg.Table.Remove(), t.cfg.Overlay.Remove())
	if t.cfg.Floating != nil {
		err = errors.Join(err, t.cfg.Floating.Remove())
	}
	if t.cfg.Relay != nil {
		err = errors.Join(err, t.cfg.Relay.Stop())
	}
	return err
}
