package agent

import (
	"context"
	"path/filepath"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/object"
	clusterobject "github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/history"
	"github.com/skein-dev/skein/agent/observe/metrics"
	"github.com/skein-dev/skein/agent/observe/notify"
	"github.com/skein-dev/skein/agent/observe/usagehistory"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/shim"
)

// An observeGroup holds the node's metrics, archives and notifications.
type observeGroup struct {
	cfg     *Config
	cluster *clusterGroup
	network *networkGroup
	node    later[node.Node]
	leader  later[leader.Leader]
	api     later[api.Server]

	history  *history.History
	metrics  *metrics.Server
	notifier *notify.Notifier
}

func newObserve(cfg *Config, cluster *clusterGroup, network *networkGroup, node later[node.Node], leader later[leader.Leader], api later[api.Server]) *observeGroup {
	g := &observeGroup{cfg: cfg, cluster: cluster, network: network, node: node, leader: leader, api: api}
	g.history = g.newHistory()
	g.metrics = g.newMetrics()
	g.notifier = g.newNotifier()
	return g
}

// newHistory creates this node's archive of logs and Events.
func (g *observeGroup) newHistory() *history.History {
	return history.New(history.Config{
		Name: g.cfg.Name, Dir: filepath.Join(g.cfg.DataDir, "history"), Retention: g.cfg.LogRetention, Share: g.cfg.LogDiskShare,
		Shim: shim.Dir(g.cfg.ShimDir), Store: g.cluster.raft.Store(), IsLeader: g.cluster.raft.IsLeader, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Alive: func() (names []string) {
			for _, m := range g.cluster.gossip.Members() {
				if m.State == gossip.StateAlive {
					names = append(names, m.Name)
				}
			}
			return names
		},
		Send: func(ctx context.Context, node string, req *skeinv1.AppendHistoryRequest) error {
			_, err := streaming.HistoryClient(g.cluster.peers.Transport(), node).AppendHistory(ctx, req)
			return err
		},
	})
}

func (g *observeGroup) newMetrics() *metrics.Server {
	return metrics.New(metrics.Config{
		Name: g.cfg.Name, Version: g.cfg.Version, Consensus: g.cluster.Consensus(), Peers: g.cluster.peerMetrics, Controllers: g.controllers,
		Pods: func() []*state.Row {
			return g.cluster.replica.Store().List(object.KindPod, "", object.NodeIndex(g.cfg.Name))
		},
		Samples: func(ctx context.Context) ([]*skeinv1.ContainerSample, error) { return g.node().Samples(ctx) },
		Traffic: func(ctx context.Context) ([]*skeinv1.ServiceTraffic, error) {
			return dataPlaneReport{DataPlane: g.network.dataplane}.Traffic(ctx)
		},
		Router:   g.network.routerMetrics,
		SelfTest: g.network.selfTest.metrics,
		Sealer:   g.cluster.VoterKeys(),
		Volumes: func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error) {
			assignment, err := object.VolumeAssignmentOf(g.cluster.replica.Store(), g.cfg.Name)
			return assignment, g.node().LastVolumeUsage(), err
		},
		Mirrors: g.mirrorMetrics,
		PodLink: network.LinkName, PodLinks: network.LinkPrefix, DataDir: g.cfg.DataDir, Logger: g.cfg.Logger,
	})
}

func (g *observeGroup) controllers() []metrics.Controller {
	var out []metrics.Controller
	for name, s := range g.leader().Controllers() {
		out = append(out, metrics.Controller{Name: name, Ready: s.Ready, Waiting: s.Waiting, Reconciled: s.Reconciled, Failed: s.Failed, Busy: s.Busy})
	}
	return out
}

func (g *observeGroup) mirrorMetrics() (out []metrics.Mirror) {
	for _, row := range g.cluster.Consensus().Store().List(object.KindPersistentVolumeClaim, "", "") {
		v := g.api().VolumeOf(row.Key.Namespace, row.Key.Name)
		if v == nil {
			continue
		}
		if m := g.api().MirrorOf(v); m != nil && len(m.GetCopies()) > 0 {
			out = append(out, metrics.Mirror{
				Namespace: row.Key.Namespace, Claim: row.Key.Name, Info: m.VolumeMirrorInfo, Current: m.Current, Flushes: m.Flushes, FlushTime: m.FlushTime,
			})
		}
	}
	return out
}

func (g *observeGroup) newNotifier() *notify.Notifier {
	return notify.New(notify.Config{
		Name: g.cfg.Name, Consensus: g.cluster.raft, Voters: g.cluster.votersByReach,
		Problems: func(ctx context.Context) ([]notify.Problem, error) {
			return g.api().Notifications.Problems(ctx, g.api().Diagnoser)
		},
		Send: func(ctx context.Context, target *clusterobject.NotificationTarget, m *delivery.Message) error {
			return g.api().Notifications.Send(ctx, target, m)
		},
		QuorumFile: filepath.Join(g.cfg.DataDir, "quorum-incident.json"), Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
	})
}

// usageHistory returns a recorder of this node's usage. Its state is on disk, so a recorder that
// does not run can read what another records.
func (g *observeGroup) usageHistory() *usagehistory.Recorder {
	return usagehistory.New(usagehistory.Config{
		Dir: filepath.Join(g.cfg.DataDir, "usage"), Routes: g.network.routerStats, Now: g.cfg.Host.Now, Logger: g.cfg.Logger,
		Samples: func(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
			return g.node().Samples(ctx, pods...)
		},
		Owners: func() map[string]string {
			owners := map[string]string{}
			for _, pod := range g.cluster.replica.Store().List(object.KindPod, "", object.NodeIndex(g.cfg.Name)) {
				owners[pod.UID] = usagehistory.OwnerOf(pod)
			}
			return owners
		},
		Service: func(namespace, name string) string {
			if row, ok := g.cluster.replica.Store().Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name}); ok {
				return row.UID
			}
			return ""
		},
	})
}
