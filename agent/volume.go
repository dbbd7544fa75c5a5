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

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/object/storage"
	nodevolume "github.com/skein-dev/skein/agent/volume"
	"github.com/skein-dev/skein/agent/volume/backup"
	volumecopy "github.com/skein-dev/skein/agent/volume/copy"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/volume"
	mirrorcopy "github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// Replicas holds the replicas of other nodes' volumes. A VolumeStore that supports replicas
// implements [nodevolume.Store].
type Replicas = nodevolume.Replicas

// newVolumeManager returns the component that replicates this node's volumes.
func (a *Agent) newVolumeManager() *nodevolume.Manager {
	cfg := nodevolume.Config{
		Name: a.cfg.Name, Replica: a.replica, Pods: a.node, Peer: a.cluster.Volumes, ReportCopies: a.reportReplicas, ReportDisk: a.reportDisk,
		Keeps: a.names.Keeps, Prepare: a.images.Prepare, DiskUsed: func() float64 { return fraction(a.load.Load().Disk) }, Now: a.cfg.Host.Now, Logger: a.log,
	}
	switch volumes := a.volumes.(type) {
	case *volume.Store:
		cfg.Store = nodevolume.DiskStore(volumes)
	case nodevolume.Store:
		cfg.Store = volumes
	}
	return nodevolume.New(cfg)
}

// nodeDiskFree returns the free bytes of a node's disk, as gossiped by that node.
func (a *Agent) nodeDiskFree(name string) (int64, bool) {
	m, ok := a.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive || m.Meta.Load.DiskMB == 0 {
		return 0, false
	}
	return int64((1-fraction(m.Meta.Load.Disk))*float64(m.Meta.Load.DiskMB)) << 20, true
}

// reportReplicas reports the state of this node's volume replicas to the leader.
func (a *Agent) reportReplicas(ctx context.Context, copies []*skeinv1.CopyReport) error {
	switch leader := a.cluster.Leader(); leader {
	case "":
		return errors.New("there is no leader")
	case a.cfg.Name:
		return volumeReplicas{a}.RecordReports(ctx, leader, copies)
	default:
		_, err := a.cluster.Volumes(leader).ReportCopies(ctx, &skeinv1.ReportCopiesRequest{Copies: copies})
		return err
	}
}

// volumeReplicas gives the API access to volume replication.
type volumeReplicas struct{ agent *Agent }

func (v volumeReplicas) RecordReports(ctx context.Context, node string, copies []*skeinv1.CopyReport) error {
	return v.agent.leader.ReportVolumes(ctx, node, reports.ReportsOf(copies))
}

func (v volumeReplicas) Receive(ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser) error {
	return v.agent.volumeManager.Receive(ctx, from, id, generation, images, conn)
}

func (v volumeReplicas) RemoveQuarantined(ctx context.Context, id, name string) error {
	return v.agent.volumeManager.RemoveQuarantined(ctx, id, name)
}

func (v volumeReplicas) CopyNow(ctx context.Context, node, id string, send func(*skeinv1.CopyVolumeResponse) error) error {
	err := v.agent.volumeManager.CopyNow(ctx, node, id, send)
	if errors.Is(err, volumecopy.ErrNoCopies) {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
	}
	return err
}

func (v volumeReplicas) CopyProgress(id, node string) (read, total int64) {
	return v.agent.volumeManager.CopyProgress(id, node)
}

func (v volumeReplicas) MoveVolume(ctx context.Context, claim state.Key, to string) (string, error) {
	return v.agent.leader.MoveVolume(ctx, claim, to)
}

func (v volumeReplicas) ConvertVolume(ctx context.Context, claim state.Key, to storage.Conversion) error {
	return v.agent.leader.ConvertVolume(ctx, claim, to)
}

func (v volumeReplicas) FailoverVolume(ctx context.Context, claim state.Key, req *skeinv1.FailoverVolumeRequest) (string, error) {
	consent := failover.ConsentOf(req)
	if node := req.GetRemains(); node != "" {
		return v.agent.leader.FailoverRemains(ctx, claim, node, consent)
	}
	return v.agent.leader.FailoverVolume(ctx, claim, consent)
}

func (v volumeReplicas) PlaceVolumes(_ context.Context, node string, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	return v.agent.leader.PlaceVolumes(node, reports.PlacesOf(req))
}

// reportDisk reports the volumes on this node's disk to the leader.
func (a *Agent) reportDisk(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	switch leader := a.cluster.Leader(); leader {
	case "":
		return nil, cluster.ErrNoLeader
	case a.cfg.Name:
		return volumeReplicas{a}.PlaceVolumes(ctx, leader, req)
	default:
		res, err := a.cluster.Volumes(leader).PlaceVolumes(ctx, req)
		return res.GetOthers(), err
	}
}

// restorePlacer lets the API ask the leader which node to restore a volume on.
type restorePlacer struct{ agent *Agent }

func (r restorePlacer) PlaceRestore(ctx context.Context, req backend.RestoreRequest) (backend.RestorePlacement, error) {
	placement, err := r.agent.leader.PlaceRestore(ctx, restore.Request(req))
	return backend.RestorePlacement(placement), err
}

// VolumeUsage returns the disk usage of this node's persistent volumes.
func (p pods) VolumeUsage(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return p.agent.node.VolumeUsage(ctx, sizes)
}

// volumeUsageClient queries nodes' volume usage for the leader.
type volumeUsageClient struct{ agent *Agent }

func (v volumeUsageClient) VolumeUsage(ctx context.Context, node string, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	if node == v.agent.cfg.Name {
		return v.agent.node.VolumeUsage(ctx, sizes)
	}
	return v.agent.peers.Storage(node).VolumeUsage(ctx, &skeinv1.VolumeUsageRequest{Sizes: sizes})
}

// volumeBackups returns the component that backs up and restores this node's volumes.
func (a *Agent) volumeBackups() backend.Backups {
	cfg := backup.Config{
		Dir: filepath.Join(a.cfg.DataDir, "backups"), Transport: a.cfg.Host.Buckets, Now: a.cfg.Host.Now, Logger: a.log,
	}
	pods := func() freeze.Pods { return a.node }
	store, onDisk := a.volumes.(*volume.Store)
	if !onDisk {
		cfg.Volumes = a.cfg.Host.BackupVolumes(pods)
		cfg.Snapshots, _ = cfg.Volumes.(backup.SnapshotReader)
		return backup.New(cfg)
	}
	if err := store.DropUnfilled(); err != nil {
		a.log.Warn("cannot remove a partly restored volume", "err", err)
	}
	cfg.Volumes = backup.DiskVolumes(store, pods, a.log)
	cfg.Mirrors = backupMirrors{a}
	cfg.Snapshots = backupMirrors{a}
	cfg.Images = store
	backups := backup.New(cfg)
	existing, err := volume.Kept(filepath.Join(a.cfg.DataDir, VolumesDir))
	if err == nil {
		err = backups.Forget(func(id string) bool { return slices.Contains(existing, id) })
	}
	if err != nil {
		a.log.Warn("cannot remove the backup indexes of deleted volumes", "err", err)
	}
	return backups
}

var _ freeze.Meter = (*node.Node)(nil)

// backupMirrors gives backups the supervisor of mirrored volumes, which is created later, if at all.
type backupMirrors struct{ agent *Agent }

func (b backupMirrors) ReadGroup(ctx context.Context, ids []string, use func([]mirror.View) error) error {
	if b.agent.mirrors == nil {
		return mirror.ErrNoSnapshot
	}
	return b.agent.mirrors.ReadGroup(ctx, ids, use)
}

func (b backupMirrors) ReadSnapshots(ctx context.Context, refs []mirror.SnapshotRef, use func([]mirror.View) error) error {
	if b.agent.mirrors == nil {
		return backup.ErrNoMirrors
	}
	return b.agent.mirrors.ReadSnapshots(ctx, refs, use)
}

func (b backupMirrors) Changes(ctx context.Context, id string, from, to changes.Position) *changes.Set {
	return b.agent.mirrors.Changes(ctx, id, from, to)
}

func (b backupMirrors) KnownDamage(id string) damage.Report {
	if b.agent.mirrors == nil {
		return damage.Report{}
	}
	return b.agent.mirrors.KnownDamage(id)
}

// dueBackups runs the backups and verifications that the leader schedules.
type dueBackups struct{ agent *Agent }

func (d dueBackups) RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	out, err := d.agent.api.StoreVolume(ctx, node, req)
	return out, d.agent.api.ErrorWithHint(ctx, err)
}

func (d dueBackups) VerifyBackup(ctx context.Context, namespace, claim string) (*skeinv1.VerifyBackupResponse, error) {
	out, err := d.agent.api.VerifyClaim(ctx, &skeinv1.VerifyBackupStart{Namespace: namespace, Claim: claim})
	return out, d.agent.api.ErrorWithHint(ctx, err)
}

func mirrorConfig(cfg Config) mirror.Config {
	return mirror.Config{
		Name: cfg.Name, Images: filepath.Join(cfg.DataDir, VolumesDir, volume.MirrorsDir), RunDir: filepath.Join(volumeDirs(cfg)[1], volume.MirrorsDir),
		ShimDir: cfg.ShimDir, CgroupParent: cfg.CgroupParent, Now: cfg.Host.Now, Logger: cfg.Logger,
	}
}

// clusterMirrorConfig returns the part of the supervisor's configuration that needs no real volumes.
func (a *Agent) clusterMirrorConfig() mirror.Config {
	cfg := mirrorConfig(a.cfg)
	cfg.Version = a.cfg.Version
	cfg.Warn = func(reason, message string) { a.node.Event(corev1.EventTypeWarning, reason, message) }
	cfg.Store = a.replica.Store()
	cfg.Synced = a.mirrorsMayStart()
	cfg.Identity = a.id.Delegation
	cfg.Pods = mirrorPods{a}
	cfg.Hooks = func() freeze.Pods { return a.node }
	cfg.Leader = func() (string, mirror.Leader) {
		switch leader := a.cluster.Leader(); {
		case leader == "" && a.raftLog.fallback.Mirrors:
			return a.cfg.Name, mirror.LoneLeader{Node: a.cfg.Name, Images: cfg.Images, BeforeChange: a.abandonLog}
		case leader == "" || leader == a.cfg.Name:
			return leader, localMirrorLeader{a}
		default:
			return leader, a.cluster.Volumes(leader)
		}
	}
	return cfg
}

// openMirrors creates the supervisor of mirrored volumes, if the host has real volumes.
func (a *Agent) openMirrors() node.Mirrors {
	if open := a.cfg.Host.Mirrors; open != nil {
		a.mirrorModel = open(a.clusterMirrorConfig())
		return a.mirrorModel
	}

	store, onDisk := a.volumes.(*volume.Store)
	driver, isRunc := a.driver.(*runc.Driver)
	if !onDisk || !isRunc {
		return nil
	}
	cfg := a.clusterMirrorConfig()
	cfg.DiskPresent = store.Present
	cfg.Keeps = a.names.Keeps
	cfg.DiskSpace = store.Disk
	cfg.FreeSpace = func() {
		if onSameDisk(a.cfg.DataDir, cfg.Images) {
			a.node.FreeImages()
		}
	}
	cfg.CanReserve = mirrorcopy.Dir(cfg.Images).CanReserve
	cfg.LeaseGroups = driver.LeaseGroups
	cfg.Converter = store
	cfg.Stager = store
	cfg.PrepareImage = func(ctx context.Context, reference, digest string) error {
		return a.images.Prepare(ctx, reference, digest)
	}
	a.mirrors = mirror.New(cfg)
	store.Mirrored = a.mirrors
	a.ports.Mux.SetHandOff(a.mirrors.HandOff)
	return a.mirrors
}

// onSameDisk reports whether two paths are known to be on one file system.
func onSameDisk(a, b string) bool {
	var statA, statB unix.Stat_t
	return unix.Stat(a, &statA) == nil && unix.Stat(b, &statB) == nil && statA.Dev == statB.Dev
}

func (a *Agent) runMirrors(ctx context.Context) error {
	if a.mirrorModel != nil {
		return a.mirrorModel.Run(ctx)
	}
	if a.mirrors == nil {
		return nil
	}
	return a.mirrors.Run(ctx)
}

// unmountTimeout is how long a host that shuts down waits for its mirrored volumes.
const unmountTimeout = 10 * time.Second

func (a *Agent) shutDownMirrors(ctx context.Context, progress func(line string)) {
	if a.mirrors == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unmountTimeout)
	defer cancel()
	if err := a.mirrors.Shutdown(ctx); err != nil {
		progress(err.Error())
	}
}

func killMirrors(cfg Config) error { return mirror.New(mirrorConfig(cfg)).Kill() }

// mirrorPods gives mirrored volumes access to the node, which is created after them.
type mirrorPods struct{ agent *Agent }

func (p mirrorPods) VolumeChanged(id string) { p.agent.node.VolumeChanged(id) }

func (p mirrorPods) VolumeUsed(ctx context.Context, id string) (bool, error) {
	return p.agent.node.VolumeUsed(ctx, id)
}

func (p mirrorPods) VolumeInContainer(ctx context.Context, id string) (bool, error) {
	return p.agent.node.VolumeInContainer(ctx, id)
}

func (p mirrorPods) VolumeStopping(id string) (time.Duration, bool) {
	return p.agent.node.VolumeStopping(id)
}

// localMirrorLeader is the mirror.Leader of an agent that is itself the leader.
type localMirrorLeader struct{ agent *Agent }

func (l localMirrorLeader) ProposeMirror(ctx context.Context, req *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error) {
	return volumeReplicas(l).ProposeMirror(ctx, l.agent.cfg.Name, req)
}

func (l localMirrorLeader) ReportMirrors(ctx context.Context, req *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error) {
	return volumeReplicas(l).ReportMirrors(ctx, l.agent.cfg.Name, req)
}

func (l localMirrorLeader) JoinCut(ctx context.Context, req *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	return volumeReplicas(l).JoinCut(ctx, l.agent.cfg.Name, req)
}

func (v volumeReplicas) JoinCut(ctx context.Context, node string, req *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	err := v.agent.leader.JoinCut(ctx, node, req.GetId(), storage.CutStage(req.GetStage()))
	return &skeinv1.JoinCutResponse{}, err
}

func (v volumeReplicas) ProposeMirror(ctx context.Context, node string, req *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error) {
	record, err := v.agent.leader.ProposeMirror(ctx, node, req.GetVolume(), storage.MirrorProposalOf(req))
	return &skeinv1.ProposeMirrorResponse{Record: storage.MirrorRecordMessage(record)}, err
}

func (v volumeReplicas) ReportMirrors(ctx context.Context, node string, req *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error) {
	v.agent.leader.ReportDisk(node, req.GetDisk())

	cleanup, err := v.agent.leader.ReportMirrors(node, storage.MirrorReportOf(req))
	if err == nil {
		v.agent.api.DiscardAbandoned(ctx, node, req.GetStaged())
	}
	return cleanup.Message(), err
}
