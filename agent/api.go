package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/google/uuid"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/rebalance"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
	"github.com/skein-dev/skein/agent/network/activity"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/node/inspect"
	"github.com/skein-dev/skein/agent/node/projectactivity"
	"github.com/skein-dev/skein/agent/node/shutdown"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/metrics"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/hostmove"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/mountopts"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/runc"
	"github.com/skein-dev/skein/runtime/volume"
)

// An apiGroup holds the API server, which gives access to all other groups.
type apiGroup struct {
	*api.Server
	cfg     *Config
	auth    *authGroup
	cluster *clusterGroup
	runtime *runtimeGroup
	network *networkGroup
	volume  *volumeGroup
	observe *observeGroup
	node    *nodeGroup
	leader  *leader.Leader
}

// newAPI returns the API server, which also holds the write path of package store.
func newAPI(cfg *Config, auth *authGroup, cluster *clusterGroup, runtime *runtimeGroup, network *networkGroup, volume *volumeGroup,
	observe *observeGroup, node *nodeGroup, leader *leader.Leader,
) *apiGroup {
	g := &apiGroup{cfg: cfg, auth: auth, cluster: cluster, runtime: runtime, network: network, volume: volume, observe: observe, node: node, leader: leader}
	g.Server = api.New(g.backendConfig(), g.pages()...)
	g.connectServices()
	g.connectProjectBackups()
	g.openInspection()
	cluster.SetDuties(leaderDuties{g.Server, leader})
	return g
}

// run serves clients, and runs the services' work on this node. serveNodes starts earlier.
func (g *apiGroup) run(ctx context.Context) error {
	return together(g.serveClients, g.ReleaseFiles.Run, g.PathMoves.RemoveLeftovers, g.TokenUse.Run)(ctx)
}

func (g *apiGroup) backendConfig() backend.Config {
	localPods := pods{g.node.Node}
	localImages := imageService{Images: g.runtime.images, self: g.cfg.Name, node: g.node.Node}
	return backend.Config{
		Name:           g.cfg.Name,
		Consensus:      g.cluster.Consensus(),
		Duties:         g.leader,
		Peers:          g.cluster.peers,
		Pods:           localPods,
		Containers:     localPods,
		Volumes:        localPods,
		Copies:         volumeReplicas{g.volume},
		Backups:        g.volume.backups,
		Restores:       restorePlacer{g.leader},
		Records:        localPods,
		Refusal:        g.leader.Refusal,
		DataPlane:      dataPlaneReport{g.network.dataplane, g.network.selfTest},
		Images:         g.runtime.images,
		ImageManager:   localImages,
		Pulls:          localImages.pulls,
		Voting:         g.cluster.VoterKeys(),
		Sealer:         g.cluster.VoterKeys(),
		Format:         g.cluster.format.Writable,
		FormatHeldBack: g.cluster.format.HeldBack,
		Replica:        g.cluster.replica,
		Throttles:      g.throttles,
		Pressure:       g.cluster.pressures,
		Now:            g.cfg.Host.Now,
		UID:            uuid.NewString,
		Random:         rand.Reader,
		Logger:         g.cfg.Logger,
		Versions:       versions(*g.cfg),
		Simulate:       g.leader.Simulate,
		Evict:          g.leader.Evict,
		Resize:         g.leader.Resize,
		Router:         g.network.routing,
		LookupIP:       g.cfg.Host.LookupIP,
		DialOutward:    g.cfg.Host.DialOutward,
		NodeDown:       g.cluster.nodeDown,
		RouterLogs:     g.network.routerLogs,
		Activity:       wakingMeter{g.network.activity, g.leader},
		UsageHistory:   g.observe.usageHistory().Read,
		MirrorReports:  g.leader.MirrorCopy,
		Names:          volumeNames{g.volume},
		Buckets:        g.cfg.Host.Buckets,
		DiskUsage:      g.leader.DiskUsage,
		Snapshotter:    g.leader,
		Releases:       g.leader,
		Placement:      placement{g.leader},
		Audit:          audit.New(filepath.Join(g.cfg.DataDir, "audit"), audit.DefaultFileSize),
		History:        g.observe.history,
		LogDamage:      g.cluster.raftLog.damageText(),
		Expel:          g.cluster.raft.Expel,
		PackSnapshot:   g.volume.packSnapshot,
		ListSnapshot:   g.volume.listSnapshot,
		CloneVolumes:   g.volume.cloneVolumes,
		Cluster: backend.Cluster{
			ID: g.auth.id.ClusterID(), CA: g.auth.id.CA(), Ranges: g.auth.ranges, GossipKeys: g.auth.id.GossipKeys,
			Advertise: func() netip.AddrPort { return g.cfg.Advertise },
			Epoch:     func() *skeinv1.SignedEpoch { return g.auth.id.Generation().Proto() },

			Generation: func() uint64 { return g.auth.id.Generation().Number },
		},
	}
}

// connectServices completes the services that need more than the backend.
func (g *apiGroup) connectServices() {
	g.Maintenance.Host = g.node.maintenance
	g.Neglect = neglect.New(g.Server.Server, g.Maintenance, g.Diagnoser.ImpairedVoters)
	g.ReleaseFiles.SetStorage(fileVersionsDir(*g.cfg), editedVolumes{g.runtime.volumes})
	g.ProjectNetworks.DataPlane = projectPlane{g.network.dataplane}

	g.DockerProjects.Guard = dockerNode{Guard: g.node.dockerGuard, group: g.node}
	g.DockerProjects.JudgeMove = g.leader.JudgeMove
	g.DockerVolumes.Local = g.node.dockerVolumes

	g.PathMoves.Local = g.cluster.replica.Store
	g.PathMoves.Activity = g.leader.PathMoveActivity
	g.PathMoves.DataDir = g.cfg.DataDir
	g.PathMoves.Vanished = g.node.VanishedHostPath
	g.PathMoves.Disk, _ = g.runtime.volumes.(hostmove.Volumes) // those of a simulated host have no files

	g.ClusterBackups.Destinations.SetDataDirs(g.cfg.DataDir, filepath.Join(g.cfg.DataDir, VolumesDir))
	g.HostRestores.Local = g.cluster.replica.Store
	g.HostRestores.Restorer = g.node.hostRestore
	g.HostRestores.Expect = g.node.ExpectHostPath

	g.Directories.Controller = g.leader.Directories
	if model := g.cfg.Host.Directories; model != nil {
		g.Directories.Local = model(func() freeze.Pods { return g.node.Node })
	}
}

// openInspection lets the leader examine this node's Pods.
func (g *apiGroup) openInspection() {
	g.Inspection.NodesFor = g.leader.NodesFor
	g.Inspection.LocalActivity = &projectactivity.Reporter{
		Network: g.network.dataplane, Usage: g.runtime.driver.Usage, Written: g.runtime.podWritten, Logs: g.runtime.driver.Logs,
	}
	g.Inspection.LocalOverlays = g.node.Overlays()
	sandboxes := dockerguard.Sandboxes{Guard: g.node.dockerGuard, Pods: g.runtime.driver, PodAddress: g.node.PodAddress}
	g.Inspection.Local = &inspect.Inspector{
		Sandboxes: sandboxes, Address: sandboxes.Address, Ensure: g.runtime.images.Ensure, Unpack: g.runtime.imageStore.Unpack, Keep: g.node.KeepImage,
	}
}

// pages returns the agent's plain HTTP endpoints: metrics, profiles for administrators, and the
// request to stop all Pods.
func (g *apiGroup) pages() []api.Page {
	s := g.observe.metrics
	out := []api.Page{
		{Path: metrics.PathNode, Proxied: true, Handler: s.Node(), Kubelet: s.Kubelet(func() uint32 { return bootstrap.InitialFormat(g.cluster.replica.Store()) })},
		{Path: metrics.PathCAdvisor, Proxied: true, Handler: s.CAdvisor()},
		{Path: metrics.PathCluster, Leader: true, Handler: s.Cluster()},
		{Path: metrics.PathTargets, Leader: true, Handler: s.Targets()},
		{Path: shutdown.Path, Local: true, Handler: shutdown.Handler(func(ctx context.Context, req shutdown.Request, progress func(string)) {
			g.node.Shutdown(ctx, req, progress)
			g.volume.shutDownMirrors(ctx, progress)
			if req.ClosePorts {
				if err := g.network.dataplane.ClosePorts(ctx); err != nil {
					progress(err.Error())
				}
			}
		})},
	}
	for path, h := range map[string]http.HandlerFunc{
		"/debug/pprof/": pprof.Index, "/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol, "/debug/pprof/trace": pprof.Trace,
	} {
		out = append(out, api.Page{Path: path, Handler: h})
	}
	return out
}

// serveNodes serves other agents and joining nodes.
func (g *apiGroup) serveNodes(ctx context.Context) error {
	return g.ServeNodes(ctx, g.cluster.ports.Mux.Listener(identity.ProtoNode), g.cluster.ports.Mux.Listener(identity.ProtoJoin))
}

// serveClients serves the client API on the network port and the local socket.
func (g *apiGroup) serveClients(ctx context.Context) error {
	var socket func(context.Context) (net.Listener, error)
	if g.cfg.Socket != "" {
		socket = func(ctx context.Context) (net.Listener, error) {
			return g.cfg.Host.Network.ListenLocal(ctx, g.cfg.Socket)
		}
	}
	return g.ServeClients(ctx, g.cluster.ports.Mux.Listener(identity.ProtoClient), socket)
}

// throttles returns the throttles that this node applies as the leader.
func (g *apiGroup) throttles() []backend.Throttle {
	var out []backend.Throttle
	for _, b := range g.leader.Throttles() {
		out = append(out, backend.Throttle(b))
	}
	return append(out, g.JoinThrottles()...)
}

func versions(cfg Config) *skeinv1.VersionResponse {
	return &skeinv1.VersionResponse{Version: cfg.Version, GoVersion: runtime.Version(), RuncVersion: cfg.RuncVersion}
}

// leaderDuties combines the services that this node provides while it is the leader.
type leaderDuties struct {
	*api.Server
	*leader.Leader
}

// placement implements backend.Placement.
type placement struct{ *leader.Leader }

func (p placement) PredictFailover(ctx context.Context, nodes, impaired []string) (*skeinv1.PredictFailoverResponse, error) {
	return p.Leader.PredictFailover(ctx, failover.Request{Nodes: nodes, Impaired: impaired})
}

func (p placement) CheckSurvival(ctx context.Context, req backend.SurvivalRequest) (*skeinv1.CheckSurvivalResponse, error) {
	return p.Leader.CheckSurvival(ctx, failover.SurvivalRequest(req))
}

func (p placement) Rebalance(ctx context.Context, req backend.RebalanceRequest, report func(*skeinv1.RebalanceResponse) error) error {
	return p.Leader.Rebalance(ctx, rebalance.Request(req), report)
}

func (p placement) SurvivalByNamespace(ctx context.Context, req backend.SurvivalRequest) (map[string]*skeinv1.CheckSurvivalResponse, error) {
	return p.Leader.SurvivalByNamespace(ctx, failover.SurvivalRequest(req))
}

// restorePlacer lets the API ask the leader which node to restore a volume on.
type restorePlacer struct{ leader *leader.Leader }

func (r restorePlacer) PlaceRestore(ctx context.Context, req backend.RestoreRequest) (backend.RestorePlacement, error) {
	placement, err := r.leader.PlaceRestore(ctx, restore.Request(req))
	return backend.RestorePlacement(placement), err
}

// wakingMeter implements backend.Activity.
type wakingMeter struct {
	*activity.Meter
	leader *leader.Leader
}

func (m wakingMeter) WakeService(ctx context.Context, req *skeinv1.WakeServiceRequest) (*skeinv1.WakeServiceResponse, error) {
	key := state.Key{Kind: object.KindService, Namespace: req.GetNamespace(), Name: req.GetName()}
	return &skeinv1.WakeServiceResponse{}, m.leader.Wake(ctx, key)
}

// imageService adapts the node's images for the client API.
type imageService struct {
	*images.Images
	self string // this node's name
	node *node.Node
}

// Familiar returns the short form of an image reference.
func (imageService) Familiar(ref string) (string, error) { return image.Familiar(ref) }

// PullLocal pulls an image to this node.
func (h imageService) PullLocal(ctx context.Context, ref string, send func(*skeinv1.ImagePull) error) error {
	return h.node.Pull(ctx, ref, func(p node.ImagePull) error { return send(pullToProto(h.self, p)) })
}

// Remove deletes images from this node.
func (h imageService) Remove(ctx context.Context, req *skeinv1.GiveUpImagesRequest) ([]*skeinv1.ImageEntry, error) {
	keep := map[string]bool{}
	for _, ref := range req.GetKeep() {
		keep[ref] = true
	}
	list, err := h.node.RemoveImages(ctx, imagegc.Request{
		References: req.GetReferences(), Keep: keep, All: req.GetAll(), DryRun: req.GetDryRun(),
		OlderThan: time.Duration(req.GetOlderThanMs()) * time.Millisecond,
	})
	var out []*skeinv1.ImageEntry
	for _, img := range list {
		out = append(out, images.Entry(img))
	}
	return out, err
}

// BeginPush starts receiving an image archive.
func (h imageService) BeginPush(ctx context.Context, entries []*skeinv1.PushEntry) (backend.Push, error) {
	p, err := h.Images.BeginPush(ctx, entries)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// pulls returns the progress of this node's image pulls.
func (h imageService) pulls() (out []*skeinv1.ImagePull, changed <-chan struct{}) {
	list, changed := h.node.Pulls()
	for _, p := range list {
		out = append(out, pullToProto(h.self, p))
	}
	return out, changed
}

func pullToProto(name string, p node.ImagePull) *skeinv1.ImagePull {
	out := &skeinv1.ImagePull{
		Node: name, Image: p.Image, LayersDone: int32(min(p.Done, math.MaxInt32)), Layers: int32(min(p.Total, math.MaxInt32)),
		BytesDone: p.Bytes, Bytes: p.Size, Fetched: p.Fetched, ElapsedMs: p.Took.Milliseconds(),
		From: p.From, Done: p.Finished, Error: p.Error,
	}
	for _, uid := range p.Pods {
		out.Pods = append(out.Pods, string(uid))
	}
	return out
}

// pods gives the API access to this node's Pods.
type pods struct{ node *node.Node }

func (p pods) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	return convertNotFound(p.node.PodLogs(ctx, req, send))
}

func (p pods) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	spec := container.ExecSpec{
		Args: req.Command, User: req.User, Dir: req.Dir, Env: req.Env, TTY: req.TTY, Stdin: req.Stdin, Stdout: req.Stdout, Stderr: req.Stderr,
		Size: convertSize(req.Size), Resize: convertSizes(ctx, req.Resize),
	}
	code, err := p.node.PodExec(ctx, req.UID, req.Container, spec)
	return code, convertNotFound(err)
}

func (p pods) PodAttach(ctx context.Context, req backend.AttachRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	code, err := p.node.PodAttach(ctx, req.UID, req.Container, container.AttachSpec{
		Stdin: req.Stdin, Stdout: req.Stdout, Stderr: req.Stderr,
		Size: convertSize(req.Size), Resize: convertSizes(ctx, req.Resize), Replay: req.Replay,
	})
	return code, convertNotFound(err)
}

func (p pods) PodCopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, w io.Writer) ([]string, error) {
	notices, err := p.node.PodCopyOut(ctx, req.GetPod().GetName(), req.GetContainer(), req.GetPath(), w)
	return notices, convertCopyError(err)
}

func (p pods) PodCopyIn(ctx context.Context, req *skeinv1.CopyInStart, r io.Reader) ([]string, error) {
	spec := container.CopySpec{Path: req.GetPath(), Archive: req.GetArchive()}
	notices, err := p.node.PodCopyIn(ctx, req.GetPod().GetName(), req.GetContainer(), spec, r)
	return notices, convertCopyError(err)
}

func (p pods) PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error) {
	conn, err := p.node.PodDial(ctx, uid, port)
	return conn, convertNotFound(err)
}

func (p pods) PodRecord(uid string) ([]byte, error) {
	record, err := p.node.PodRecord(uid)
	return record, convertNotFound(err)
}

func (p pods) Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	return p.node.Usage(ctx)
}

func (p pods) Samples(ctx context.Context, uids ...string) ([]*skeinv1.ContainerSample, error) {
	return p.node.Samples(ctx, uids...)
}

// VolumeUsage returns the disk usage of this node's persistent volumes.
func (p pods) VolumeUsage(ctx context.Context, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return p.node.VolumeUsage(ctx, sizes)
}

// convertCopyError converts a file copy error to the API's error type.
func convertCopyError(err error) error {
	var copyErr *runc.CopyError
	if errors.As(err, &copyErr) {
		return backend.CopyError{Err: err}
	}
	return convertNotFound(err)
}

// convertSizes converts and forwards terminal sizes until ctx is done.
func convertSizes(ctx context.Context, from <-chan *skeinv1.TerminalSize) <-chan container.Size {
	if from == nil {
		return nil
	}
	sizes := make(chan container.Size)
	go func() {
		defer close(sizes)
		for s := range from {
			select {
			case sizes <- convertSize(s):
			case <-ctx.Done():
				return
			}
		}
	}()
	return sizes
}

func convertSize(s *skeinv1.TerminalSize) container.Size {
	return container.Size{Columns: uint16(min(s.GetColumns(), 1<<16-1)), Rows: uint16(min(s.GetRows(), 1<<16-1))}
}

// convertNotFound converts container.ErrNotFound to the API's error type.
func convertNotFound(err error) error {
	if errors.Is(err, container.ErrNotFound) {
		return backend.NotFound{Err: err}
	}
	return err
}

func fileVersionsDir(cfg Config) string { return filepath.Join(cfg.DataDir, "files") }

func removeFileVersions(cfg Config) error { return os.RemoveAll(fileVersionsDir(cfg)) }

// A fileVolumeStore is a VolumeStore whose volumes have files. Those of a simulated host may have none.
type fileVolumeStore interface {
	WithData(ctx context.Context, v volume.Persistent, use func(dir string) error) error
}

var _ fileVolumeStore = (*volume.Store)(nil)

// editedVolumes implements releasefiles.Volumes.
type editedVolumes struct{ store VolumeStore }

func (e editedVolumes) WithData(ctx context.Context, v *skeinv1.EditedVolume, use func(dir string) error) error {
	store, ok := e.store.(fileVolumeStore)
	if !ok {
		return errors.New("its volumes do not support files")
	}
	return store.WithData(ctx, persistentOf(v), use)
}

func persistentOf(v *skeinv1.EditedVolume) volume.Persistent {
	p := volume.Persistent{ID: v.GetId(), Generation: v.GetGeneration(), Quarantined: v.GetQuarantined(), Mirrored: v.GetMirrored(), New: v.GetNew()}
	var options mountopts.Options
	if options.Set(v.GetRootOptions()) == nil {
		p.Root = containerspec.VolumeRoot(options)
	}
	return p
}
