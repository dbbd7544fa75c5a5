package agenttest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/gossip/gossiptest"
	"github.com/skein-dev/skein/agent/network/dataplane/dataplanetest"
	"github.com/skein-dev/skein/agent/network/routing/routingtest"
	"github.com/skein-dev/skein/agent/node/containerspec"
	imagestore "github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/consensustest"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	watch "github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/image"
	routerprocess "github.com/skein-dev/skein/runtime/router/process"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

const (
	port       = agent.DefaultPort
	socketPort = 1 // simulates the Unix socket
)

// A Machine is a simulated host. Its state survives agent restarts.
type Machine struct {
	Name string

	cluster    *Cluster
	addr       netip.AddrPort
	host       *gossiptest.Host
	driver     *containertest.Driver
	volumes    *volumetest.Store
	table      *dataplanetest.Table // Service rules; survive agent restarts, as in the kernel
	starts     int
	format     uint32 // stored format that the agent supports; 0 means the default
	seed       string // address to join through
	realStores bool   // use Raft stores on disk in dir, which another build wrote
	// configure, if set, changes the configuration of each agent.
	configure func(*agent.Config, *process)

	// erasing is held while driver or volumes is replaced, and while writeData uses them. All other
	// readers run in the scenario's goroutine, or in an agent that starts later.
	erasing sync.Mutex

	clockOffset atomic.Int64 // wall clock offset in nanoseconds
	disk        *consensustest.Disk
	dir         string
	poweredOn   bool
	paused      bool
	proc        *process   // current agent, or nil
	past        []*process // all agents so far; guarded by the cluster's mu
}

// A process is one run of an agent. Once it is dead, its calls have no effect.
type process struct {
	startedAt time.Time
	machine   *Machine
	cancel    context.CancelFunc
	done      chan struct{}

	mu    sync.Mutex
	agent *agent.Agent
	err   error
	dead  bool
	// crashed is set if the agent exited with an error and needs a restart.
	crashed  bool
	stores   *consensustest.Stores
	exitedAt time.Time
	resumed  chan struct{} // closed on resume; nil unless paused
	stopped  map[container.ID]bool
}

var errDead = errors.New("agent is dead")

// enter guards every call from the agent to the machine. It blocks while the agent is paused and
// fails once the agent is dead.
func (proc *process) enter() error {
	for {
		proc.mu.Lock()
		dead := proc.dead
		resumed := proc.resumed
		proc.mu.Unlock()
		switch {
		case dead:
			return errDead
		case resumed == nil:
			return nil
		}
		<-resumed
	}
}

func (proc *process) current() *agent.Agent {
	proc.mu.Lock()
	defer proc.mu.Unlock()
	return proc.agent
}

func (proc *process) markDead() {
	proc.mu.Lock()
	defer proc.mu.Unlock()
	proc.dead = true
	if proc.resumed != nil {
		close(proc.resumed)
		proc.resumed = nil
	}
}

// start starts an agent on the machine. With a token, the agent joins the cluster unless it is
// already a member.
func (m *Machine) start(first bool, join []string, token string) {
	ctx, cancel := context.WithCancel(context.Background())
	proc := &process{machine: m, cancel: cancel, done: make(chan struct{}), startedAt: time.Now()}
	m.cluster.mu.Lock()
	m.proc = proc
	m.past = append(m.past, proc)
	m.cluster.mu.Unlock()
	m.starts++
	log := slog.New(m.cluster.trace.handler(m.Name))
	cfg := agent.Config{
		DataDir: m.dir, RunDir: filepath.Join(m.dir, "run"), ShimDir: filepath.Join(m.dir, "keeper"),
		Socket: "socket", Listen: m.addr, Advertise: m.addr, Name: m.Name,
		Init: first, Join: join, Token: token, Version: "sim", Format: m.format, Logger: log,
		Announcement: m.cluster.recordJoinToken, Host: m.agentHost(proc),
	}
	if m.configure != nil {
		m.configure(&cfg, proc)
	}
	go func() {
		defer close(proc.done)
		a, err := agent.New(ctx, cfg)
		if err == nil {
			proc.mu.Lock()
			proc.agent = a
			proc.mu.Unlock()
			followCtx, stop := context.WithCancel(ctx)
			go m.cluster.data.follow(followCtx, a.Consensus().Store())
			err = a.Run(ctx)
			stop()
		}
		proc.mu.Lock()
		defer proc.mu.Unlock()
		proc.err = err
		if err != nil && !proc.dead {
			m.cluster.trace.add(m.Name, "agent exited: %v", err)
			proc.crashed = true
			proc.exitedAt = time.Now()
		}
	}()
}

// now returns the machine's wall clock time, without a monotonic reading.
func (m *Machine) now() time.Time {
	return time.Now().Round(0).Add(time.Duration(m.clockOffset.Load()))
}

// agentHost returns the agent.Host through which an agent uses the machine.
func (m *Machine) agentHost(proc *process) agent.Host {
	disk := m.disk
	scratch := filepath.Dir(m.dir)
	stores := func(string, consensus.Evidence, *slog.Logger) (*consensus.Stores, error) {
		return openStores(disk, proc)
	}
	mirrors := func(cfg mirror.Config) agent.MirrorModel { return newMirrorNode(cfg, proc) }
	if m.realStores {
		stores = consensus.OpenStoresWith
		mirrors = nil // the model does not have the copies that the other build wrote
	}
	return agent.Host{
		Network: &network{proc: proc, host: m.host},
		Stores:  stores,
		Driver:  func(agent.Config) (agent.Driver, error) { return &driver{Driver: m.driver, proc: proc}, nil },
		Volumes: func(agent.Config) (agent.VolumeStore, error) { return newVolumes(proc), nil },
		BackupVolumes: func(pods func() freeze.Pods) backup.Volumes {
			return &backupVolumes{disk: &volumetest.Replicator{Store: m.volumes, Alive: proc.enter}, pods: pods, ledger: m.cluster.data, scratch: scratch}
		},
		Mirrors:     mirrors,
		DialOutward: m.cluster.webhook.dialer(proc),
		Buckets:     bucketClient{m.cluster.bucket, proc.enter},
		Images:      func(agent.Config) (imagestore.Store, error) { return images{}, nil },
		Machine: func(cfg agent.Config) (containerspec.Machine, error) {
			return containerspec.Machine{CPUMilli: 8000, MemoryBytes: 16 << 30, DiskBytes: 100 << 30, Pods: 200, Info: corev1.NodeSystemInfo{MachineID: m.Name, KubeletVersion: cfg.Version}}, nil
		},
		Resolv: func(bool) string { return "" },
		DataPlane: func(agent.Config, func() []string, *slog.Logger) (agent.DataPlane, error) {
			return agent.DataPlane{Table: m.table, Overlay: new(dataplanetest.Fabric), Names: new(dataplanetest.Names)}, nil
		},
		Router: func(routerprocess.Config) agent.RouterProcess { return new(routingtest.Process) },
		Disk:   func(agent.Config) (watch.Medium, error) { return medium{disk: disk, proc: proc}, nil },
		Load: func(agent.Config) func() (gossip.Load, error) {
			return func() (gossip.Load, error) { return gossip.Load{}, nil }
		},
		Now: m.now,
	}
}

// moveDir copies the data directory for the next agent, because the killed agent may still write to
// the old one.
func (m *Machine) moveDir() error {
	next := filepath.Join(filepath.Dir(m.dir), fmt.Sprintf("%s-%d", m.Name, len(m.past)))
	err := filepath.WalkDir(m.dir, func(path string, d os.DirEntry, err error) error {
		if errors.Is(err, os.ErrNotExist) {
			return nil // a temporary file
		}
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(m.dir, path)
		if err != nil {
			return err
		}
		if d.IsDir() {
			return os.MkdirAll(filepath.Join(next, rel), 0o700)
		}
		text, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		return errors.Join(err, os.WriteFile(filepath.Join(next, rel), text, 0o600))
	})
	m.dir = next
	return err
}

// network is one agent's view of a machine's network.
type network struct {
	proc *process
	host *gossiptest.Host
}

func (n *network) Listen(_ context.Context, addr netip.AddrPort) (net.Listener, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}
	return n.host.Listen(addr.Port())
}

func (n *network) ListenLocal(context.Context, string) (net.Listener, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}
	return n.host.Listen(socketPort)
}

func (n *network) ListenPacket(_ context.Context, addr netip.AddrPort) (net.PacketConn, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}
	return n.host.ListenPacket(addr.Port())
}

// dialTimeout matches the dial timeout of the real network.
const dialTimeout = 3 * time.Second

func (n *network) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return n.host.Dial(ctx, to)
}

func (n *network) DialPacket(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	if err := n.proc.enter(); err != nil {
		return nil, err
	}
	return n.host.DialPacket(ctx, addr)
}

func (n *network) ProbeTCP(ctx context.Context, addr netip.AddrPort) bool {
	conn, err := n.Dial(ctx, "tcp", addr.String())
	if err == nil {
		_ = conn.Close() // the connection was only a probe
		return true
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// driver is one agent's view of a machine's container runtime.
type driver struct {
	*containertest.Driver
	proc *process
}

// Run blocks until ctx is canceled. The fake runtime has no background work.
func (d *driver) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (d *driver) Prepare(ctx context.Context, s container.Sandbox) error {
	if err := d.proc.enter(); err != nil {
		return err
	}
	return d.Driver.Prepare(ctx, s)
}

func (d *driver) Start(ctx context.Context, spec container.Spec) error {
	select {
	case <-time.After(startTime):
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := d.proc.enter(); err != nil {
		return err
	}
	return d.Driver.Start(ctx, spec)
}

// startTime is how long runc takes to start a container.
const startTime = 25 * time.Millisecond

func (d *driver) Stop(ctx context.Context, id container.ID, grace time.Duration) error {
	_, err := d.StopExtended(ctx, id, grace, 0)
	return err
}

func (d *driver) StopExtended(ctx context.Context, id container.ID, grace, extension time.Duration) (killed bool, _ error) {
	if err := d.proc.enter(); err != nil {
		return false, err
	}
	d.proc.machine.cluster.checkStopAllowed(d.proc.machine, id)
	d.proc.machine.cluster.checkGracePeriod(d.proc, id, grace)
	return d.Driver.StopExtended(ctx, id, grace, extension)
}

func (d *driver) Remove(ctx context.Context, id container.ID) error {
	if err := d.proc.enter(); err != nil {
		return err
	}
	d.proc.machine.cluster.checkStopAllowed(d.proc.machine, id)
	return d.Driver.Remove(ctx, id)
}

func (d *driver) ReleaseSandbox(ctx context.Context, pod string) error {
	if err := d.proc.enter(); err != nil {
		return err
	}
	return d.Driver.ReleaseSandbox(ctx, pod)
}

func (d *driver) RemoveSandbox(ctx context.Context, pod string) error {
	if err := d.proc.enter(); err != nil {
		return err
	}
	d.proc.machine.cluster.checkStopAllowed(d.proc.machine, container.ID{Pod: pod})
	return d.Driver.RemoveSandbox(ctx, pod)
}

func (d *driver) Lease(ctx context.Context, pod string, freeze, kill time.Duration) error {
	if err := d.proc.enter(); err != nil {
		return err
	}
	return d.Driver.Lease(ctx, pod, freeze, kill)
}

func (d *driver) List(ctx context.Context, pods ...string) ([]container.Status, error) {
	if err := d.proc.enter(); err != nil {
		return nil, err
	}
	return d.Driver.List(ctx, pods...)
}

// images is a fake image store that contains every image.
type images struct{}

const digest = "sha256:0000000000000000000000000000000000000000000000000000000000000000"

func (images) Resolve(context.Context, string) (image.Descriptor, error) {
	return image.Descriptor{Digest: digest, Size: 1}, nil
}
func (images) Has(context.Context, string) bool { return true }
func (images) Fetch(context.Context, string, image.Descriptor, image.Fetcher, *image.Progress) error {
	return nil
}

func (images) Copy(context.Context, string, image.Descriptor, []string, image.Fetcher) error {
	return nil
}

func (images) Config(context.Context, string) (image.Config, error) {
	return image.Config{Entrypoint: []string{"/program"}, WorkingDir: "/"}, nil
}

func (i images) Inspect(ctx context.Context, desc image.Descriptor, _ image.Fetcher) (image.Config, *image.Healthcheck, error) {
	config, err := i.Config(ctx, desc.Digest)
	return config, nil, err
}

func (i images) Variant(ctx context.Context, desc image.Descriptor, architecture string, _ image.Fetcher) (image.Variant, error) {
	config, err := i.Config(ctx, desc.Digest)
	return image.Variant{Manifest: desc.Digest, Architecture: architecture, Config: config}, err
}

func (images) Mounts(context.Context, string, string) ([]container.Mount, error) {
	return []container.Mount{{Type: "bind", Source: "/"}}, nil
}
func (images) Release(context.Context, string) error       { return nil }
func (images) Unpack(context.Context, string) error        { return nil }
func (images) Snapshots(context.Context) ([]string, error) { return nil, nil }
func (images) Collect(context.Context) error               { return nil }
func (images) List(context.Context) ([]image.Image, error) { return nil, nil }
func (images) Blobs(context.Context) ([]string, error)     { return nil, nil }
func (images) Import(context.Context, io.Reader) ([]image.Imported, error) {
	return nil, errors.New("not supported by the fake image store")
}

func (images) FollowBlob(context.Context, string, int64) (io.ReadCloser, int64, error) {
	return nil, 0, errors.New("the fake image store has no blobs")
}
func (images) Use(context.Context, string, time.Time) error { return nil }
func (images) Remove(context.Context, string) error         { return nil }
func (images) Used(context.Context, string, int) (bytes int64, over bool, err error) {
	return 0, false, nil
}
func (images) Maintain(_ context.Context, verified func()) { verified() }

func (images) BeginPush(context.Context, []image.Entry) (*image.Push, error) {
	return nil, errors.New("not supported by the fake image store")
}

func (images) Parts(context.Context, string) ([]image.Descriptor, error) {
	return nil, nil
}
func (images) Close() error { return nil }
