package agent

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/leader"
	leadernames "github.com/skein-dev/skein/agent/leader/volume/names"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/object/storage"
	nodevolume "github.com/skein-dev/skein/agent/volume"
	"github.com/skein-dev/skein/agent/volume/backup"
	volumecopy "github.com/skein-dev/skein/agent/volume/copy"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/agent/volume/names"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/runc/transfer"
	"github.com/skein-dev/skein/runtime/volume"
	mirrorcopy "github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// A volumeGroup holds the components that back up, name, mirror and replicate the node's volumes.
type volumeGroup struct {
	cfg     *Config
	auth    *authGroup
	cluster *clusterGroup
	runtime *runtimeGroup
	leader  later[leader.Leader]
	api     later[api.Server]

	backups     *backup.Backups
	names       *names.Keeper
	mirrors     *mirror.Supervisor // nil on a simulated host
	mirrorModel MirrorModel        // nil on a real host
	mounter     node.Mirrors       // one of those two, or nil

	// These fields are set by attach.
	node    *node.Node
	manager *nodevolume.Manager
}

// newVolume returns a group that is complete once attach has been called. The node needs the
// mirrors to mount volumes, and they need the node to freeze and stop Pods.
func newVolume(cfg *Config, auth *authGroup, cluster *clusterGroup, runtime *runtimeGroup, leader later[leader.Leader], api later[api.Server]) *volumeGroup {
	g := &volumeGroup{cfg: cfg, auth: auth, cluster: cluster, runtime: runtime, leader: leader, api: api}
	g.backups = g.newBackups()
	g.names = g.newNameKeeper()
	g.mounter = g.openMirrors()
	return g
}

// attach gives the group access to the node's Pods.
func (g *volumeGroup) attach(n *node.Node) {
	g.node = n
	g.manager = g.newManager()
}

func (g *volumeGroup) run(ctx context.Context) error {
	return together(g.manager.Run, g.names.Run, g.runMirrors)(ctx)
}

func (g *volumeGroup) newSupportReporter() *nodevolume.SupportReporter {
	return &nodevolume.SupportReporter{Volumes: g.runtime.volumes, Mirrors: g.mirrors != nil, Simulated: g.mirrorModel != nil, Logger: g.cfg.Logger}
}

// Replicas holds the replicas of other nodes' volumes. A VolumeStore that supports replicas
// implements [nodevolume.Store].
type Replicas = nodevolume.Replicas

// newManager returns the component that replicates this node's volumes.
func (g *volumeGroup) newManager() *nodevolume.Manager {
	cfg := nodevolume.Config{
		Name: g.cfg.Name, Replica: g.cluster.replica, Pods: g.node, Peer: g.cluster.Volumes, ReportCopies: g.reportReplicas, ReportDisk: g.reportDisk,
		Keeps: g.names.Keeps, Prepare: g.runtime.images.Prepare, DiskUsed: func() float64 { return fraction(g.cluster.load.Load().Disk) }, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
	}
	switch volumes := g.runtime.volumes.(type) {
	case *volume.Store:
		cfg.Store = nodevolume.DiskStore(volumes)
	case nodevolume.Store:
		cfg.Store = volumes
	}
	return nodevolume.New(cfg)
}

// reportReplicas reports the state of this node's volume replicas to the leader.
func (g *volumeGroup) reportReplicas(ctx context.Context, copies []*skeinv1.CopyReport) error {
	switch leader := g.cluster.Leader(); leader {
	case "":
		return errors.New("there is no leader")
	case g.cfg.Name:
		return volumeReplicas{g}.RecordReports(ctx, leader, copies)
	default:
		_, err := g.cluster.Volumes(leader).ReportCopies(ctx, &skeinv1.ReportCopiesRequest{Copies: copies})
		return err
	}
}

// reportDisk reports the volumes on this node's disk to the leader.
func (g *volumeGroup) reportDisk(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	switch leader := g.cluster.Leader(); leader {
	case "":
		return nil, cluster.ErrNoLeader
	case g.cfg.Name:
		return volumeReplicas{g}.PlaceVolumes(ctx, leader, req)
	default:
		res, err := g.cluster.Volumes(leader).PlaceVolumes(ctx, req)
		return res.GetOthers(), err
	}
}

// volumeReplicas gives the API access to volume replication.
type volumeReplicas struct{ group *volumeGroup }

func (v volumeReplicas) RecordReports(ctx context.Context, node string, copies []*skeinv1.CopyReport) error {
	return v.group.leader().ReportVolumes(ctx, node, reports.ReportsOf(copies))
}

func (v volumeReplicas) Receive(ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser) error {
	return v.group.manager.Receive(ctx, from, id, generation, images, conn)
}

func (v volumeReplicas) RemoveQuarantined(ctx context.Context, id, name string) error {
	return v.group.manager.RemoveQuarantined(ctx, id, name)
}

func (v volumeReplicas) CopyNow(ctx context.Context, node, id string, send func(*skeinv1.CopyVolumeResponse) error) error {
	err := v.group.manager.CopyNow(ctx, node, id, send)
	if errors.Is(err, volumecopy.ErrNoCopies) {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
	}
	return err
}

func (v volumeReplicas) CopyProgress(id, node string) (read, total int64) {
	return v.group.manager.CopyProgress(id, node)
}

func (v volumeReplicas) MoveVolume(ctx context.Context, claim state.Key, to string) (string, error) {
	return v.group.leader().MoveVolume(ctx, claim, to)
}

func (v volumeReplicas) ConvertVolume(ctx context.Context, claim state.Key, to storage.Conversion) error {
	return v.group.leader().ConvertVolume(ctx, claim, to)
}

func (v volumeReplicas) FailoverVolume(ctx context.Context, claim state.Key, req *skeinv1.FailoverVolumeRequest) (string, error) {
	consent := failover.ConsentOf(req)
	if node := req.GetRemains(); node != "" {
		return v.group.leader().FailoverRemains(ctx, claim, node, consent)
	}
	return v.group.leader().FailoverVolume(ctx, claim, consent)
}

func (v volumeReplicas) PlaceVolumes(_ context.Context, node string, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	return v.group.leader().PlaceVolumes(node, reports.PlacesOf(req))
}

func (v volumeReplicas) JoinCut(ctx context.Context, node string, req *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	err := v.group.leader().JoinCut(ctx, node, req.GetId(), storage.CutStage(req.GetStage()))
	return &skeinv1.JoinCutResponse{}, err
}

func (v volumeReplicas) ProposeMirror(ctx context.Context, node string, req *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error) {
	record, err := v.group.leader().ProposeMirror(ctx, node, req.GetVolume(), storage.MirrorProposalOf(req))
	return &skeinv1.ProposeMirrorResponse{Record: storage.MirrorRecordMessage(record)}, err
}

func (v volumeReplicas) ReportMirrors(ctx context.Context, node string, req *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error) {
	v.group.leader().ReportDisk(node, req.GetDisk())

	cleanup, err := v.group.leader().ReportMirrors(node, storage.MirrorReportOf(req))
	if err == nil {
		v.group.api().DiscardAbandoned(ctx, node, req.GetStaged())
	}
	return cleanup.Message(), err
}

// newBackups returns the component that backs up and restores this node's volumes.
func (g *volumeGroup) newBackups() *backup.Backups {
	cfg := backup.Config{
		Dir: filepath.Join(g.cfg.DataDir, "backups"), Transport: g.cfg.Host.Buckets, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Format: g.cluster.format.Replicated,
	}
	pods := func() freeze.Pods { return g.node }
	store, onDisk := g.runtime.volumes.(*volume.Store)
	if !onDisk {
		cfg.Volumes = g.cfg.Host.BackupVolumes(pods)
		cfg.Snapshots, _ = cfg.Volumes.(backup.SnapshotReader)
		return backup.New(cfg)
	}
	if err := store.DropUnfilled(); err != nil {
		g.cfg.Logger.Warn("cannot remove a partly restored volume", "err", err)
	}
	cfg.Volumes = backup.DiskVolumes(store, pods, g.cfg.Logger)
	cfg.Mirrors = backupMirrors{g}
	cfg.Snapshots = backupMirrors{g}
	cfg.Images = store
	backups := backup.New(cfg)
	existing, err := volume.Kept(filepath.Join(g.cfg.DataDir, VolumesDir))
	if err == nil {
		err = backups.Forget(func(id string) bool { return slices.Contains(existing, id) })
	}
	if err != nil {
		g.cfg.Logger.Warn("cannot remove the backup caches of deleted volumes", "err", err)
	}
	return backups
}

var _ freeze.Meter = (*node.Node)(nil)

// backupMirrors gives backups the supervisor of mirrored volumes, which is created later, if at all.
type backupMirrors struct{ group *volumeGroup }

func (b backupMirrors) ReadGroup(ctx context.Context, ids []string, use func([]mirror.View) error) error {
	if b.group.mirrors == nil {
		return mirror.ErrNoSnapshot
	}
	return b.group.mirrors.ReadGroup(ctx, ids, use)
}

func (b backupMirrors) ReadSnapshots(ctx context.Context, refs []mirror.SnapshotRef, use func([]mirror.View) error) error {
	if b.group.mirrors == nil {
		return backup.ErrNoMirrors
	}
	return b.group.mirrors.ReadSnapshots(ctx, refs, use)
}

func (b backupMirrors) Changes(ctx context.Context, id string, from, to changes.Position) *changes.Set {
	return b.group.mirrors.Changes(ctx, id, from, to)
}

func (b backupMirrors) KnownDamage(id string) damage.Report {
	if b.group.mirrors == nil {
		return damage.Report{}
	}
	return b.group.mirrors.KnownDamage(id)
}

func mirrorConfig(cfg Config) mirror.Config {
	return mirror.Config{
		Name: cfg.Name, Images: filepath.Join(cfg.DataDir, VolumesDir, volume.MirrorsDir), RunDir: filepath.Join(volumeDirs(cfg)[1], volume.MirrorsDir),
		ShimDir: cfg.ShimDir, CgroupParent: cfg.CgroupParent, Now: cfg.Host.Now, Logger: cfg.Logger,
	}
}

// clusterMirrorConfig returns the part of the supervisor's configuration that needs no real volumes.
func (g *volumeGroup) clusterMirrorConfig() mirror.Config {
	cfg := mirrorConfig(*g.cfg)
	cfg.Version = g.cfg.Version
	cfg.Warn = func(reason, message string) { g.node.Event(corev1.EventTypeWarning, reason, message) }
	cfg.Store = g.cluster.replica.Store()
	cfg.Synced = g.cluster.mirrorsMayStart()
	cfg.Identity = g.auth.id.Delegation
	cfg.Pods = mirrorPods{g}
	cfg.Hooks = func() freeze.Pods { return g.node }
	cfg.Leader = func() (string, mirror.Leader) {
		switch leader := g.cluster.Leader(); {
		case leader == "" && g.cluster.raftLog.fallback.Mirrors:
			return g.cfg.Name, mirror.LoneLeader{Node: g.cfg.Name, Images: cfg.Images, BeforeChange: g.cluster.abandonLog}
		case leader == "" || leader == g.cfg.Name:
			return leader, localMirrorLeader{g}
		default:
			return leader, g.cluster.Volumes(leader)
		}
	}
	return cfg
}

// openMirrors creates the supervisor of mirrored volumes, if the host has real volumes.
func (g *volumeGroup) openMirrors() node.Mirrors {
	if open := g.cfg.Host.Mirrors; open != nil {
		g.mirrorModel = open(g.clusterMirrorConfig())
		return g.mirrorModel
	}

	store, onDisk := g.runtime.volumes.(*volume.Store)
	driver, isRunc := g.runtime.driver.(*runc.Driver)
	if !onDisk || !isRunc {
		return nil
	}
	cfg := g.clusterMirrorConfig()
	cfg.DiskPresent = store.Present
	cfg.Keeps = g.names.Keeps
	cfg.DiskSpace = store.Disk
	cfg.FreeSpace = func() {
		if onSameDisk(g.cfg.DataDir, cfg.Images) {
			g.node.FreeImages()
		}
	}
	cfg.CanReserve = mirrorcopy.Dir(cfg.Images).CanReserve
	cfg.LeaseGroups = driver.LeaseGroups
	cfg.Converter = store
	cfg.Stager = store
	cfg.PrepareImage = func(ctx context.Context, reference, digest string) error {
		return g.runtime.images.Prepare(ctx, reference, digest)
	}
	g.mirrors = mirror.New(cfg)
	store.Mirrored = g.mirrors
	g.cluster.ports.Mux.SetHandOff(g.mirrors.HandOff)
	return g.mirrors
}

// onSameDisk reports whether two paths are known to be on one file system.
func onSameDisk(a, b string) bool {
	var statA, statB unix.Stat_t
	return unix.Stat(a, &statA) == nil && unix.Stat(b, &statB) == nil && statA.Dev == statB.Dev
}

func (g *volumeGroup) runMirrors(ctx context.Context) error {
	if g.mirrorModel != nil {
		return g.mirrorModel.Run(ctx)
	}
	if g.mirrors == nil {
		return nil
	}
	return g.mirrors.Run(ctx)
}

// unmountTimeout is how long a host that shuts down waits for its mirrored volumes.
const unmountTimeout = 10 * time.Second

func (g *volumeGroup) shutDownMirrors(ctx context.Context, progress func(line string)) {
	if g.mirrors == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unmountTimeout)
	defer cancel()
	if err := g.mirrors.Shutdown(ctx); err != nil {
		progress(err.Error())
	}
}

func killMirrors(cfg Config) error { return mirror.New(mirrorConfig(cfg)).Kill() }

// mirrorPods gives mirrored volumes access to the node, which is created after them.
type mirrorPods struct{ group *volumeGroup }

func (p mirrorPods) VolumeChanged(id string) { p.group.node.VolumeChanged(id) }

func (p mirrorPods) VolumeUsed(ctx context.Context, id string) (bool, error) {
	return p.group.node.VolumeUsed(ctx, id)
}

func (p mirrorPods) VolumeInContainer(ctx context.Context, id string) (bool, error) {
	return p.group.node.VolumeInContainer(ctx, id)
}

func (p mirrorPods) VolumeStopping(id string) (time.Duration, bool) {
	return p.group.node.VolumeStopping(id)
}

// localMirrorLeader is the mirror.Leader of an agent that is itself the leader.
type localMirrorLeader struct{ group *volumeGroup }

func (l localMirrorLeader) ProposeMirror(ctx context.Context, req *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error) {
	return volumeReplicas(l).ProposeMirror(ctx, l.group.cfg.Name, req)
}

func (l localMirrorLeader) ReportMirrors(ctx context.Context, req *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error) {
	return volumeReplicas(l).ReportMirrors(ctx, l.group.cfg.Name, req)
}

func (l localMirrorLeader) JoinCut(ctx context.Context, req *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	return volumeReplicas(l).JoinCut(ctx, l.group.cfg.Name, req)
}

// packSnapshot gives the API access to the files in this node's snapshots.
func (g *volumeGroup) packSnapshot(ctx context.Context, volume, snapshot, path string, w io.Writer) ([]string, error) {
	if g.mirrors == nil {
		return nil, errors.New("the node does not support mirrored volumes")
	}

	notices, err := g.mirrors.PackSnapshot(ctx, volume, snapshot, path, w)
	if _, ok := errors.AsType[*transfer.SourceError](err); ok {
		return nil, backend.CopyError{Err: err}
	}
	return notices, err
}

// cloneVolumes lets the API copy the blocks of this node's mirrored volumes.
func (g *volumeGroup) cloneVolumes(
	ctx context.Context, volumes []*skeinv1.VolumeClone, report func(context.Context, *skeinv1.CloneVolumesResponse) error,
) (*skeinv1.CloneResult, error) {
	if g.mirrors == nil {
		return &skeinv1.CloneResult{Unsupported: true}, nil
	}
	return g.mirrors.CloneVolumes(ctx, volumes, report)
}

// newNameKeeper returns the component that keeps the names of this node's volumes.
func (g *volumeGroup) newNameKeeper() *names.Keeper {
	cfg := names.Config{
		Node: g.cfg.Name, Dir: filepath.Join(g.cfg.DataDir, VolumesDir), Store: g.cluster.replica.Store(), Synced: g.cluster.replica.SyncedC(),
		Leader: g.nameLeader, LeaderChanged: g.cluster.LeaderChanged, Running: g.runningContainers, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Origin: func() volumename.Origin {
			return volumename.Origin{Cluster: g.auth.id.ClusterID(), Recoveries: g.auth.id.Generation().Number}
		},
	}
	if store, onDisk := g.runtime.volumes.(*volume.Store); onDisk {
		cfg.Disk = store
	}
	return names.New(cfg)
}

func (g *volumeGroup) nameLeader() names.Leader {
	switch leader := g.cluster.Leader(); leader {
	case "":
		return nil
	case g.cfg.Name:
		return localNameLeader{volumeNames{g}}
	default:
		return g.cluster.Volumes(leader)
	}
}

func (g *volumeGroup) runningContainers(ctx context.Context) ([]names.Container, error) {
	uses, err := g.node.RunningImages(ctx)
	var containers []names.Container
	for _, use := range uses {
		containers = append(containers, names.Container(use))
	}
	return containers, err
}

func (g *volumeGroup) recordImage(ctx context.Context, use node.ImageUse) error {
	return g.names.Starting(ctx, names.Container(use))
}

// localNameLeader is the names.Leader of an agent that is itself the leader.
type localNameLeader struct{ names volumeNames }

func (l localNameLeader) ReportNames(ctx context.Context, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	return l.names.ReportNames(ctx, l.names.group.cfg.Name, req)
}

func (l localNameLeader) RecordRuns(ctx context.Context, req *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error) {
	return l.names.RecordRuns(ctx, l.names.group.cfg.Name, req)
}

// volumeNames gives the API access to the names of volumes.
type volumeNames struct{ group *volumeGroup }

func (v volumeNames) Registry() *leadernames.Registry { return v.group.leader().VolumeNames() }

func (v volumeNames) ReportNames(ctx context.Context, node string, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	registry := v.Registry()
	if registry == nil {
		return nil, consensus.ErrNotLeader
	}
	v.group.api().DiscardAbandoned(ctx, node, req.GetStaged())
	return registry.Report(node, req)
}

func (v volumeNames) RecordRuns(ctx context.Context, node string, req *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error) {
	registry := v.Registry()
	if registry == nil {
		return nil, consensus.ErrNotLeader
	}
	return registry.RecordRuns(ctx, node, req, v.storeRunsOn), nil
}

// storeRunsOn calls StoreRuns on a node that is alive. The registry makes up for a failure.
func (v volumeNames) storeRunsOn(ctx context.Context, node string, req *skeinv1.StoreRunsRequest) {
	if node == v.group.cfg.Name {
		_, _ = v.StoreRuns(ctx, req)
	} else if alive, _ := v.group.cluster.gossip.Alive(node); alive {
		_, _ = v.group.cluster.Volumes(node).StoreRuns(ctx, req)
	}
}

func (v volumeNames) StoreRuns(ctx context.Context, req *skeinv1.StoreRunsRequest) (*skeinv1.StoreRunsResponse, error) {
	return &skeinv1.StoreRunsResponse{}, v.group.names.Store(ctx, namemsg.ProjectOf(req.GetRuns()))
}
