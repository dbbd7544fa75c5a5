// Package runc implements container.Driver with runc. All of the driver's state is on disk or in
// the kernel, so a new driver can take over no matter when the previous one was killed. Containers
// are reparented to the shim, which records their exit status and stores their output. Package
// network manages the namespaces.
package runc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume"
)

// Config configures a Driver. The directories are created if missing and must not be shared.
type Config struct {
	Program      *os.File               // the runc binary, as returned by Seal
	Path         string                 // path of runc, used if Program is nil
	Resident     *os.File               // the resident runc binary (see package server), as returned by Seal; if nil, runc is started for each command
	StateDir     string                 // state that must survive a reboot
	RunDir       string                 // bundles, namespaces and runc's state; must be short, because it holds sockets
	ShimDir      string                 // directory shared with the shim
	CgroupParent string                 // absolute, such as "/skein"
	Volumes      []string               // directories with one subdirectory of volumes per Pod, named by UID
	PauseProgram func() ([]byte, error) // the shim binary, for Pods that share PIDs; nil disables sharing
	// UsersDir holds the root mounts of Pods with user namespaces. The mapped users of those Pods
	// must be able to traverse the path. An empty path disables user namespaces.
	UsersDir    string
	SeccompDir  string   // directory of custom seccomp profiles; empty if there are none
	CopyCommand []string // command that calls transfer.Main; the request is appended as an argument
	Logger      *slog.Logger

	binds []string     // additional bind sources allowed in tests
	step  func(string) // called at each step of Start, so that tests can inject failures

	orphanTimeout time.Duration // zero selects the default
}

// A Driver runs containers with runc.
type Driver struct {
	cfg        Config
	log        *slog.Logger
	program    string // path of runc
	shim       shim.Dir
	namespaces *network.Namespaces
	groups     *cgroups
	host       host
	appArmor   *appArmor
	users      *userRanges
	starts     chan struct{} // limits concurrent starts
	server     *server.Client

	freezing chan struct{} // semaphore held during Freeze

	ids     keyedMutex[container.ID] // held while a container is started or cleaned up
	pods    keyedMutex[string]       // read-locked while a sandbox is in use
	etcDirs keyedMutex[string]       // held while a Pod's shared /etc files are written

	watches    container.Watches
	lastPrimed atomic.Pointer[time.Time] // when expectStart last primed the kernel
	lastSweep  atomic.Pointer[time.Time] // when exit files were last swept

	pauseInstalled atomic.Bool // the pause binary on disk is from this build

	mu        sync.Mutex
	sandboxes map[string]container.Sandbox // by Pod; every readable sandbox on disk
	instances map[container.ID]*instance
	byPod     map[string][]*instance // instances indexed by Pod
	unwatched []*instance            // instances that Run has not seen yet
	released  map[string]bool        // Pods whose kernel resources have been released
	lapsed    map[string]time.Time   // by Pod: when a lease that had expired was last renewed
	changed   chan struct{}
}

var _ container.Driver = (*Driver)(nil)

// New returns a Driver that has adopted the containers of its predecessor.
func New(cfg Config) (*Driver, error) {
	d := &Driver{
		cfg: cfg, log: cfg.Logger.With("component", "runc"), program: cfg.Path, shim: shim.Dir(cfg.ShimDir),
		starts:    make(chan struct{}, 2*runtime.NumCPU()), // a higher limit adds latency but no throughput
		freezing:  make(chan struct{}, 1),
		users:     newUserRanges(),
		byPod:     map[string][]*instance{},
		instances: map[container.ID]*instance{}, lapsed: map[string]time.Time{}, sandboxes: map[string]container.Sandbox{}, released: map[string]bool{}, changed: make(chan struct{}),
	}
	if d.cfg.step == nil {
		d.cfg.step = func(string) {}
	}
	d.appArmor = newAppArmor(d.log)
	d.cfg.orphanTimeout = cmp.Or(cfg.orphanTimeout, orphanTimeout)
	if cfg.Program != nil {
		d.program = sealedPath(cfg.Program)
	}
	resident := server.Config{Root: d.runcRoot(), Shim: d.shim, Logger: d.log, Step: d.cfg.step}
	if cfg.Resident != nil {
		resident.Program = sealedPath(cfg.Resident)
	}
	d.server = server.New(resident)
	if d.program == "" || !filepath.IsAbs(cfg.CgroupParent) {
		return nil, errors.New("open runtime: runc and an absolute cgroup parent are required")
	}
	var err error
	if d.groups, err = findCgroups(); err != nil {
		return nil, fmt.Errorf("find cgroups: %w", err)
	}
	if d.host, err = inspectHost(d.groups); err != nil {
		return nil, fmt.Errorf("inspect host: %w", err)
	}
	for _, dir := range []string{cfg.StateDir, cfg.RunDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
		if err := os.Chmod(dir, 0o700); err != nil {
			return nil, err
		}
	}
	if err := d.shim.Create(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.shim.Memory(), 0o700); err != nil {
		return nil, err
	}
	if err := volume.MountMemory(d.shim.Memory(), "mode=700,size=16m"); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.shim.Freezes(), 0o700); err != nil { // must exist before the first freeze, because the shim watches it
		return nil, err
	}
	if err := os.MkdirAll(d.shim.LeaseFreezes(), 0o700); err != nil {
		return nil, err
	}
	for _, name := range ownMounts {
		dir := filepath.Join(cfg.RunDir, name)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
		if err := network.MountPrivate(dir); err != nil {
			return nil, err
		}
	}
	if d.namespaces, err = network.Open(filepath.Join(cfg.RunDir, "ns")); err != nil {
		return nil, err
	}

	d.host.users = errors.New("the agent was started without a directory for user namespaces")
	if cfg.UsersDir != "" {
		d.host.users = probeUserNamespaces(cfg.StateDir)
	}
	if err := d.adopt(); err != nil {
		return nil, err
	}
	d.adoptWeights()
	return d, nil
}

// ownMounts are the subdirectories of RunDir that are private mounts, so that mounts inside them do
// not propagate out of this mount namespace. They are in memory, because they may hold Secret values.
// runc's state directory is mounted separately.
var ownMounts = []string{"bundles", "pods", "ns", "exec", "hold"}

// Run watches for container exits until ctx is done. The containers keep running after Run returns.
func (d *Driver) Run(ctx context.Context) error {
	defer d.server.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		err := d.watchLeaseFreezes(ctx)
		if ctx.Err() == nil {
			d.log.Warn("cannot watch for frozen Pods", "err", err)
		}
	})

	d.mu.Lock()
	d.unwatched = slices.Collect(maps.Values(d.instances))
	d.mu.Unlock()
	for {
		d.mu.Lock()
		changed := d.changed
		added := d.unwatched
		d.unwatched = nil
		d.mu.Unlock()
		for _, b := range added {
			wg.Go(func() { d.watch(ctx, b) })
			if !b.stale { // the records of an earlier boot were read from the disk
				wg.Go(func() { d.sync(b) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// watch waits for a container to exit and cleans up after it.
func (d *Driver) watch(ctx context.Context, b *instance) {
	if err := d.awaitExit(ctx, b); err != nil {
		if ctx.Err() == nil && !errors.Is(err, container.ErrNotFound) {
			d.log.Error("failed to watch container", "container", b.id, "err", err)
		}
		return
	}
	defer d.ids.lock(b.id)()
	if d.instance(b.id) != b {
		return // removed concurrently
	}
	if err := d.finish(ctx, b); err != nil && ctx.Err() == nil {
		d.log.Warn("failed to clean up exited container", "container", b.id, "err", err)
	}
	if now, last := time.Now(), d.lastSweep.Load(); (last == nil || now.Sub(*last) > time.Minute) && d.lastSweep.CompareAndSwap(last, &now) {
		d.sweepExits(10 * time.Minute)
	}
}

// Changed implements container.Driver.
func (d *Driver) Changed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}

// Watch implements container.Driver.
func (d *Driver) Watch() *container.Watch { return d.watches.Watch() }

func (d *Driver) notify(pod string) {
	d.watches.Notify(pod)
	d.mu.Lock()
	defer d.mu.Unlock()
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *Driver) instance(id container.ID) *instance {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.instances[id]
}

// all returns the containers of the given Pods, or of all Pods if none is given.
func (d *Driver) all(pods ...string) (out []*instance) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(pods) == 0 {
		return slices.Collect(maps.Values(d.instances))
	}
	for _, pod := range slices.Compact(slices.Sorted(slices.Values(pods))) {
		out = append(out, d.byPod[pod]...)
	}
	return out
}

// index adds a container to the ID and Pod indexes. The caller must hold mu or have exclusive
// access to d.
func (d *Driver) index(b *instance) {
	d.unindex(b.id)
	d.instances[b.id] = b
	d.byPod[b.id.Pod] = append(d.byPod[b.id.Pod], b)
}

func (d *Driver) unindex(id container.ID) {
	delete(d.instances, id)
	d.byPod[id.Pod] = slices.DeleteFunc(d.byPod[id.Pod], func(b *instance) bool { return b.id == id })
	if len(d.byPod[id.Pod]) == 0 {
		delete(d.byPod, id.Pod)
	}
}

// put registers a container and notifies watchers.
func (d *Driver) put(b *instance) {
	d.mu.Lock()
	d.index(b)
	d.unwatched = append(d.unwatched, b)
	d.mu.Unlock()
	d.notify(b.id.Pod)
}

// drop unregisters a container and notifies watchers.
func (d *Driver) drop(id container.ID) {
	d.mu.Lock()
	b := d.instances[id]
	d.unindex(id)
	d.mu.Unlock()
	if b != nil {
		b.close()
		d.notify(id.Pod)
	}
}
