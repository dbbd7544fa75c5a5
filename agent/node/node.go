// Package node runs the Pods that are assigned to this node and reports their status. The container
// driver decides how a container runs, and the leader decides where a Pod runs.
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

	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/hostdata"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/node/layers"
	"github.com/skein-dev/skein/agent/node/overlays"
	"github.com/skein-dev/skein/agent/node/podip"
	"github.com/skein-dev/skein/agent/node/report"
	"github.com/skein-dev/skein/agent/node/usage"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/layerstore"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/image"
)

// Replica is the node's local state: a copy of the rows that this node needs.
type Replica interface {
	Store() *state.Store
	// Synced reports whether the local state has caught up since the agent started. Until then, a
	// missing Pod does not imply a deletion.
	Synced() bool
	// SyncedWithLeader reports whether the local state has caught up with a leader. Without a leader, it
	// may have synced from a voter that missed the latest changes.
	SyncedWithLeader() bool
	// SyncedC returns a channel that is closed when Synced becomes true.
	SyncedC() <-chan struct{}
}

// Images provides images and root file systems.
type Images interface {
	// Ensure pulls the image to this node if necessary, possibly from a peer, and returns its
	// digest. A *imagepull.Error describes a failure.
	Ensure(ctx context.Context, req imagepull.Request) (digest string, err error)
	Config(ctx context.Context, digest string) (image.Config, error)
	Mounts(ctx context.Context, key, digest string) ([]container.Mount, error)
	Release(ctx context.Context, key string) error
	// Used returns the bytes that a root file system uses in addition to its image. over is true if
	// the root file system contains more than the given number of entries.
	Used(ctx context.Context, key string, entries int) (bytes int64, over bool, err error)
	Snapshots(ctx context.Context) ([]string, error)
	// Collect frees content that no image name or root file system references.
	Collect(ctx context.Context) error
	// Present lists the images on this node. Changed returns a channel that is closed when the list
	// changes.
	Present(ctx context.Context) ([]corev1.ContainerImage, error)
	Changed() <-chan struct{}
}

// Network is this node's part of the cluster network.
type Network interface {
	// MTU returns the MTU of Pod interfaces, in bytes.
	MTU() int
	// Admit connects a Pod that has its own address to the network, before the Pod's containers
	// start. Dismiss disconnects the Pod after its containers are removed. Both are idempotent.
	Admit(ctx context.Context, pod *corev1.Pod, addr netip.Addr) error
	Dismiss(ctx context.Context, uid string) error
	// CheckHostPorts returns an error if a host port that the Pod requests is in use. It is called before
	// the Pod has any containers.
	CheckHostPorts(pod *corev1.Pod) error
	// Release waits until no node sends new connections to a Pod that is terminating or has been
	// reported as not ready. After a few seconds, it returns the nodes that may still do so.
	Release(ctx context.Context, pod *corev1.Pod) (late []string, err error)
}

// A StatusSource contributes to the status that the node reports.
type StatusSource interface {
	AddTo(status *corev1.NodeStatus)
	// Changed returns a channel that is signaled when the status that AddTo adds has changed.
	Changed() <-chan struct{}
}

// Config configures a Node.
type Config struct {
	Name     string
	Address  netip.Addr // the address at which other nodes reach this one
	Replica  Replica
	Driver   container.Driver
	Images   Images
	Holdings imagegc.ImageStore // if nil, images are never deleted
	ImageGC  imagegc.Policy
	Reporter report.Reporter
	Lessor   Lessor
	Volumes  Volumes // if nil, Pods with volume mounts do not start; rehearsals need an overlays.Store
	Mirrors  Mirrors // nil if the node cannot have mirrored volumes
	// Discovery provides discovery sockets. If it is nil, Pods that mount one do not start.
	Discovery Discovery
	Docker    DockerGuard // may be nil
	// RecordImage is called before a container starts, which an error prevents. It may be nil.
	RecordImage func(context.Context, ImageUse) error
	// VolumeSizes measures persistent volumes. If nil, they are not measured.
	VolumeSizes usage.VolumeStore
	Machine     containerspec.Machine // the host's properties and capacity
	// Resolv returns the host's resolv.conf, for Pods that resolve names as the host does. Resolv
	// is nil if the host has no such file.
	Resolv  func(hostNetwork bool) string
	Network Network // if nil, Pods have no network of their own
	// Listeners returns a Pod's listening TCP sockets. If it is nil, closed ports are not reported.
	Listeners func(pod string) ([]netip.AddrPort, error)
	// NetworkStatus is the result of the network self-test. It may be nil.
	NetworkStatus  StatusSource
	RouterStatus   StatusSource // the HTTP router's status; may be nil
	FirewallStatus StatusSource // may be nil
	// Pressure returns the host's current resource shortages and problems, as messages by condition
	// type.
	Pressure        func() map[string]string
	DiskHangs       func() bool              // whether a slow disk does not respond at all; may be nil
	PressureChanged func() <-chan struct{}   // closed when Pressure changes; if nil, Pressure is polled
	MakeRoom        func(disk.Urgency) error // see disk.MakeRoom; may be nil
	Now             func() time.Time         // wall clock for reported times; defaults to time.Now
	LogFiles        LogFiles                 // if nil, no log files are written
	LogArchive      LogArchive               // if nil, logs are deleted with their containers
	Records         string                   // directory for Pod records; if empty, they are kept in memory
	HostData        string                   // file for the records of host paths; if empty, they are kept in memory
	Layers          layerstore.Store         // if it has no directory, the files of a Compose service end with its Pod
	CheckHostMount  func(path string) error  // refuses a host path that is being restored; may be nil
	Reverts         Reverts                  // may be nil
	Logger          *slog.Logger
}

// Node runs the Pods that are assigned to this node.
type Node struct {
	cfg               Config
	log               *slog.Logger
	reports           *report.Queue
	leases            *leases
	hostData          *hostdata.Tracker
	podConfig         *containerspec.PodConfig
	configVersion     atomic.Int64 // counts ConfigMap and Secret updates
	pulls             *pullList    // image pulls in progress
	imageGC           *imagegc.Collector
	freed             chan struct{} // signaled when a removal leaves disk space to free
	containersRemoved notify.Signal // signaled when a terminating Pod's containers are gone
	hookLocks         keylock.Set   // locked from a volume's before-copy hook to its after-copy hook
	startWatches      startWatches  // used by FreezeVolumes
	started           time.Time     // when Run was called
	meter             *usage.Meter

	volumeMeter  *usage.VolumeMeter
	volumeImages volumeImages
	overlays     *overlays.Manager
	layers       *layers.Manager

	records       *records
	interruptions *interruptions // wraps the configured driver

	mirrorHold mirrorHold
	starting   startingPods

	shuttingDown atomic.Bool // no container may start; see [Node.Shutdown]
	shutdownMu   sync.Mutex  // held during Shutdown; guards resume
	resume       *time.Timer // ends the last shutdown

	runtimeHealth *runtimeHealth

	addresses *podip.Pool

	startQueue *startQueue

	allocationMu sync.Mutex // held while a resize is granted, and before mu

	mu         sync.Mutex
	workers    map[types.UID]*podWorker
	containers map[string][]container.Status // by Pod UID, as last listed
	wg         sync.WaitGroup                // Pod workers and their goroutines

	portClaims portClaims
}

// New returns a Node. Call Run to start it.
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
	if cfg.LogArchive == nil {
		cfg.LogArchive = noLogArchive{}
	}
	interrupted := newInterruptions(cfg.Driver, cfg.Records)
	cfg.Driver = interrupted
	n := &Node{
		cfg:               cfg,
		log:               cfg.Logger.With("component", "node"),
		pulls:             newPullList(),
		freed:             make(chan struct{}, 1),
		containersRemoved: notify.New(),
		workers:           map[types.UID]*podWorker{},
		containers:        map[string][]container.Status{},

		addresses: podip.New(), runtimeHealth: newRuntimeHealth(), interruptions: interrupted,
	}
	n.meter = usage.NewMeter(cfg.Driver.Usage)
	n.volumeMeter = usage.NewVolumeMeter(cfg.VolumeSizes, n.log)
	n.imageGC = imagegc.New(imagegc.Config{
		Policy: cfg.ImageGC, ImageStore: cfg.Holdings, Collect: cfg.Images.Collect, InUse: n.imagesToKeep,
		Synced: cfg.Replica.SyncedC, Now: cfg.Now, Logger: n.log,
		Event: func(kind, reason, message string) { n.reports.NodeEvent(cfg.Name, kind, reason, message) },
	})
	n.startQueue = newStartQueue(4*runtime.NumCPU(), n.wake) // twice the driver's limit on concurrent starts
	n.reports = report.New(cfg.Reporter, n.startQueue.Backlog, cfg.Logger)
	n.records = newRecords(cfg.Records, n.log)
	n.hostData = hostdata.Open(cfg.HostData, cfg.Machine.Info.BootID, n.log)
	n.leases = newLeases(n, n.log)
	n.podConfig = containerspec.NewPodConfig(cfg.Volumes, n.log)
	overlayStore, _ := cfg.Volumes.(overlays.Store)
	n.overlays = overlays.New(overlayStore, cfg.Replica, n.log)
	n.layers = &layers.Manager{Store: cfg.Layers, Now: cfg.Now, UseBy: n.layerUse}
	return n
}

// Run reconciles the node with the store until ctx is done. Pods keep running after it returns.
func (n *Node) Run(ctx context.Context) error {
	defer n.wg.Wait()
	n.started = time.Now()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.reports.Run(ctx) })
	group.Go(func() error { return n.watchPods(ctx) })
	group.Go(func() error { return n.reportNodeStatus(ctx) })
	group.Go(func() error { return n.cleanup(ctx) })
	group.Go(func() error { return n.imageGC.Run(ctx) })
	group.Go(func() error { return n.leases.run(ctx) })
	group.Go(func() error { return n.watchPodConfig(ctx) })
	group.Go(func() error { return n.sweepDeletedVolumes(ctx) })
	group.Go(func() error { return n.writeLogFiles(ctx) })
	group.Go(func() error { return n.overlays.Run(ctx) })
	group.Go(func() error { return n.maintainLayers(ctx) })
	n.wg.Go(func() { n.resumeAfterCopy(ctx) })
	return group.Wait()
}

// Unacknowledged returns the Pods that have become ready or unready but whose report has not
// reached a leader. changed is closed when the result changes.
func (n *Node) Unacknowledged() (ready, unready []types.UID, changed <-chan struct{}) {
	return n.reports.Unacknowledged()
}

// RemoveImages deletes the images that a user asked to remove, and returns them. In a dry run, it
// returns the images without deleting them.
func (n *Node) RemoveImages(ctx context.Context, r imagegc.Request) ([]image.Image, error) {
	return n.imageGC.Remove(ctx, r)
}

// monotonic converts a timestamp of this host's wall clock to the monotonic clock. The wall clock
// may have been set back, so a timestamp in the future is treated as now.
func (n *Node) monotonic(stamp time.Time) time.Time {
	return time.Now().Add(-max(0, n.cfg.Now().Sub(stamp)))
}

// Wake triggers a sync of a Pod and makes the sync prepare the Pod's sandbox again. Call it if
// something other than the worker may have changed the sandbox.
func (n *Node) Wake(uid string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[types.UID(uid)]; w != nil {
		w.sandboxStale.Store(true)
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

// podWorkerLocked returns the Pod's worker, starting one if necessary.
func (n *Node) podWorkerLocked(ctx context.Context, uid types.UID) *podWorker {
	if w, ok := n.workers[uid]; ok {
		return w
	}
	w := newPodWorker(n, uid)
	n.workers[uid] = w
	n.wg.Go(func() {
		w.run(ctx)
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.workers, uid)
		if w.assigned && len(w.woken) > 0 && ctx.Err() == nil { // the row reappeared while the worker was exiting
			n.assignLocked(ctx, uid, w.key)
		}
	})
	return w
}

// mirror returns a mirror of the Pods that are bound to this node.
func (n *Node) mirror() *state.Mirror {
	return n.cfg.Replica.Store().Mirror(state.Selector{Kind: object.KindPod, Index: object.NodeIndex(n.cfg.Name)})
}

// statuses returns the containers of a Pod as last listed.
func (n *Node) statuses(pod types.UID) []container.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.containers[string(pod)]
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

// row returns the row of a Pod that is assigned to this node, or nil. It looks the Pod up by key if
// key is not zero, and otherwise scans the node's Pods.
func (n *Node) row(uid types.UID, key state.Key) *state.Row {
	store := n.cfg.Replica.Store()
	nodeIndex := object.NodeIndex(n.cfg.Name)
	if key != (state.Key{}) {
		if row, ok := store.Get(key); ok && row.UID == string(uid) && slices.Contains(row.Index, nodeIndex) {
			return row
		}
		return nil
	}
	for _, row := range store.List(object.KindPod, "", nodeIndex) {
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
