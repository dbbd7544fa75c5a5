package agent

import (
	"context"
	"net/http"
	"net/http/pprof"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/node/shutdown"
	"github.com/skein-dev/skein/agent/object"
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

// newHistory creates this node's archive of logs and Events.
func (a *Agent) newHistory() *history.History {
	return history.New(history.Config{
		Name: a.cfg.Name, Dir: filepath.Join(a.cfg.DataDir, "history"), Retention: a.cfg.LogRetention, Share: a.cfg.LogDiskShare,
		Shim: shim.Dir(a.cfg.ShimDir), Store: a.raft.Store(), IsLeader: a.raft.IsLeader, Now: a.cfg.Host.Now, Logger: a.log,
		Alive: func() (names []string) {
			for _, m := range a.gossip.Members() {
				if m.State == gossip.StateAlive {
					names = append(names, m.Name)
				}
			}
			return names
		},
		Send: func(ctx context.Context, node string, req *skeinv1.AppendHistoryRequest) error {
			_, err := streaming.HistoryClient(a.peers.Transport(), node).AppendHistory(ctx, req)
			return err
		},
	})
}

// pages returns the agent's plain HTTP endpoints: metrics, profiles for administrators, and the
// request to stop all Pods.
func (a *Agent) pages() []api.Page {
	s := metrics.New(metrics.Config{
		Name: a.cfg.Name, Version: a.cfg.Version, Consensus: a.cluster.Consensus(), Peers: a.peerMetrics, Controllers: a.controllers,
		Pods:    func() []*state.Row { return a.replica.Store().List(object.KindPod, "", object.NodeIndex(a.cfg.Name)) },
		Samples: func(ctx context.Context) ([]*skeinv1.ContainerSample, error) { return a.node.Samples(ctx) },
		Traffic: func(ctx context.Context) ([]*skeinv1.ServiceTraffic, error) {
			return dataPlaneReport{DataPlane: a.dataplane}.Traffic(ctx)
		},
		Router:   a.routerMetrics,
		SelfTest: a.selfTest.metrics,
		Sealer:   a.cluster.VoterKeys(),
		Volumes: func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error) {
			assignment, err := object.VolumeAssignmentOf(a.replica.Store(), a.cfg.Name)
			return assignment, a.node.LastVolumeUsage(), err
		},
		Mirrors: a.mirrorMetrics,
		PodLink: network.LinkName, PodLinks: network.LinkPrefix, DataDir: a.cfg.DataDir, Logger: a.log,
	})
	out := []api.Page{
		{Path: metrics.PathNode, Proxied: true, Handler: s.Node(), Kubelet: s.Kubelet(func() uint32 { return bootstrap.InitialFormat(a.replica.Store()) })},
		{Path: metrics.PathCAdvisor, Proxied: true, Handler: s.CAdvisor()},
		{Path: metrics.PathCluster, Leader: true, Handler: s.Cluster()},
		{Path: metrics.PathTargets, Leader: true, Handler: s.Targets()},
		{Path: shutdown.Path, Local: true, Handler: shutdown.Handler(func(ctx context.Context, req shutdown.Request, progress func(string)) {
			a.node.Shutdown(ctx, req, progress)
			a.shutDownMirrors(ctx, progress)
			if req.ClosePorts {
				if err := a.dataplane.ClosePorts(ctx); err != nil {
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

// peerMetrics returns the gossip state of the other nodes.
func (a *Agent) peerMetrics() []metrics.Peer {
	var out []metrics.Peer
	for _, m := range a.gossip.Members() {
		if m.Name != a.cfg.Name {
			out = append(out, metrics.Peer{Name: m.Name, State: m.State.String(), RoundTrip: a.gossip.RoundTrip(m.Name)})
		}
	}
	return out
}

func (a *Agent) controllers() []metrics.Controller {
	var out []metrics.Controller
	for name, s := range a.leader.Controllers() {
		out = append(out, metrics.Controller{Name: name, Ready: s.Ready, Waiting: s.Waiting, Reconciled: s.Reconciled, Failed: s.Failed, Busy: s.Busy})
	}
	return out
}

func (a *Agent) mirrorMetrics() (out []metrics.Mirror) {
	for _, row := range a.cluster.Consensus().Store().List(object.KindPersistentVolumeClaim, "", "") {
		v := a.api.VolumeOf(row.Key.Namespace, row.Key.Name)
		if v == nil {
			continue
		}
		if m := a.api.MirrorOf(v); m != nil && len(m.GetCopies()) > 0 {
			out = append(out, metrics.Mirror{
				Namespace: row.Key.Namespace, Claim: row.Key.Name, Info: m.VolumeMirrorInfo, Current: m.Current, Flushes: m.Flushes, FlushTime: m.FlushTime,
			})
		}
	}
	return out
}

func (a *Agent) newNotifier() *notify.Notifier {
	return notify.New(notify.Config{
		Name: a.cfg.Name, Consensus: a.raft, Problems: a.problems, Voters: a.votersByReach, Send: a.api.Notifications.Send,
		QuorumFile: filepath.Join(a.cfg.DataDir, "quorum-incident.json"), Now: a.cfg.Host.Now, Logger: a.log,
	})
}

// problems returns the problems that "skein status" shows to an administrator, and the notices.
func (a *Agent) problems(ctx context.Context) ([]notify.Problem, error) {
	o, err := a.api.Diagnoser.Overview(backend.WithCaller(ctx, backend.RootCaller(a.cfg.Name, backend.RoleAdmin)))
	if err != nil {
		return nil, err
	}
	if o.Leader == "" { // leadership has just ended
		return nil, context.Canceled
	}
	if err := a.api.Diagnoser.DescribeIncidents(o); err != nil {
		return nil, err
	}

	var out []notify.Problem
	for _, p := range o.Problems {
		out = append(out, notifiable(p))
	}
	for _, p := range o.Expected {
		expected := notifiable(p)
		expected.Expected = true
		out = append(out, expected)
	}
	for _, p := range o.EarlyProblems {
		early := notifiable(p)
		early.Early = true
		out = append(out, early)
	}
	for i, p := range slices.Concat(o.Notices, o.EarlyNotices) {
		notice := notifiable(p)
		notice.Early = i >= len(o.Notices)
		notice.Notice = true
		out = append(out, notice)
	}
	return out, nil
}

func notifiable(p diagnose.Problem) notify.Problem {
	return notify.Problem{
		ID: p.ID, Namespace: p.Namespace, Object: p.Object, Summary: p.Summary, Cause: p.Cause, Remedy: p.Remedy, Advice: p.Advice, Log: p.Log,
		Since: p.Since, Transient: p.Transient || p.Announced, Final: p.Final, Sustained: p.Sustained, Dated: p.Dated,
		Headline: p.Headline, Group: p.Group, Outage: p.Outage, Impacts: p.Impacts,
	}
}

func (a *Agent) votersByReach() (reachable, unreachable []string) {
	members, _, err := a.raft.Members()
	if err != nil {
		return nil, nil // Raft is shutting down
	}
	health := a.peers.Health()
	for _, m := range members {
		switch {
		case !m.Voter:
		case m.Name == a.cfg.Name || health[m.Name].State == "alive":
			reachable = append(reachable, m.Name)
		default:
			unreachable = append(unreachable, m.Name)
		}
	}
	slices.Sort(reachable)
	slices.Sort(unreachable)
	return reachable, unreachable
}

// usageHistory returns a recorder of this node's usage. Its state is on disk, so a recorder that
// does not run can read what another records.
func (a *Agent) usageHistory() *usagehistory.Recorder {
	return usagehistory.New(usagehistory.Config{
		Dir: filepath.Join(a.cfg.DataDir, "usage"), Routes: a.routerStats, Now: a.cfg.Host.Now, Logger: a.log,
		Samples: func(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
			return a.node.Samples(ctx, pods...)
		},
		Owners: func() map[string]string {
			owners := map[string]string{}
			for _, pod := range a.replica.Store().List(object.KindPod, "", object.NodeIndex(a.cfg.Name)) {
				owners[pod.UID] = usagehistory.OwnerOf(pod)
			}
			return owners
		},
		Service: func(namespace, name string) string {
			if row, ok := a.replica.Store().Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name}); ok {
				return row.UID
			}
			return ""
		},
	})
}
