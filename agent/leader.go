package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/certificate"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	clusterobject "github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// leaderDuties combines the services that this node provides while it is the leader.
type leaderDuties struct {
	*api.Server
	*leader.Leader
}

// admitter gives the leader's controllers the API's webhooks. The API is created after the leader.
type admitter struct{ agent *Agent }

func (w admitter) MatchesCreate(obj object.Object) bool {
	return w.agent.api.Webhooks.MatchesCreate(obj)
}

func (w admitter) MutatesCreate(obj object.Object) bool {
	return w.agent.api.Webhooks.MutatesCreate(obj)
}

func (w admitter) AdmitCreate(ctx context.Context, by user.Info, obj object.Object) (object.Object, error) {
	return w.agent.api.Webhooks.AdmitCreate(ctx, by, obj)
}

// throttles returns the throttles that this node applies as the leader.
func (a *Agent) throttles() []backend.Throttle {
	var out []backend.Throttle
	for _, b := range a.leader.Throttles() {
		out = append(out, backend.Throttle(b))
	}
	return append(out, a.api.JoinThrottles()...)
}

// prober probes a node, either directly or through a helper node.
type prober struct{ agent *Agent }

func (p prober) Probe(ctx context.Context, helper, node string, epoch uint64) (skeinv1.ProbeResult, error) {
	addr, ok := p.agent.cluster.Addr(node)
	if !ok {
		return 0, fmt.Errorf("probe node %s: address unknown", node)
	}
	res, err := p.agent.cluster.Client(helper).Probe(ctx, &skeinv1.ProbeRequest{Node: node, Addr: addr.String(), Epoch: epoch})
	return res.GetResult(), err
}

func (p prober) ProbeSelf(ctx context.Context, node string, epoch uint64) skeinv1.ProbeResult {
	addr, ok := p.agent.cluster.Addr(node)
	if !ok {
		return skeinv1.ProbeResult_PROBE_RESULT_UNSPECIFIED
	}
	return p.agent.peers.Probe(ctx, node, addr, epoch)
}

// Answers reports whether a node's agent responds to an RPC from this node.
func (p prober) Answers(ctx context.Context, node string) bool {
	_, err := p.agent.cluster.Client(node).Leader(ctx, &skeinv1.LeaderRequest{})
	return err == nil
}

// routerRetry is the delay between queries of a router that is still starting.
const routerRetry = 50 * time.Millisecond

func (a *Agent) certificateConfig() certificate.Config {
	return certificate.Config{
		Public: a.cfg.PublicCA, AwaitRouter: a.awaitRouter,
		DNS: certificate.DNSConfig{Resolver: net.DefaultResolver, Dial: a.cfg.Host.DialOutward},
		Lookup: func(ctx context.Context, host string) ([]netip.Addr, error) {
			return a.cfg.Host.LookupIP(ctx, "ip", host+".") // the trailing dot disables the host's search domains
		},
	}
}

// awaitRouter waits until a node's router has applied the log up to index and accepts connections.
// One open port is enough, because either port can answer an ACME challenge.
func (a *Agent) awaitRouter(ctx context.Context, node string, index uint64) error {
	problem := errors.New("the router has not applied its configuration")
	for {
		status, err := a.api.RouterOn(ctx, node, &skeinv1.RouterStatusRequest{WaitIndex: index})
		if err != nil {
			return err
		}
		listening := status.GetReady()
		for _, l := range status.GetListeners() {
			listening = listening || l.GetError() == ""
		}
		if listening && status.GetIndex() >= index {
			return nil
		}
		if status.GetMessage() != "" {
			problem = errors.New(status.GetMessage())
		}
		select {
		case <-ctx.Done():
			return problem
		case <-time.After(routerRetry):
		}
	}
}

// scheduledBackups lets the leader run backups through the API server. The indirection is needed
// because the server is created after the leader.
type scheduledBackups struct{ agent *Agent }

func (s scheduledBackups) CreateBackup(ctx context.Context, b *clusterobject.BackupSchedule) (*clusterbackup.Record, *clusterbackup.Contents, error) {
	return s.agent.api.ClusterBackups.CreateBackup(ctx, b)
}

func (s scheduledBackups) PruneBackups(ctx context.Context, b *clusterobject.BackupSchedule, latest string) (*clusterbackup.Pruned, error) {
	return s.agent.api.ClusterBackups.PruneBackups(ctx, b, latest)
}

func (s scheduledBackups) CheckPacks(ctx context.Context, b *clusterobject.BackupSchedule, cursor string, limit time.Duration) (clusterbackup.PackCheck, error) {
	return s.agent.api.ClusterBackups.CheckPacks(ctx, b, cursor, limit)
}

func (s scheduledBackups) LastVerification(ctx context.Context, b *clusterobject.BackupSchedule) (clusterbackup.Verification, error) {
	return s.agent.api.ClusterBackups.LastVerification(ctx, b)
}

// podUsage collects Pod resource usage and Service traffic from nodes for the leader's autoscalers.
type podUsage struct{ agent *Agent }

func (u podUsage) Samples(ctx context.Context, node string, pods []string) ([]*skeinv1.ContainerSample, error) {
	if node == u.agent.cfg.Name {
		return u.agent.node.Samples(ctx, pods...)
	}
	res, err := u.agent.cluster.Inside(node).PodSamples(ctx, &skeinv1.PodSamplesRequest{PodUids: pods})
	if err != nil {
		return nil, err
	}
	return res.GetContainers(), nil
}

func (u podUsage) Traffic(ctx context.Context, node string, services []string) ([]*skeinv1.ServiceTraffic, error) {
	if node == u.agent.cfg.Name {
		return dataPlaneReport{DataPlane: u.agent.dataplane}.Traffic(ctx, services...)
	}
	res, err := u.agent.cluster.Inside(node).ServiceTraffic(ctx, &skeinv1.ServiceTrafficRequest{Services: services})
	if err != nil {
		return nil, err
	}
	return res.GetServices(), nil
}

func (u podUsage) Requests(ctx context.Context, node string, objects []string) (map[string]int64, error) {
	count := activity{agent: u.agent}.RouterRequests
	if node != u.agent.cfg.Name {
		count = u.agent.cluster.Router(node).RouterRequests
	}
	res, err := count(ctx, &skeinv1.RouterRequestsRequest{Objects: objects})
	return res.GetStarted(), err
}

func (u podUsage) OpenByEndpoint(ctx context.Context, node string, addresses []string) (map[string]int64, error) {
	if node == u.agent.cfg.Name {
		return u.agent.dataplane.OpenByEndpoint(ctx, addresses)
	}
	res, err := u.agent.cluster.Inside(node).ServiceTraffic(ctx, &skeinv1.ServiceTrafficRequest{Endpoints: addresses})
	if err != nil {
		return nil, err
	}
	return res.GetOpenByEndpoint(), nil
}

func (a *Agent) actAs(ctx context.Context, s *release.Submitter) (write.Actor, error) {
	return a.api.ActAs(ctx, s)
}
