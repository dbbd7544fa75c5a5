package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router/process"
)

// activityTimeout bounds the wait for ServiceActivityRequest.WaitIndex.
const activityTimeout = 5 * time.Second

// activity measures the use of Services and Ingresses through this node, and wakes their workloads.
// It implements backend.Activity.
type activity struct {
	agent *Agent
	epoch uint64 // distinguishes the counters of different agent processes
}

// routerStats returns the router's counters, which are empty if no router is running.
func (a *Agent) routerStats(ctx context.Context) (routestats.Stats, error) {
	stats, err := a.router.Stats(ctx)
	if errors.Is(err, process.ErrNotRunning) {
		return routestats.Stats{}, nil
	}
	return stats, err
}

// backendsByService sums the counters of each Service's ports, by NAMESPACE/NAME.
func backendsByService(stats *routestats.Stats) map[string]routestats.Backend {
	out := map[string]routestats.Backend{}
	for key, b := range stats.Backends {
		service, _, _ := strings.Cut(key, ":")
		sum := out[service]
		sum.Requests, sum.Active = sum.Requests+b.Requests, sum.Active+b.Active
		if b.LastUsed.After(sum.LastUsed) {
			sum.LastUsed = b.LastUsed
		}
		out[service] = sum
	}
	return out
}

func (v activity) RouterRequests(ctx context.Context, req *skeinv1.RouterRequestsRequest) (*skeinv1.RouterRequestsResponse, error) {
	stats, err := v.agent.routerStats(ctx)
	if err != nil {
		return nil, err
	}
	all := map[string]uint64{}
	for i := range stats.Routes {
		r := &stats.Routes[i]
		all[r.Namespace+"/"+cmp.Or(r.Kind, object.KindIngress)+"/"+r.Ingress] += r.Started()
	}
	for service, b := range backendsByService(&stats) {
		all[strings.Replace(service, "/", "/"+object.KindService+"/", 1)] = b.Requests
	}
	out := &skeinv1.RouterRequestsResponse{Started: map[string]int64{}}
	for _, name := range req.GetObjects() {
		out.Started[name] = int64(all[name]) //nolint:gosec // a count
	}
	return out, nil
}

func (v activity) ServiceActivity(ctx context.Context, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	a := v.agent
	ctx, cancel := context.WithTimeout(ctx, activityTimeout)
	defer cancel()
	if index := req.GetWaitIndex(); index > 0 {
		if err := a.dataplane.AwaitIndex(ctx, index); err != nil {
			return nil, fmt.Errorf("wait for Service changes: %w", err)
		}
		a.routing.Sync(ctx)
	}
	if err := a.dataplane.HoldError(); err != nil {
		return nil, err
	}
	connections, err := a.dataplane.Traffic(ctx)
	if err != nil {
		return nil, fmt.Errorf("count connections: %w", err)
	}
	stats, err := a.routerStats(ctx)
	if err != nil {
		return nil, fmt.Errorf("count requests: %w", err)
	}
	requests, out := backendsByService(&stats), &skeinv1.ServiceActivityResponse{Services: map[string]*skeinv1.ServiceActivity{}}
	for _, service := range req.GetServices() {
		namespace, name, _ := strings.Cut(service, "/")
		c, r := connections[state.Key{Kind: object.KindService, Namespace: namespace, Name: name}], requests[service]
		out.Services[service] = &skeinv1.ServiceActivity{
			Revision: fmt.Sprint(v.epoch, c.Total, c.Open, stats.Started.Unix(), r.Requests, r.LastUsed.UnixMicro()),
			Open:     int64(c.Open) + r.Active, //nolint:gosec // a count
		}
	}
	return out, nil
}

func (v activity) WakeService(ctx context.Context, req *skeinv1.WakeServiceRequest) (*skeinv1.WakeServiceResponse, error) {
	key := state.Key{Kind: object.KindService, Namespace: req.GetNamespace(), Name: req.GetName()}
	return &skeinv1.WakeServiceResponse{}, v.agent.leader.Wake(ctx, key)
}

// Activity implements sleep.Sampler.
func (v activity) Activity(ctx context.Context, node string, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	if node == v.agent.cfg.Name {
		return v.ServiceActivity(ctx, req)
	}
	return v.agent.cluster.Router(node).ServiceActivity(ctx, req)
}

// wake asks the leader to start the sleeping workloads of a Service.
func (a *Agent) wake(ctx context.Context, service state.Key) error {
	switch leader := a.cluster.Leader(); leader {
	case "":
		return cluster.ErrNoLeader
	case a.cfg.Name:
		return a.leader.Wake(ctx, service)
	default:
		_, err := a.cluster.Router(leader).WakeService(ctx, &skeinv1.WakeServiceRequest{Namespace: service.Namespace, Name: service.Name})
		return err
	}
}

// connectTo opens a TCP connection and closes it.
func connectTo(ctx context.Context, at netip.AddrPort) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp4", at.String())
	if err != nil {
		return err
	}
	return conn.Close()
}
