package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/hostnet"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/agent/network/routing"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/node/inspect"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/node/usage"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/dockervolume"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/internal/project/imagename"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/floating"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
	"github.com/skein-dev/skein/runtime/preflight"
	"github.com/skein-dev/skein/runtime/relay"
	"github.com/skein-dev/skein/runtime/router/process"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/volume"
)

// A Host is an agent's environment. Nil fields default to the real host, except those that could
// take it down; tests supply fakes.
type Host struct {
	Network Network
	// Stores opens the Raft stores in dir.
	Stores func(dir string, evidence consensus.Evidence, log *slog.Logger) (*consensus.Stores, error)
	// Driver opens the container runtime.
	Driver func(Config) (Driver, error)
	// Images opens the image store.
	Images func(Config) (images.Store, error)
	// Volumes opens the store that provides the directories that Pods mount.
	Volumes func(Config) (VolumeStore, error)
	// BackupVolumes gives backups access to the volumes in the store that Volumes returns. It is
	// required unless that store is a *volume.Store. The pods function must not be called before
	// the agent runs.
	BackupVolumes func(pods func() freeze.Pods) backup.Volumes
	// Mirrors, if not nil, returns a model that replaces the supervisor of mirrored volumes.
	Mirrors func(mirror.Config) MirrorModel
	// Directories, if not nil, returns a model that replaces the store for snapshots of directories. The pods
	// function must not be called before the agent runs.
	Directories func(pods func() freeze.Pods) directories.Node
	// Buckets sends the S3 requests of backups.
	Buckets http.RoundTripper
	// DialOutward connects to notification targets and webhooks.
	DialOutward func(ctx context.Context, network, address string) (net.Conn, error)
	// Registry returns a function that opens an image in its registry.
	Registry func(Config) images.OpenRepository
	// Machine returns the host's properties and capacity.
	Machine func(Config) (containerspec.Machine, error)
	// Resolv returns a resolv.conf(5) that resolves names as the host does. The file is for use in
	// the host's network namespace if hostNetwork is true, and in a Pod's namespace otherwise.
	Resolv func(hostNetwork bool) string
	// LookupIP resolves the names of sites before their certificates are ordered.
	LookupIP func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// DataPlane opens the host's data plane. upstreams returns the DNS servers for names outside
	// the cluster.
	DataPlane func(cfg Config, upstreams func() []string, log *slog.Logger) (DataPlane, error)
	// Router returns the supervisor of the HTTP router.
	Router func(process.Config) RouterProcess
	// Disk opens the medium that holds the data directory.
	Disk func(Config) (disk.Medium, error)
	// Load returns a function that samples the host's load.
	Load func(Config) func() (gossip.Load, error)
	// Now returns the wall clock time. It may jump, so it must not be used to measure durations.
	Now func() time.Time

	// The remaining fields have no default. Without them, the agent refuses the action.

	// Reboot begins a reboot of the host. After an error, the host must stay up.
	Reboot func(context.Context) error
	// RebootRequired reports whether the operating system asks for a reboot, and since when.
	RebootRequired func() (due time.Duration, required bool)
	// Installer upgrades the agent.
	Installer Installer
	// Docker is the engine from which projects can move in.
	Docker dockerguard.Host
	// Views shows the data of moved volumes in Docker's directory. It is nil if Docker is.
	Views dockervolume.Views
	// Firewall permits access to the firewall of the agent's network namespace.
	Firewall bool
}

// setDefaults fills nil fields with the real implementations.
func (h *Host) setDefaults(log *slog.Logger) {
	if h.Now == nil {
		h.Now = time.Now
	}
	if h.Network == nil {
		h.Network = hostnet.Kernel{}
	}
	if h.Stores == nil {
		h.Stores = consensus.OpenStoresWith
	}
	if h.Driver == nil {
		h.Driver = func(cfg Config) (Driver, error) { return openRunc(cfg, log) }
	}
	if h.Images == nil {
		h.Images = func(cfg Config) (images.Store, error) {
			return image.Open(image.Options{
				Dir: filepath.Join(cfg.DataDir, "images"), UnpackCommand: cfg.UnpackArgs, Logger: log,
			})
		}
	}
	if h.Volumes == nil {
		h.Volumes = func(cfg Config) (VolumeStore, error) {
			return volume.Open(volume.Config{
				StateDir: volumeDirs(cfg)[0], RunDir: volumeDirs(cfg)[1], KeepDir: filepath.Join(cfg.DataDir, VolumesDir), MountsDir: cfg.RunDir,
				Logger: log,
			})
		}
	}
	if h.Registry == nil {
		h.Registry = func(cfg Config) images.OpenRepository { return openRegistry(cfg, log) }
	}
	if h.Machine == nil {
		h.Machine = readHostInfo
	}
	if h.Resolv == nil {
		h.Resolv = sysinfo.Resolv
	}
	if h.LookupIP == nil {
		h.LookupIP = net.DefaultResolver.LookupNetIP
	}
	if h.DataPlane == nil {
		h.DataPlane = openDataPlane
	}
	if h.Router == nil {
		h.Router = func(cfg process.Config) RouterProcess { return process.NewSupervisor(cfg) }
	}
	if h.Disk == nil {
		h.Disk = func(cfg Config) (disk.Medium, error) { return disk.ForDir(cfg.DataDir) }
	}
	if h.Load == nil {
		h.Load = func(cfg Config) func() (gossip.Load, error) {
			return gossip.NewSampler(os.DirFS("/proc"), sysinfo.DiskUse(cfg.DataDir)).Sample
		}
	}
}

// A Network connects an agent to other hosts.
type Network = hostnet.Network

// A Driver runs containers, and monitors them until its context is done.
type Driver interface {
	bootstrap.Driver
	inspect.Sandboxes
}

// VolumesDir is the subdirectory of the data directory that holds persistent volumes.
const VolumesDir = "persistent"

// A VolumeStore manages a node's volumes. The real implementation is volume.Store.
type VolumeStore interface {
	node.Volumes
	usage.VolumeStore
	Pods() ([]string, error)
	// Close discards all in-memory volumes. It must be called only after the node's Pods are
	// deleted.
	Close() error
}

// A MirrorModel holds the copies of mirrored volumes on a simulated host. Like mirror.Supervisor, it
// follows the node's assignment and reports to the leader.
type MirrorModel interface {
	node.Mirrors
	Run(context.Context) error
}

// openRunc opens the container runtime, using the embedded runc binary.
func openRunc(cfg Config, log *slog.Logger) (Driver, error) {
	binary, err := cfg.Runc()
	if err != nil {
		return nil, fmt.Errorf("load embedded runc: %w", err)
	}
	program, err := runc.Seal("runc", binary)
	if err != nil {
		return nil, fmt.Errorf("load embedded runc: %w", err)
	}
	var resident *os.File
	if cfg.Resident != nil {
		if binary, err = cfg.Resident(); err == nil {
			resident, err = runc.Seal("resident", binary)
		}
		if err != nil {
			return nil, fmt.Errorf("load embedded shim and router binary: %w", err)
		}
	}
	return runc.New(runc.Config{
		Program:      program,
		Resident:     resident,
		StateDir:     filepath.Join(cfg.DataDir, "containers"),
		RunDir:       cfg.RunDir,
		ShimDir:      cfg.ShimDir,
		CgroupParent: cfg.CgroupParent,
		Volumes:      volumeDirs(cfg),
		SeccompDir:   cfg.SeccompDir,
		UsersDir:     runc.UsersDir(cfg.DataDir),
		PauseProgram: cfg.PauseProgram,
		CopyCommand:  cfg.CopyArgs,
		Logger:       log,
	})
}

// volumeDirs returns the directories of disk-backed and memory-backed Pod volumes, in that order.
func volumeDirs(cfg Config) []string {
	return []string{filepath.Join(cfg.DataDir, "volumes"), filepath.Join(cfg.RunDir, "volumes")}
}

// openRegistry creates a registry client from cfg.
func openRegistry(cfg Config, log *slog.Logger) images.OpenRepository {
	opt := registry.Options{ConfigDir: cfg.RegistryConfig, Dial: cfg.RegistryDial, Logger: log}
	if cfg.RegistryKeys != "" {
		opt.Keys = registry.NewFile(cfg.RegistryKeys)
	}
	client := registry.New(opt)
	return func(ctx context.Context, ref string, keys ...registry.Keys) (images.Repository, error) {
		if imagename.IsDemo(ref) {
			return nil, errDemoImage
		}
		return client.Open(ctx, ref, keys...)
	}
}

var errDemoImage = errors.New("the demo images are in no registry; an agent imports them when it starts with --demo-images")

// readHostInfo returns the host's properties and capacity.
func readHostInfo(cfg Config) (containerspec.Machine, error) {
	m, err := sysinfo.Read(sysinfo.Config{
		DataDir: cfg.DataDir, Pods: cfg.PodLimit, Labels: cfg.Labels, Version: cfg.Version, RuncVersion: cfg.RuncVersion,
	})
	m.Missing = bootstrap.MissingPrerequisites(cfg.preflight(), cfg.Logger)
	return m, err
}

// CheckHost returns a UsageError if the host lacks a prerequisite for running Pods.
func CheckHost(cfg Config) error { return bootstrap.CheckHost(cfg.preflight()) }

// CheckListen returns an error if the agent cannot listen on its address. It must not be called
// while an agent runs. See [bootstrap.CheckListen].
func CheckListen(cfg Config) error { return bootstrap.CheckListen(cfg.DataDir, cfg.Listen) }

func (c *Config) preflight() preflight.Config {
	return preflight.Config{DataDir: c.DataDir, VXLAN: c.PodNetwork != "direct" && !c.EncryptPods}
}

// disks monitors the node's disks.
type disks struct {
	data    *disk.Disk // holds the data directory
	volumes *disk.Disk // holds the volumes, if that is another disk
}

// openDisks creates the data directory.
func openDisks(cfg *Config) (disks, error) {
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return disks{}, fmt.Errorf("create data directory: %w", err)
	}
	if err := consensus.SyncDirs(filepath.Dir(filepath.Clean(cfg.DataDir))); err != nil { // make the directory entry durable
		return disks{}, err
	}
	medium, err := cfg.Host.Disk(*cfg)
	if err != nil {
		return disks{}, err
	}

	volumes := filepath.Join(cfg.DataDir, VolumesDir)
	d := disks{data: disk.New(cfg.DataDir, medium, cfg.Logger), volumes: disk.New(volumes, disk.Mounted(volumes), cfg.Logger)}
	d.data.Include(d.volumes)
	return d, nil
}

// DataPlane holds the host's implementations of the cluster network.
type DataPlane struct {
	Table   dataplane.Table
	Overlay dataplane.Overlay
	Names   dataplane.Names
	// Listener identifies the process that is listening on a port needed by a Pod; see
	// dataplane.Config. If Listener is nil, the process is not looked up.
	Listener func(protocol uint8, at netip.AddrPort, without ...netip.Addr) (string, error)
	// HostAddresses is as in dataplane.Config.
	HostAddresses func() ([]net.Addr, error)
	// Listeners lists the ports that host processes listen on. It may be nil.
	Listeners func(skip network.SocketFilter) ([]network.Listening, error)
	// PortUsers lists the programs that listen on the given TCP ports. It may be nil.
	PortUsers func(ports ...uint16) ([]network.Listening, error)
	// Floating manages addresses that move between nodes; see dataplane.Config. If it is nil, this
	// node takes no such addresses.
	Floating dataplane.Floating
	// Relay serves the ports on loopback and IPv6 addresses. It may be nil.
	Relay dataplane.Relay
	// Connect checks that a Pod accepts TCP connections. It may be nil.
	Connect func(ctx context.Context, at netip.AddrPort) error
	// Links watches Pod interfaces and reports broken ones. It may be nil.
	Links func(ctx context.Context, broken func(link string, addr netip.Addr)) error
	// Prober sends the packets of the network self-test. If it is nil, the self-test is disabled.
	Prober Prober
	// IPv6 and Firewall describe the host for the router; see ports.Config. They may be nil.
	IPv6     func() bool
	Firewall ports.Firewall
}

// A RouterProcess runs the HTTP router. The real implementation is process.Supervisor.
type RouterProcess interface {
	routing.Process
	Run(ctx context.Context) error
	// Stop terminates the router of a removed node.
	Stop(ctx context.Context) error
}

// A Prober sends the packets of the network self-test. The real implementation is netprobe.Prober.
type Prober interface {
	selftest.Prober
	Remove() error
}

// openDataPlane opens the real host's data plane.
func openDataPlane(cfg Config, upstreams func() []string, log *slog.Logger) (DataPlane, error) {
	table, err := loadbalancer.Open()
	if err != nil {
		return DataPlane{}, err
	}
	fabric, err := overlay.Open(log)
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close())
	}
	names := dns.New(dns.Config{
		Domain: podspec.ClusterDomain, Addr: netip.AddrPortFrom(dataplane.Resolver, dataplane.ResolverPort), Pods: cfg.PodCIDR, Services: cfg.ServiceCIDR,
		Host: cfg.Advertise.Addr(), Upstreams: upstreams, Logger: log,
	})
	floatingAddrs, err := floating.Open(cfg.Advertise.Addr())
	if err != nil {
		return DataPlane{}, errors.Join(err, table.Close(), fabric.Close())
	}
	probes := filepath.Join(cfg.RunDir, "probes")
	return DataPlane{
		Table: table, Floating: floatingAddrs, Overlay: fabric, Names: names, Listener: network.Listener, Listeners: new(network.Listeners).List, Links: network.WatchLinks, Relay: newRelay(cfg, log),
		HostAddresses: net.InterfaceAddrs,
		PortUsers:     new(network.Listeners).OnPorts, Prober: netprobe.New(probes), Connect: connectTo,
		IPv6: ports.HostHasIPv6, Firewall: ports.HostFirewall{ProbeDir: probes},
	}, nil
}

func newRelay(cfg Config, log *slog.Logger) *relay.Supervisor {
	opt := relay.Options{Dir: filepath.Join(cfg.DataDir, "relay"), Program: "/proc/self/exe", Logger: log.With("component", "relay")}
	if cfg.CgroupParent != "" {
		opt.Cgroup = filepath.Join(cfg.CgroupParent, "relay")
	}
	return relay.NewSupervisor(opt)
}

// connectTo opens a TCP connection and closes it.
func connectTo(ctx context.Context, at netip.AddrPort) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp4", at.String())
	if err != nil {
		return err
	}
	return conn.Close()
}
