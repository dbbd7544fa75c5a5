package agent

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"runtime"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/node/dockersocket"
	"github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/node/maintenance"
	"github.com/skein-dev/skein/agent/observe/history"
	"github.com/skein-dev/skein/agent/volume/dirsnapshot"
	"github.com/skein-dev/skein/agent/volume/dockervolume"
	"github.com/skein-dev/skein/agent/volume/hostrestore"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/inert"
	"github.com/skein-dev/skein/internal/storage/layerstore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/logfiles"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/volume"
)

// A nodeGroup holds the components that run the node's Pods and maintain its host.
type nodeGroup struct {
	*node.Node
	cfg     *Config
	disks   disks
	cluster *clusterGroup
	runtime *runtimeGroup
	network *networkGroup
	volume  *volumeGroup
	api     later[api.Server]

	maintenance   *maintenance.Host
	discovery     *dockersocket.Server
	dockerGuard   *dockerguard.Guard
	dockerVolumes *dockervolume.Service
	hostRestore   *hostrestore.Restorer
	snapshots     *dirsnapshot.Service // nil on a simulated host
}

func newNode(cfg *Config, disks disks, cluster *clusterGroup, runtime *runtimeGroup, network *networkGroup, volume *volumeGroup,
	archive *history.History, api later[api.Server],
) (*nodeGroup, error) {
	hostInfo, err := cfg.Host.Machine(*cfg)
	if err != nil {
		return nil, err
	}
	hostInfo.Addresses = network.nodeAddresses
	hostInfo.Conditions = network.dataplane.NodeConditions
	hostInfo.AddVolumeSupport = volume.newSupportReporter().AddTo

	g := &nodeGroup{cfg: cfg, disks: disks, cluster: cluster, runtime: runtime, network: network, volume: volume, api: api}
	g.maintenance = g.newMaintenanceHost(hostInfo.Info.BootID)
	g.discovery = g.newDiscovery()
	g.dockerGuard = g.newDockerGuard()
	g.dockerVolumes = g.newDockerVolumes()
	g.hostRestore, err = g.openHostRestore()
	if err != nil {
		return nil, err
	}
	g.snapshots, err = g.openDirectorySnapshots()
	if err != nil {
		return nil, err
	}
	g.Node = g.newPodRunner(hostInfo, archive)
	g.announceImageRebuild()
	return g, nil
}

// run runs all components but the maintenance host, which starts with the API.
func (g *nodeGroup) run(ctx context.Context) error {
	return together(g.Run, g.dockerGuard.Run, g.dockerVolumes.Run, g.discovery.Run, g.hostRestore.Run, g.runDirectorySnapshots, g.followPodConfig)(ctx)
}

func (g *nodeGroup) newPodRunner(hostInfo containerspec.Machine, archive *history.History) *node.Node {
	return node.New(node.Config{
		Name:            g.cfg.Name,
		Address:         g.cfg.Advertise.Addr(),
		Replica:         g.cluster.replica,
		Driver:          g.runtime.driver,
		Images:          nodeImages{g.runtime.images, g.cluster.load},
		Holdings:        nodeImages{g.runtime.images, g.cluster.load},
		ImageGC:         g.cfg.ImageGC,
		Reporter:        reporter{g},
		Lessor:          g.cluster.Cluster,
		Volumes:         g.runtime.volumes,
		Mirrors:         g.volume.mounter,
		VolumeSizes:     g.runtime.volumes,
		Machine:         hostInfo,
		Logger:          g.cfg.Logger,
		Pressure:        g.cluster.pressures,
		PressureChanged: g.disks.data.Changed,
		DiskHangs:       g.disks.data.Hung,
		Docker:          g.dockerGuard,
		RecordImage:     g.volume.recordImage,
		Now:             g.cfg.Host.Now,
		MakeRoom:        func(urgency disk.Urgency) error { return disk.MakeRoom(g.cfg.DataDir, urgency) },
		Discovery:       g.discovery,
		FirewallStatus:  g.network.firewallStatus(),
		Records:         filepath.Join(g.cfg.DataDir, "records"),
		HostData:        filepath.Join(g.cfg.DataDir, "host-paths.json"),
		Layers:          layerstore.In(g.cfg.DataDir),
		CheckHostMount:  g.checkHostMount,
		Reverts:         g.reverts(),
		LogFiles:        logfiles.New(logfiles.Config{Root: logfiles.Root, Records: logfiles.Records(g.cfg.DataDir), Logs: g.runtime.driver.Logs, Logger: g.cfg.Logger}),
		Resolv:          g.cfg.Host.Resolv,
		Network:         podNetwork{g.network.dataplane, g.cluster.Cluster},
		NetworkStatus:   g.network.selfTest.nodeStatus(),
		RouterStatus:    g.network.routing,
		LogArchive:      archive,
		Listeners:       g.runtime.podListeners(),
	})
}

func (g *nodeGroup) checkHostMount(path string) error {
	if err := g.hostRestore.CheckMount(path); err != nil {
		return err
	}
	return g.dockerVolumes.CheckMount(path)
}

// openHostRestore returns the writer of restored host paths. It calls the node only once it runs.
func (g *nodeGroup) openHostRestore() (*hostrestore.Restorer, error) {
	return hostrestore.Open(hostrestore.Config{
		Journal: filepath.Join(g.cfg.DataDir, "host-restores.json"), DataDir: g.cfg.DataDir, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Switched: func(isNew func(string) bool) { g.ForgetHostPaths(isNew) },
		Released: func() { g.RetryMounts() },
	})
}

var _ dockersocket.Driver = (*runc.Driver)(nil)

func (g *nodeGroup) newDiscovery() *dockersocket.Server {
	driver, _ := g.runtime.driver.(dockersocket.Driver) // a simulated host has no sockets
	return dockersocket.New(dockersocket.Config{
		Node: g.cfg.Name, Address: g.cfg.Advertise.Addr(), Driver: driver, Replica: g.cluster.replica, Logger: g.cfg.Logger,
		Refused: func(pod, call string) { g.NoteRefusedCall(pod, call) },
		Logs: func(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
			return g.PodLogs(ctx, req, send)
		},
	})
}

// newDockerGuard returns the guard of the projects that have moved from Docker. It calls the node only
// once it runs.
func (g *nodeGroup) newDockerGuard() *dockerguard.Guard {
	return dockerguard.New(dockerguard.Config{
		Node: g.cfg.Name, Replica: g.cluster.replica, Host: g.cfg.Host.Docker, Originals: inert.In(g.cfg.DataDir), Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Report: func(ctx context.Context, namespace string, report *dockerproject.Status) error {
			return g.api().DockerProjects.Report(ctx, namespace, report)
		},
		Runs:         func(ctx context.Context, namespace string) bool { return g.RunsNamespace(ctx, namespace) },
		Wake:         func(namespace string) { g.WakeNamespace(namespace) },
		SubnetsTaken: g.network.dataplane.SetTakenSubnets,
	})
}

func (g *nodeGroup) newDockerVolumes() *dockervolume.Service {
	store, _ := g.runtime.volumes.(dockervolume.Store) // a simulated host has no directories
	return dockervolume.New(dockervolume.Config{
		Node: g.cfg.Name, Replica: g.cluster.replica, Store: store, Views: g.cfg.Host.Views, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Cluster:   func() string { return g.api().Cfg.Cluster.ID },
		VolumeDir: filepath.Join(g.cfg.DataDir, VolumesDir),
		SharedDir: filepath.Clean(g.cfg.DataDir) + sharedSuffix,
		Readers: func(ctx context.Context, engineRoot string) []dockerproject.Reader {
			return append(g.dockerGuard.Readers(engineRoot), g.Readers(ctx)...)
		},
		Report: func(ctx context.Context, namespace string, report *dockerproject.Status) error {
			return g.api().DockerProjects.Report(ctx, namespace, report)
		},
	})
}

// sharedSuffix names the sibling of the data directory that has the volumes that projects share. They are
// host paths, which backups and restores do not accept inside the data directory.
const sharedSuffix = "-shared"

var _ dockervolume.Store = (*volume.Store)(nil)

type dockerNode struct {
	*dockerguard.Guard
	group *nodeGroup
}

// Await also waits for the data plane, which frees the ports of a project that leaves skein.
func (n dockerNode) Await(ctx context.Context, version uint64, namespaces []string) error {
	if err := n.Guard.Await(ctx, version, namespaces); err != nil {
		return err
	}
	if err := n.group.dockerVolumes.Await(ctx, namespaces); err != nil {
		return err
	}
	if err := n.group.network.dataplane.AwaitIndex(ctx, version); err != nil {
		return fmt.Errorf("update the network: %w", err)
	}
	if err := n.group.network.dataplane.SyncRelay(); err != nil {
		return fmt.Errorf("update the ports on 127.0.0.1 and IPv6 addresses: %w", err)
	}
	return nil
}

// An Installer replaces the node's build.
type Installer = maintenance.Installer

// newMaintenanceHost creates this node's part of rolling upgrades and reboots.
func (g *nodeGroup) newMaintenanceHost(bootID string) *maintenance.Host {
	return maintenance.New(maintenance.Config{
		Name: g.cfg.Name, Dir: filepath.Join(g.cfg.DataDir, "maintenance"), Version: g.cfg.Version, Format: g.cfg.Format, Arch: runtime.GOARCH, BootID: bootID,
		Reboot: g.cfg.Host.Reboot, RebootRequired: g.cfg.Host.RebootRequired, Installer: g.cfg.Host.Installer, ForbidUpgrades: g.cfg.ForbidUpgrades, Logger: g.cfg.Logger,
		MirrorProcess: mirrorProcess{g},
		Fetch: func(ctx context.Context, node, checksum string) (io.ReadCloser, error) {
			return g.api().Maintenance.FetchPackage(ctx, node, checksum)
		},
	})
}

// mirrorProcess joins the supervisor of mirrored volumes and the node.
type mirrorProcess struct{ group *nodeGroup }

func (p mirrorProcess) Old() (version string, known bool) {
	if p.group.volume.mirrors == nil {
		return "", true
	}
	return p.group.volume.mirrors.OldProcess()
}

func (p mirrorProcess) Replace(ctx context.Context) error {
	return p.group.WithoutMirrorUsers(ctx, p.group.volume.mirrors.ReplaceProcess)
}

// announceImageRebuild records an Event if the containers have lost their root filesystems.
func (g *nodeGroup) announceImageRebuild() {
	store, ok := g.runtime.imageStore.(*image.Store)
	if !ok || store.Rebuilt() == "" {
		return
	}

	g.Event(corev1.EventTypeWarning, "ImageStoreRebuilt", "the image store was damaged and has been rebuilt; check this node's disk; "+
		"files that containers wrote outside their volumes are kept in "+store.Rebuilt()+" for at least seven days")
}

// followPodConfig delivers referenced ConfigMaps and Secrets to this node's Pods.
func (g *nodeGroup) followPodConfig(ctx context.Context) error {
	follow := func(ctx context.Context) error { return g.cluster.FollowPodConfig(ctx, g.UpdatePodConfig) }
	return together(follow, g.fillPodConfig)(ctx)
}

// salvageDelay is how long a node with a damaged log waits for a voter before it uses the state
// that it has salvaged.
const salvageDelay = 3 * time.Second

// fillPodConfig provides the ConfigMaps and Secrets that a reboot has lost, unless a voter does.
func (g *nodeGroup) fillPodConfig(ctx context.Context) error {
	fallback := g.cluster.raftLog.fallback
	if fallback.Salvaged == nil {
		return nil
	}
	if !fallback.Alone {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(salvageDelay):
		}
	}

	all, err := g.api().SalvagedSources(ctx, fallback.Salvaged)
	if err != nil {
		g.cfg.Logger.Warn("cannot read ConfigMaps and Secrets from the damaged Raft log", "err", err)
		return nil
	}
	g.PodConfig().Fill(fallback.Usable(all, g.cluster.replica.Store()))
	return nil
}

// provideDemoImages imports the demo images, if they are enabled.
func (g *nodeGroup) provideDemoImages(ctx context.Context) error {
	if !g.cfg.DemoImages {
		return nil
	}
	if err := g.importDemoImages(ctx); err != nil && ctx.Err() == nil {
		g.cfg.Logger.Warn("cannot import demo images", "err", err)
	}
	return nil
}

// importDemoImages imports the embedded images. On the leader, it also registers their names. A name
// keeps the image of an earlier build, so that an upgrade replaces no Pod.
func (g *nodeGroup) importDemoImages(ctx context.Context) error {
	archive, err := g.cfg.Demo()
	if err != nil {
		return err
	}
	list, err := g.runtime.images.Import(ctx, bytes.NewReader(archive))
	if err != nil {
		return err
	}
	for {
		changed := g.cluster.raft.LeaderChanged()
		if g.cluster.raft.IsLeader() {
			for _, img := range list {
				if err := g.api().NameUnlessTaken(ctx, img); err != nil {
					return err
				}
			}
			return nil
		}
		if g.cluster.Leader() != "" {
			return nil // the leader runs the same binary and registers the names
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// nodeImages adapts images.Images to the interface that the node package expects.
type nodeImages struct {
	*images.Images
	load *gossip.LoadCache
}

// DiskUsed returns the used fraction of the disk that holds the data directory.
func (i nodeImages) DiskUsed() (float64, error) { return fraction(i.load.Load().Disk), nil }

// podNetwork implements the network interface of package node.
type podNetwork struct {
	*dataplane.DataPlane
	*cluster.Cluster
}

// reporter sends this node's status to the leader.
type reporter struct{ group *nodeGroup }

// Report adds the node's tunnel key and current address to req, and sends req to the leader. The
// leader identifies the node by its certificate's key, so the address may change.
func (r reporter) Report(ctx context.Context, req *skeinv1.ReportRequest) error {
	req.TunnelKey = r.group.network.tunnelKey()
	req.Advertise = r.group.cfg.Advertise.String()
	return r.group.cluster.Report(ctx, req)
}
