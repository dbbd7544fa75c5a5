// Package agent assembles skein's components into the agent that runs on each node. It contains
// only the wiring and the startup and shutdown order. All decision logic lives in other packages.
package agent

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/hostnet"
	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/network/hostfirewall"
	"github.com/skein-dev/skein/agent/network/readiness"
	"github.com/skein-dev/skein/agent/network/routing"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/node/dockersocket"
	"github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/node/maintenance"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/observe/history"
	"github.com/skein-dev/skein/agent/observe/notify"
	"github.com/skein-dev/skein/agent/store"
	nodevolume "github.com/skein-dev/skein/agent/volume"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/agent/volume/names"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/logfiles"
)

// An Agent runs all of skein's components on one node.
type Agent struct {
	cfg Config
	log *slog.Logger

	id      *identity.Identity
	ranges  networking.Ranges
	cluster *cluster.Cluster
	peers   peers
	images  *images.Images
	load    *gossip.LoadCache
	disk    *disk.Disk
	// volumesDisk monitors the disk that holds the volumes, if it is not the data directory's disk.
	volumesDisk *disk.Disk
	format      *bootstrap.Format
	generations *bootstrap.GenerationWatch

	ports         *hostnet.Ports
	stores        *consensus.Stores
	raftLog       raftLog
	raft          *consensus.Node
	replica       *consensus.Replica
	stateCopier   *consensus.StateCopier
	gossip        *gossip.Gossip
	driver        Driver
	store         images.Store
	volumes       VolumeStore
	leader        *leader.Leader
	node          *node.Node
	discovery     *dockersocket.Server
	volumeManager *nodevolume.Manager
	names         *names.Keeper
	mirrors       *mirror.Supervisor // nil on a simulated host
	mirrorModel   MirrorModel        // nil on a real host
	dataplane     *dataplane.DataPlane
	router        RouterProcess
	routing       *routing.Routing
	routerPorts   *ports.Planner
	history       *history.History
	selfTest      *selfTest
	firewall      *hostfirewall.Keeper // nil on a simulated host
	readiness     *readiness.Store
	tunnel        *ecdh.PrivateKey // nil if Pod traffic between nodes is not encrypted
	api           *api.Server
	notifier      *notify.Notifier
	maintenance   *maintenance.Host
	dockerGuard   *dockerguard.Guard
}

// Run runs an agent until ctx is done. Pods keep running after it returns, unless it returns a
// RemovedError.
func Run(ctx context.Context, cfg Config) error {
	if bootstrap.Removed(cfg.DataDir) {
		return cleanUpRemoved(ctx, cfg)
	}
	a, err := New(ctx, cfg)
	if err != nil {
		return err
	}
	return a.Run(ctx)
}

// cleanUpRemoved finishes the cleanup of a removed node, in case the previous agent was
// interrupted. On success it returns a RemovedError.
func cleanUpRemoved(ctx context.Context, cfg Config) error {
	if err := cfg.check(); err != nil {
		return err
	}
	cfg.Host.setDefaults(cfg.Logger)
	driver, err := cfg.Host.Driver(cfg)
	if err != nil {
		return fmt.Errorf("open container runtime: %w", err)
	}
	if err := bootstrap.RemovePods(ctx, driver); err != nil {
		return err
	}
	if err := removeRouter(ctx, cfg, cfg.Host.Router(routerConfig(cfg))); err != nil {
		return err
	}
	volumes, err := cfg.Host.Volumes(cfg)
	if err != nil {
		return fmt.Errorf("open volume store: %w", err)
	}
	if err := errors.Join(killMirrors(cfg), bootstrap.RemoveVolumes(volumes), removeFileVersions(cfg)); err != nil {
		return err
	}
	if id, err := identity.Load(identityDir(cfg)); err == nil {
		cfg.Name = id.Name()
	}
	return &RemovedError{Node: cfg.Name}
}

// New acquires the agent's identity, ports, stores and container runtime. A node without an
// identity creates or joins a cluster to get one. On error, New releases everything it has
// acquired.
func New(ctx context.Context, cfg Config) (a *Agent, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	cfg.Host.setDefaults(cfg.Logger)
	a = &Agent{cfg: cfg, log: cfg.Logger}
	defer func() {
		if err != nil {
			a.close()
			a = nil
		}
	}()
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return a, fmt.Errorf("create data directory: %w", err)
	}
	if err := consensus.SyncDirs(filepath.Dir(filepath.Clean(cfg.DataDir))); err != nil { // make the directory entry durable
		return a, err
	}
	medium, err := cfg.Host.Disk(cfg)
	if err != nil {
		return a, err
	}
	a.disk = disk.New(cfg.DataDir, medium, a.log)
	volumes := filepath.Join(cfg.DataDir, VolumesDir)
	a.volumesDisk = disk.New(volumes, disk.Mounted(volumes), a.log)
	a.disk.Include(a.volumesDisk)
	if !cfg.Advertise.IsValid() {
		addr, err := bootstrap.LocalAddress(ctx, cfg.Join)
		if err != nil {
			return a, err
		}
		a.cfg.Advertise = netip.AddrPortFrom(addr, cfg.Listen.Port())
	}
	if err := a.identify(ctx); err != nil {
		return a, err
	}
	if err := bootstrap.MigrateFiles(migrate.Dirs{Data: cfg.DataDir, Snapshots: cfg.SnapshotDir}); err != nil {
		return a, err
	}
	if _, err := bootstrap.ResolveGeneration(a.cfg.DataDir, a.id); err != nil {
		return a, err
	}
	a.generations = bootstrap.NewGenerationWatch(a.cfg.DataDir, a.id, a.cfg.Host.Network.Dial, a.log)
	a.cluster = cluster.New(cluster.Config{Identity: a.id, Dial: a.cfg.Host.Network.Dial, Refused: a.generations.Refused, Logger: a.log})
	if err := a.guardAPI(); err != nil {
		return a, err
	}
	if a.ports, err = hostnet.Listen(ctx, a.cfg.Host.Network, a.cfg.Listen, a.id, a.cluster.Verify, a.log); err != nil {
		return a, err
	}
	a.ports.Mux.Listener(identity.ProtoClient) // clients that connect early wait instead of being rejected
	for _, open := range []func() error{a.openConsensus, a.openStateCopy, a.openGossip, a.prepareRuntime, a.connect, a.openRouting} {
		if err := open(); err != nil {
			return a, err
		}
	}
	a.openFirewall(ctx)
	return a, a.assemble()
}

// assemble creates the components that depend on the others.
func (a *Agent) assemble() error {
	hostInfo, err := a.cfg.Host.Machine(a.cfg)
	if err != nil {
		return err
	}
	hostInfo.Addresses = a.nodeAddresses
	hostInfo.Conditions = a.dataplane.NodeConditions
	hostInfo.AddVolumeSupport = (&supportReporter{agent: a}).addTo
	a.format = &bootstrap.Format{
		Name: a.cfg.Name, DataDir: a.cfg.DataDir, Newest: a.cfg.Format, Raft: a.raft, Replica: a.replica, Write: a.disk.Do, SupportedBy: a.nodeFormat, Answers: prober{a}.Answers, Logger: a.log,
	}
	a.history = a.newHistory()
	voter := a.cluster.VoterKeys()
	uid := func() string { return uuid.NewString() }
	use := activity{a, randomNumber()}
	a.leader = leader.New(leader.Config{
		Name: a.cfg.Name, Consensus: a.raft, Voting: a.raft, Prober: prober{a}, Answers: prober{a}.Answers, Preparer: voter, Sampler: podUsage{a}, VolumeUsage: volumeUsageClient{a}, Backups: dueBackups{a},
		ClusterBackups: scheduledBackups{a},
		Maintenance:    maintainedCluster{a},
		Registry:       a.images,
		Admitter:       admitter{a},
		AwaitClosure:   a.awaitClosureOn,
		AddressRoutes:  a.addressRouteConfig(),
		Activity:       use,
		Inspector:      a.inspector,
		DataWork:       a.dataWorkOn,
		Objects:        func() *store.Store { return a.api.Store },
		Files:          a.releaseFiles,
		Aggregated:     func() leader.AggregatedAPIs { return a.api.Aggregated },
		PathMoves:      func() pathmoves.API { return a.api.PathMoves },
		ActAs:          a.actAs,
		CA:             a.id.CA(),
		ClusterID:      a.id.ClusterID(),
		Certificates:   a.certificateConfig(),
		DNS:            a.dnsConfig(),
		Observers:      func() func(string) []string { return a.gossip.Ring().Observers },
		Load:           a.nodeLoad, DiskFree: a.nodeDiskFree, Generation: func() uint64 { return a.id.Generation().Number }, Now: a.cfg.Host.Now, UID: uid, Random: randomNumber, Sealer: voter, Format: a.format.Writable, Ranges: a.ranges, Logger: a.log,
	})
	a.api = api.New(backend.Config{
		Name: a.cfg.Name, Consensus: a.cluster.Consensus(), Duties: a.leader, Peers: a.peers, Pods: pods{a}, Containers: pods{a}, Volumes: pods{a}, Copies: volumeReplicas{a}, Backups: a.volumeBackups(), Restores: restorePlacer{a}, Records: pods{a}, Refusal: a.leader.Refusal, DataPlane: dataPlaneReport{a.dataplane, a.selfTest},
		Images: a.images, ImageManager: imageService{a.images, a}, Pulls: a.pulls, Voting: voter, Sealer: voter, Format: a.format.Writable, FormatHeldBack: a.format.HeldBack, Replica: a.replica, Throttles: a.throttles, Pressure: a.pressures, Now: a.cfg.Host.Now, UID: uid, Random: rand.Reader, Logger: a.log,
		Versions: versions(a.cfg), Simulate: a.leader.Simulate, Evict: a.leader.Evict, Resize: a.leader.Resize, Router: a.routing, LookupIP: a.cfg.Host.LookupIP, DialOutward: a.cfg.Host.DialOutward, NodeDown: a.nodeDown, RouterLogs: a.routerLogs, Activity: use,
		UsageHistory:  a.usageHistory().Read,
		MirrorReports: a.leader.MirrorCopy,
		Names:         volumeNames{a},
		Buckets:       a.cfg.Host.Buckets,
		DiskUsage:     a.leader.DiskUsage,
		Snapshotter:   a.leader,
		Releases:      a.leader,
		Placement:     placement{a.leader},
		Audit:         audit.New(filepath.Join(a.cfg.DataDir, "audit"), audit.DefaultFileSize),
		History:       a.history,
		LogDamage:     a.raftLog.damageText(),
		Expel:         a.raft.Expel,
		PackSnapshot:  a.packSnapshot,
		CloneVolumes:  a.cloneVolumes,
		Cluster: backend.Cluster{
			ID: a.id.ClusterID(), CA: a.id.CA(), Ranges: a.ranges, GossipKeys: a.id.GossipKeys,
			Advertise: func() netip.AddrPort { return a.cfg.Advertise },
			Epoch:     func() *skeinv1.SignedEpoch { return a.id.Generation().Proto() },

			Generation: func() uint64 { return a.id.Generation().Number },
		},
	}, a.pages()...)
	a.maintenance = a.newMaintenanceHost(hostInfo.Info.BootID)
	a.api.Maintenance.Host = a.maintenance
	a.api.Neglect = neglect.New(a.api.Server, a.api.Maintenance, a.api.Diagnoser.ImpairedVoters)
	a.openReleaseFiles()
	a.cluster.SetDuties(leaderDuties{a.api, a.leader})
	a.discovery = a.newDiscovery()
	a.api.ProjectNetworks.DataPlane = projectPlane{a.dataplane}
	a.dockerGuard = a.newDockerGuard()
	a.names = a.newNameKeeper()
	a.node = node.New(node.Config{
		Name: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Replica: a.replica, Driver: a.driver, Images: nodeImages{a.images, a.load},
		Holdings: nodeImages{a.images, a.load}, ImageGC: a.cfg.ImageGC, Reporter: reporter{a}, Lessor: a.cluster, Volumes: a.volumes, Mirrors: a.openMirrors(), VolumeSizes: a.volumes, Machine: hostInfo, Logger: a.log,
		Pressure: a.pressures, PressureChanged: a.disk.Changed, DiskHangs: a.disk.Hung, Docker: a.dockerGuard, RecordImage: a.recordImage, Now: a.cfg.Host.Now,
		MakeRoom:       func(urgency disk.Urgency) error { return disk.MakeRoom(a.cfg.DataDir, urgency) },
		Discovery:      a.discovery,
		FirewallStatus: a.firewallStatus(),
		Records:        filepath.Join(a.cfg.DataDir, "records"),
		HostData:       filepath.Join(a.cfg.DataDir, "host-paths.json"),
		LogFiles:       logfiles.New(logfiles.Config{Root: logfiles.Root, Records: logfiles.Records(a.cfg.DataDir), Logs: a.driver.Logs, Logger: a.log}),
		Resolv:         a.cfg.Host.Resolv, Network: podNetwork{a.dataplane, a.cluster}, NetworkStatus: a.selfTest.nodeStatus(), RouterStatus: a.routing, LogArchive: a.history, Listeners: a.podListeners(),
	})
	a.announceImageRebuild()
	a.openInspection()
	a.api.PathMoves.Local = a.replica.Store
	a.api.PathMoves.Activity = a.leader.PathMoveActivity
	a.api.PathMoves.DataDir = a.cfg.DataDir
	a.api.PathMoves.Vanished = a.node.VanishedHostPath
	a.volumeManager = a.newVolumeManager()
	a.raft.Prepare(a.format.Migrate)
	a.raft.Lead(a.seed)
	a.raft.Lead(a.format.Raise)
	a.raft.Lead(a.leader.Run)
	a.raft.Lead(a.api.ReplicateImages)
	a.raft.Lead(a.api.RunImageExpiry)
	a.raft.Lead(a.api.ProjectCopies.Run)
	a.notifier = a.newNotifier()
	a.raft.Lead(a.notifier.Lead)
	return nil
}

func randomNumber() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// Run serves until ctx is done or a component fails. Components start bottom-up and stop top-down,
// so the API stops first and Raft last.
func (a *Agent) Run(ctx context.Context) error {
	defer a.close()
	a.log.Info("starting agent", "node", a.cfg.Name, "addr", a.cfg.Advertise, "version", a.cfg.Version, "format", a.cfg.Format, "pods", a.ranges.Pods(), "services", a.ranges.Services())
	err := runLayers(ctx,
		together(a.ports.Mux.Run, a.disk.Run, a.volumesDisk.Run, a.runFirewall),
		together(a.raft.Run, a.serveNodes),
		together(a.replica.Run, a.stateCopier.Run, a.gossip.Run, identity.NewRenewer(a.id, a.renew, a.log).Run),
		together(a.cluster.Run, a.watchKeys, a.format.WatchPeers, a.renewServingCertificate, a.joinGossip, a.watchGeneration, a.maintainLog, a.writeSnapshots),
		after(a.format.AwaitPeers, together(a.node.Run, a.dockerGuard.Run, a.discovery.Run, a.history.Run, a.volumeManager.Run, a.names.Run, a.runMirrors, a.dataplane.Run, a.selfTest.run, a.readiness.Run, a.driver.Run, a.images.Run, a.followPodConfig, a.router.Run, a.routing.Run, a.routerPorts.Run)),
		together(a.serveClients, a.notifier.Run, a.maintenance.Run, a.api.ReleaseFiles.Run, a.api.PathMoves.RemoveLeftovers, a.api.TokenUse.Run, a.usageHistory().Run, a.watchdog),
		a.dataplane.HoldAPIOnStop,
	)
	var removed *RemovedError
	if errors.As(err, &removed) {
		if err := errors.Join(bootstrap.RemovePods(ctx, a.driver), killMirrors(a.cfg), bootstrap.RemoveVolumes(a.volumes), removeFileVersions(a.cfg), a.selfTest.remove(), a.removeFirewall(ctx), a.dataplane.Remove(), removeRouter(ctx, a.cfg, a.router)); err != nil { // retried at the next start
			return fmt.Errorf("clean up after this node was removed from the cluster: %w", err)
		}
		return removed
	}
	if err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

// close releases the resources that New acquired.
func (a *Agent) close() {
	var errs []error
	if a.ports != nil {
		errs = append(errs, a.ports.Close())
	}
	if a.store != nil {
		errs = append(errs, a.store.Close())
	}
	if a.stores != nil {
		errs = append(errs, a.stores.Close())
	}
	if err := errors.Join(errs...); err != nil {
		a.log.Warn("cannot close all resources", "err", err)
	}
}

func versions(cfg Config) *skeinv1.VersionResponse {
	return &skeinv1.VersionResponse{Version: cfg.Version, GoVersion: runtime.Version(), RuncVersion: cfg.RuncVersion}
}

// Consensus returns the agent's Raft node, for inspection by tests.
func (a *Agent) Consensus() *consensus.Node { return a.raft }

// Replica returns the agent's local state, for inspection by tests.
func (a *Agent) Replica() *consensus.Replica { return a.replica }

// together returns a layer that runs its components concurrently.
func together(components ...func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, run := range components {
			group.Go(func() error { return run(ctx) })
		}
		return group.Wait()
	}
}

// after returns a layer that starts once await has succeeded.
func after(await, layer func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := await(ctx); err != nil {
			return err
		}
		return layer(ctx)
	}
}

// runLayers starts layers bottom-up and stops them top-down: a layer's context is canceled only
// after all layers above it have returned. A failure in any layer stops all of them.
func runLayers(ctx context.Context, layers ...func(context.Context) error) error {
	if len(layers) == 0 {
		<-ctx.Done()
		return nil
	}
	lower, stop := context.WithCancel(context.WithoutCancel(ctx))
	upper, drain := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		defer drain() // upper layers must not outlive this one
		done <- layers[0](lower)
	}()
	err := runLayers(upper, layers[1:]...)
	stop()
	return errors.Join(err, <-done)
}
