package agent

import (
	"context"
	"net/http"
	"net/http/pprof"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/node/shutdown"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/metrics"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/network"
)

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
		PodLink: network.LinkName, PodLinks: network.LinkPrefix, DataDir: a.cfg.DataDir, Logger: a.log,
	})
	out := []api.Page{
		{Path: metrics.PathNode, Proxied: true, Handler: s.Node()},
		{Path: metrics.PathCAdvisor, Proxied: true, Handler: s.CAdvisor()},
		{Path: metrics.PathCluster, Leader: true, Handler: s.Cluster()},
		{Path: metrics.PathTargets, Leader: true, Handler: s.Targets()},
		{Path: shutdown.Path, Local: true, Handler: shutdown.Handler(func(ctx context.Context, req shutdown.Request, progress func(string)) {
			a.node.Shutdown(ctx, req, progress)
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
