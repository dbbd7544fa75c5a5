// Package runc owns the containers of this machine: it is container.Driver by
// way of the runc program. What it knows is on disk and in the kernel, so a
// driver that was killed at any line leaves nothing that its successor could
// not go on with. The shim, whose orphans containers become, tells how they
// ended and keeps their output; namespaces are network's.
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

// A Config says where a driver's things are. The folders are made if missing,
// and belong to it alone.
type Config struct {
	Program      *os.File               // the runc program, as Seal gives it
	Path         string                 // of runc, where Program is nil
	Resident     *os.File               // the resident program, as Seal returns it; nil: each command starts a runc
	StateDir     string                 // what must outlive a boot
	RunDir       string                 // what need not: bundles, namespaces, runc's state; short, as it holds sockets
	ShimDir      string                 // where the shim is met
	CgroupParent string                 // absolute, like "/skein"
	Volumes      []string               // folders below which every Pod has one of its own, named by its uid, with its volumes
	PauseProgram func() ([]byte, error) // the shim's program, for Pods that share processes; nil: none may
	// UsersDir is where roots of Pods are mounted that have users of their own. These
	// must be able to walk to it. Empty: there are no such Pods.
	UsersDir    string
	SeccompDir  string   // seccomp profiles that containers may name; empty: none
	CopyCommand []string // starts a process that calls transfer.Main with the argument that follows
	Logger      *slog.Logger

	binds []string     // from elsewhere that tests mount
	step  func(string) // told of each step of Start; tests fail there

	orphanPatience time.Duration // zero: as long as the constant says
}

// A Driver runs containers by runc.
type Driver struct {
	cfg        Config
	log        *slog.Logger
	program    string // path of runc
	shim       shim.Dir
	namespaces *network.Namespaces
	groups     *cgroups
	host       host
	users      *userRanges
	starts     chan struct{} // bounds how many start at once
	server     *server.Client

	freezing chan struct{} // holds one element while Pods are frozen

	ids  keyed[container.ID] // held while a container is started or cleaned up
	pods keyed[string]       // held for reading while a sandbox is used

	watches  container.Watches
	expected atomic.Pointer[time.Time] // when expectStart last had the kernel get ready
	swept    atomic.Pointer[time.Time] // when an end last had the exit files swept

	pauseMade atomic.Bool // the program of pause processes is this build's

	mu        sync.Mutex
	sandboxes map[string]container.Sandbox // by Pod; all that are on disk and can be read
	instances map[container.ID]*instance
	byPod     map[string][]*instance // the same
	unwatched []*instance            // those of them that Run has not seen
	released  map[string]bool        // by Pod, those that hold nothing of the kernel any more
	lapsed    map[string]time.Time   // by Pod, when a lease of its was renewed that had run out
	changed   chan struct{}
}

var _ container.Driver = (*Driver)(nil)

// New opens the driver and adopts what an earlier one has left.
func New(cfg Config) (*Driver, error) {
	d := &Driver{
		cfg: cfg, log: cfg.Logger.With("component", "runc"), program: cfg.Path, shim: shim.Dir(cfg.ShimDir),
		starts:    make(chan struct{}, 2*runtime.NumCPU()), // more add latency and no throughput
		freezing:  make(chan struct{}, 1),
		users:     newUserRanges(),
		byPod:     map[string][]*instance{},
		instances: map[container.ID]*instance{}, lapsed: map[string]time.Time{}, sandboxes: map[string]container.Sandbox{}, released: map[string]bool{}, changed: make(chan struct{}),
	}
	if d.cfg.step == nil {
		d.cfg.step = func(string) {}
	}
	d.cfg.orphanPatience = cmp.Or(cfg.orphanPatience, orphanPatience)
	if cfg.Program != nil {
		d.program = sealedPath(cfg.Program)
	}
	resident := server.Config{Root: d.runcRoot(), Shim: d.shim, Logger: d.log, Step: d.cfg.step}
	if cfg.Resident != nil {
		resident.Program = sealedPath(cfg.Resident)
	}
	d.server = server.New(resident)
	if d.program == "" || !filepath.IsAbs(cfg.CgroupParent) {
		return nil, errors.New("open the runtime: no runc, or no absolute cgroup parent")
	}
	var err error
	if d.groups, err = findCgroups(); err != nil {
		return nil, fmt.Errorf("find control groups: %w", err)
	}
	if d.host, err = measure(d.groups); err != nil {
		return nil, fmt.Errorf("measure this machine: %w", err)
	}
	for _, dir := range []string{cfg.StateDir, cfg.RunDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
		if err := os.Chmod(dir, 0o700); err != nil { //nolint:gosec // a folder
			return nil, err
		}
	}
	if err := d.shim.Make(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.shim.Memory(), 0o700); err != nil {
		return nil, err
	}
	if err := volume.MountMemory(d.shim.Memory(), "mode=700,size=16m"); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.shim.Freezes(), 0o700); err != nil { // before the first, as the shim watches it
		return nil, err
	}
	for _, name := range ownMounts {
		dir := filepath.Join(cfg.RunDir, name)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
		if err := private(dir); err != nil {
			return nil, err
		}
	}
	if d.namespaces, err = network.Open(filepath.Join(cfg.RunDir, "ns")); err != nil {
		return nil, err
	}
	if d.host.users = errors.New("the agent was started without a place for them"); cfg.UsersDir != "" {
		d.host.users = canMap(cfg.StateDir)
	}
	if err := d.adopt(); err != nil {
		return nil, err
	}
	return d, nil
}

// ownMounts are the folders of RunDir that are mounts of their own, so that
// what is mounted in them stays in this machine's view. runc's state has another.
var ownMounts = []string{"bundles", "pods", "ns", "exec", "hold"}

// Purge removes every Pod and all that New has made on this machine but the
// folders themselves. The driver is of no use afterwards.
func (d *Driver) Purge(ctx context.Context) error {
	pods, err := d.Sandboxes(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, p := range pods {
		errs = append(errs, d.RemoveSandbox(ctx, p.Pod))
	}
	d.server.Close()
	errs = append(errs, d.groups.remove(d.cfg.CgroupParent), d.namespaces.Close())
	for _, name := range ownMounts {
		errs = append(errs, unmountAll(filepath.Join(d.cfg.RunDir, name)))
	}
	return errors.Join(append(errs, unmountAll(d.runcRoot()), unmountAll(d.shim.Memory()))...)
}

// Run notices containers that end, until ctx ends. The containers go on then.
func (d *Driver) Run(ctx context.Context) error {
	defer d.server.Close()
	var wait sync.WaitGroup
	defer wait.Wait()
	d.mu.Lock()
	d.unwatched = slices.Collect(maps.Values(d.instances))
	d.mu.Unlock()
	for {
		d.mu.Lock()
		changed, fresh := d.changed, d.unwatched
		d.unwatched = nil
		d.mu.Unlock()
		for _, b := range fresh {
			wait.Go(func() { d.watch(ctx, b) })
			wait.Go(func() { d.sync(b) })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// watch waits for a container's end and cleans up after it.
func (d *Driver) watch(ctx context.Context, b *instance) {
	if err := d.awaitEnd(ctx, b); err != nil {
		if ctx.Err() == nil && !errors.Is(err, container.ErrNotFound) {
			d.log.Error("a container cannot be watched", "container", b.id, "err", err)
		}
		return
	}
	defer d.ids.lock(b.id)()
	if d.instance(b.id) != b {
		return // removed meanwhile
	}
	if err := d.finish(ctx, b); err != nil && ctx.Err() == nil {
		d.log.Warn("an exited container left something behind", "container", b.id, "err", err)
	}
	if now, last := time.Now(), d.swept.Load(); (last == nil || now.Sub(*last) > time.Minute) && d.swept.CompareAndSwap(last, &now) {
		d.sweepExits(10 * time.Minute)
	}
}

// Changed returns a channel closed when List would answer differently.
func (d *Driver) Changed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}

// Watch tells of which Pods List would answer differently.
func (d *Driver) Watch() *container.Watch { return d.watches.Watch() }

func (d *Driver) notify(pod string) {
	d.watches.Tell(pod)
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

// all returns the containers of some Pods, or of all where none is named.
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

// index files a container under its ID and its Pod. The caller holds mu, or alone has the driver.
func (d *Driver) index(b *instance) {
	d.unindex(b.id)
	d.instances[b.id], d.byPod[b.id.Pod] = b, append(d.byPod[b.id.Pod], b)
}

func (d *Driver) unindex(id container.ID) {
	delete(d.instances, id)
	if d.byPod[id.Pod] = slices.DeleteFunc(d.byPod[id.Pod], func(b *instance) bool { return b.id == id }); len(d.byPod[id.Pod]) == 0 {
		delete(d.byPod, id.Pod)
	}
}

// put makes a container known.
func (d *Driver) put(b *instance) {
	d.mu.Lock()
	d.index(b)
	d.unwatched = append(d.unwatched, b)
	d.mu.Unlock()
	d.notify(b.id.Pod)
}

// drop forgets a container.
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
