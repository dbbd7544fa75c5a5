// Package node owns what every agent does for its own machine: it makes the
// Pods that the store assigns to this node run, and says back what it saw. How
// a container is run is the driver's affair, where a Pod runs the leader's.
package node

import (
	"context"
	"log/slog"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/node/podip"
	"github.com/skein-dev/skein/agent/node/report"
	"github.com/skein-dev/skein/agent/node/usage"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/internal/keylock"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

// Replica is this node's copy of what concerns it.
type Replica interface {
	Store() *state.Store
	// Synced tells whether the copy has caught up since this agent started.
	// Before that an absent Pod means nothing.
	Synced() bool
	// Led tells whether it has caught up with a leader's. While nobody leads it may
	// have followed a voter that has missed the last changes.
	Led() bool
	// SyncedC is closed when Synced turns true.
	SyncedC() <-chan struct{}
}

// Images is where root file systems come from.
type Images interface {
	// Ensure makes the image present on this node, from a peer if need be, and
	// returns its digest. A *imagepull.Error tells why it cannot.
	Ensure(ctx context.Context, ask imagepull.Request) (digest string, err error)
	Config(ctx context.Context, digest string) (image.Config, error)
	Mounts(ctx context.Context, key, digest string) ([]container.Mount, error)
	Release(ctx context.Context, key string) error
	// Used tells how many bytes of disk a root file system takes besides its image,
	// or that it has more entries than were to be looked at.
	Used(ctx context.Context, key string, entries int) (bytes int64, over bool, err error)
	Snapshots(ctx context.Context) ([]string, error)
	// Collect frees what no name and no root file system needs.
	Collect(ctx context.Context) error
	// Present lists what this node holds, and Changed is closed when that changes.
	Present(ctx context.Context) ([]corev1.ContainerImage, error)
	Changed() <-chan struct{}
}

// Network is this machine's part of the cluster's.
type Network interface {
	// MTU is what Pods' links are made with, in bytes.
	MTU() int
	// Admit lets a Pod with an address of its own onto it, before its containers
	// start, and Dismiss takes it off, once nothing is left of it. Both may be
	// repeated.
	Admit(ctx context.Context, pod *corev1.Pod, addr netip.Addr) error
	Dismiss(ctx context.Context, uid string) error
	// Vacant says why a Pod cannot have the ports of this machine that it wants, before
	// anything of it is here.
	Vacant(pod *corev1.Pod) error
	// Release waits until no node sends a Pod that is to go anything new.
	Release(ctx context.Context, pod *corev1.Pod) error
}

// A StatusSource contributes to the status that the node reports.
type StatusSource interface {
	AddTo(status *corev1.NodeStatus)
	// Changed signals that AddTo has something new.
	Changed() <-chan struct{}
}

// Config is what a Node needs.
type Config struct {
	Name     string
	Address  netip.Addr // of this machine, as others reach it
	Replica  Replica
	Driver   container.Driver
	Images   Images
	Holdings imagegc.Holdings // nil: no image is given up
	ImageGC  imagegc.Policy
	Reporter report.Reporter
	Lessor   Lessor
	Volumes  Volumes // nil: Pods that mount any do not start
	// VolumeSizes measures those that outlive Pods; nil: nobody does.
	VolumeSizes usage.VolumeStore
	Machine     containerspec.Machine // what this machine is and has
	// Resolv reads the resolv.conf of this machine, that Pods are given which look
	// names up as it does; nil: it has none.
	Resolv  func(own bool) string // of the machine's own network, or of another
	Network Network               // nil: Pods have no network of their own
	// NetworkStatus is the result of the network self-test; nil: there is none.
	NetworkStatus StatusSource
	// Pressure names what this machine is short of now, or what is wrong with it,
	// by the type of the condition that says so, with a reason.
	Pressure        func() map[string]string
	DiskHangs       func() bool            // tells of the condition DiskSlow that the disk does not answer at all; nil: it does
	PressureChanged func() <-chan struct{} // closed when Pressure answers differently; nil: it is asked now and then
	Now             func() time.Time       // the wall clock, for what others are told; nil: time.Now
	LogFiles        LogFiles               // nil: none are written
	Records         string                 // folder for what is written down of Pods; empty: it is kept in memory
	Logger          *slog.Logger
}

// A Node runs this machine's Pods.
type Node struct {
	cfg       Config
	log       *slog.Logger
	reports   *report.Queue
	leases    *leases
	podConfig *containerspec.PodConfig
	turn      atomic.Int64 // counts news of sources
	pulling   *pullList    // images that are on their way
	imageGC   *imagegc.Collector
	freed     chan struct{} // something was removed that takes space
	emptied   notify.Signal // the containers of a Pod that goes are gone
	hookLocks keylock.Set   // volumes between their before-copy and after-copy hooks
	started   time.Time     // when Run began
	meter     *usage.Meter

	volumeMeter *usage.VolumeMeter

	records *records

	runtimeHealth *runtimeHealth

	addresses *podip.Pool

	turns *startQueue

	mu      sync.Mutex
	workers map[types.UID]*podWorker
	have    map[string][]container.Status // by Pod uid, as last listed
	gone    sync.WaitGroup                // workers that run
}

// New returns a node that does nothing yet.
func New(cfg Config) *Node {
	if cfg.Pressure == nil {
		cfg.Pressure = func() map[string]string { return nil }
	}
	if cfg.PressureChanged == nil {
		cfg.PressureChanged = func() <-chan struct{} { return nil }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	n := &Node{
		cfg:     cfg,
		log:     cfg.Logger.With("component", "node"),
		pulling: newPullList(),
		freed:   make(chan struct{}, 1),
		emptied: notify.New(),
		workers: map[types.UID]*podWorker{},
		have:    map[string][]container.Status{},

		addresses: podip.New(), runtimeHealth: newRuntimeHealth(),
	}
	n.meter, n.volumeMeter = usage.NewMeter(cfg.Driver.Usage), usage.NewVolumeMeter(cfg.VolumeSizes, n.log)
	n.imageGC = imagegc.New(imagegc.Config{
		Policy: cfg.ImageGC, Holdings: cfg.Holdings, Collect: cfg.Images.Collect, InUse: n.imagesInUse,
		Synced: cfg.Replica.SyncedC, Now: cfg.Now, Logger: n.log,
		Event: func(kind, reason, message string) { n.reports.NodeEvent(cfg.Name, kind, reason, message) },
	})
	n.turns = newStartQueue(4*runtime.NumCPU(), n.wake) // the driver starts half as many containers at once
	n.reports = report.New(cfg.Reporter, n.turns.Backlog, cfg.Logger)
	n.records = newRecords(cfg.Records, n.log)
	n.leases = newLeases(n, n.log)
	n.podConfig = containerspec.NewPodConfig(cfg.Volumes, n.log)
	return n
}

// Run makes this machine match the store until ctx ends. The Pods go on then.
func (n *Node) Run(ctx context.Context) error {
	defer n.gone.Wait()
	n.started = time.Now()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.reports.Run(ctx) })
	group.Go(func() error { return n.watchPods(ctx) })
	group.Go(func() error { return n.reportNodeStatus(ctx) })
	group.Go(func() error { return n.cleanup(ctx) })
	group.Go(func() error { return n.imageGC.Run(ctx) })
	group.Go(func() error { return n.leases.run(ctx) })
	group.Go(func() error { return n.watchPodConfig(ctx) })
	group.Go(func() error { return n.keepDeletedVolumes(ctx) })
	group.Go(func() error { return n.writeLogFiles(ctx) })
	n.gone.Go(func() { n.resumeAfterCopy(ctx) })
	return group.Wait()
}

// Unheard lists the Pods that are ready, or not any more, which no leader has heard of
// though it was said. changed is closed when it is different.
func (n *Node) Unheard() (ready, unready []types.UID, changed <-chan struct{}) {
	return n.reports.Unheard()
}

// GiveUpImages takes images away that a person wants gone, or only says which, and returns them.
func (n *Node) GiveUpImages(ctx context.Context, r imagegc.Request) ([]image.Image, error) {
	return n.imageGC.GiveUp(ctx, r)
}

// ago is when something was that bears the time of this machine's wall clock, by
// the clock that durations are measured with. The wall clock may have been set
// back since: what is from the future happens now.
func (n *Node) ago(stamp time.Time) time.Time {
	return time.Now().Add(-max(0, n.cfg.Now().Sub(stamp)))
}

// Wake has a Pod looked at again whose sandbox may not be as it was left.
func (n *Node) Wake(uid string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[types.UID(uid)]; w != nil {
		w.torn.Store(true)
		w.wake()
	}
}

func (n *Node) wakeAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers {
		w.wake()
	}
}

// podWorkerLocked returns the worker of a Pod and starts one if there is none.
func (n *Node) podWorkerLocked(ctx context.Context, uid types.UID) *podWorker {
	if w, ok := n.workers[uid]; ok {
		return w
	}
	w := newPodWorker(n, uid)
	n.workers[uid] = w
	n.gone.Go(func() {
		w.run(ctx)
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.workers, uid)
		if w.assigned && len(w.woken) > 0 && ctx.Err() == nil { // its row has come back as it ended
			n.assignLocked(ctx, uid, w.key)
		}
	})
	return w
}

// mirror follows the Pods that are bound to this node.
func (n *Node) mirror() *state.Mirror {
	return n.cfg.Replica.Store().Mirror(state.Selector{Kind: object.KindPod, Index: object.NodeIndex(n.cfg.Name)})
}

// statuses returns the containers of a Pod as last listed.
func (n *Node) statuses(pod types.UID) []container.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.have[string(pod)]
}

// pod returns the stored Pod with this uid, or nil.
func (n *Node) pod(uid types.UID) (*corev1.Pod, error) {
	var key state.Key
	n.mu.Lock()
	if w := n.workers[uid]; w != nil {
		key = w.key
	}
	n.mu.Unlock()
	row := n.row(uid, key)
	if row == nil {
		return nil, nil
	}
	return object.Decode[corev1.Pod](row)
}

// row returns the row of a Pod that is assigned to this node, or nil. It is found at once by its
// key, and among all of this node where that is not known.
func (n *Node) row(uid types.UID, key state.Key) *state.Row {
	store, mine := n.cfg.Replica.Store(), object.NodeIndex(n.cfg.Name)
	if key != (state.Key{}) {
		if row, ok := store.Get(key); ok && row.UID == string(uid) && slices.Contains(row.Index, mine) {
			return row
		}
		return nil
	}
	for _, row := range store.List(object.KindPod, "", mine) {
		if row.UID == string(uid) {
			return row
		}
	}
	return nil
}

func sameStatuses(a, b []container.Status) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i].ID != b[i].ID || a[i].State != b[i].State || a[i].PID != b[i].PID || a[i].ExitCode != b[i].ExitCode {
			return false
		}
	}
	return true
}
