// Package activity measures the connections and requests that pass through a node. The leader uses
// them to put idle workloads to sleep, to scale others, and to close a project for a trial.
package activity

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/network/dataplane"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Config configures a Meter.
type Config struct {
	Node      string
	Epoch     uint64 // distinguishes the counters of different agent processes
	DataPlane *dataplane.DataPlane
	// RouterStats returns the router's counters, which are empty if no router is running.
	RouterStats func(context.Context) (routestats.Stats, error)
	// SyncRouter returns once the router has applied the node's local state.
	SyncRouter func(context.Context) error
	// SaveState writes the node's local state to its disk.
	SaveState func() error
	// Peer returns the client of another node.
	Peer func(node string) skeinv1connect.RouterPeerServiceClient
}

// A Meter measures the traffic of one node.
type Meter struct{ cfg Config }

// New returns a Meter.
func New(cfg Config) *Meter { return &Meter{cfg: cfg} }

// activityTimeout bounds the wait for ServiceActivityRequest.WaitIndex.
const activityTimeout = 5 * time.Second

const (
	// closureTimeout bounds one call of AwaitClosure. The leader repeats it.
	closureTimeout = 15 * time.Second
	// drainInterval is the time between counts of a held project's running requests.
	drainInterval = 20 * time.Millisecond
)

// backendsByService sums the counters of each Service's ports, by NAMESPACE/NAME.
func backendsByService(stats *routestats.Stats) map[string]routestats.Backend {
	out := map[string]routestats.Backend{}
	for key, b := range stats.Backends {
		service, _, _ := strings.Cut(key, ":")
		sum := out[service]
		sum.Requests += b.Requests
		sum.Active += b.Active
		if b.LastUsed.After(sum.LastUsed) {
			sum.LastUsed = b.LastUsed
		}
		out[service] = sum
	}
	return out
}

// RouterRequests counts the requests that this node's router has started for Services and routes.
func (m *Meter) RouterRequests(ctx context.Context, req *skeinv1.RouterRequestsRequest) (*skeinv1.RouterRequestsResponse, error) {
	stats, err := m.cfg.RouterStats(ctx)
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
		out.Started[name] = int64(all[name])
	}
	return out, nil
}

// ServiceActivity returns the use of Services through this node.
func (m *Meter) ServiceActivity(ctx context.Context, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, activityTimeout)
	defer cancel()
	if index := req.GetWaitIndex(); index > 0 {
		if err := m.cfg.DataPlane.AwaitIndex(ctx, index); err != nil {
			return nil, fmt.Errorf("wait for Service changes: %w", err)
		}
		if err := m.cfg.SyncRouter(ctx); err != nil {
			return nil, fmt.Errorf("wait for the router: %w", err)
		}
	}
	if err := m.cfg.DataPlane.HoldError(); err != nil {
		return nil, err
	}
	connections, err := m.cfg.DataPlane.Traffic(ctx)
	if err != nil {
		return nil, fmt.Errorf("count connections: %w", err)
	}
	stats, err := m.cfg.RouterStats(ctx)
	if err != nil {
		return nil, fmt.Errorf("count requests: %w", err)
	}
	requests := backendsByService(&stats)
	out := &skeinv1.ServiceActivityResponse{Services: map[string]*skeinv1.ServiceActivity{}}
	for _, service := range req.GetServices() {
		namespace, name, _ := strings.Cut(service, "/")
		c := connections[state.Key{Kind: object.KindService, Namespace: namespace, Name: name}]
		r := requests[service]
		out.Services[service] = &skeinv1.ServiceActivity{
			Revision: fmt.Sprint(m.cfg.Epoch, c.Total, c.Open, stats.Started.Unix(), r.Requests, r.LastUsed.UnixMicro()),
			Open:     int64(c.Open) + r.Active,
		}
	}
	return out, nil
}

// Activity calls ServiceActivity on any node, including this one.
func (m *Meter) Activity(ctx context.Context, node string, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	if node == m.cfg.Node {
		return m.ServiceActivity(ctx, req)
	}
	return m.cfg.Peer(node).ServiceActivity(ctx, req)
}

// AwaitClosure returns once this node has reached a step in closing or opening a project.
func (m *Meter) AwaitClosure(ctx context.Context, req *skeinv1.AwaitClosureRequest) error {
	ctx, cancel := context.WithTimeout(ctx, closureTimeout)
	defer cancel()

	switch req.GetStep() {
	case skeinv1.AwaitClosureRequest_STEP_ENFORCED:
		return m.confirmClosure(ctx, req.GetVersion())
	case skeinv1.AwaitClosureRequest_STEP_DRAINED:
		return m.drainProject(ctx, req.GetNamespace())
	case skeinv1.AwaitClosureRequest_STEP_OPEN:
		return m.cfg.DataPlane.AwaitOpen(ctx, req.GetNamespace())
	case skeinv1.AwaitClosureRequest_STEP_UNSPECIFIED:
	}
	return fmt.Errorf("unknown step %d", req.GetStep())
}

func (m *Meter) confirmClosure(ctx context.Context, version uint64) error {
	if err := m.cfg.DataPlane.AwaitIndex(ctx, version); err != nil {
		return err
	}
	if err := m.cfg.SyncRouter(ctx); err != nil {
		return fmt.Errorf("wait for the router: %w", err)
	}

	// After a reboot without a leader, an older state would start the earlier version, and leave it open.
	if err := m.cfg.SaveState(); err != nil {
		return fmt.Errorf("save the local state: %w", err)
	}
	return nil
}

// drainProject waits until the router's only requests for a held project are waiting ones and streams.
func (m *Meter) drainProject(ctx context.Context, namespace string) error {
	for {
		stats, err := m.cfg.RouterStats(ctx)
		if err != nil {
			return fmt.Errorf("count requests: %w", err)
		}

		running := slices.ContainsFunc(m.cfg.DataPlane.HeldBackends(namespace), func(key string) bool {
			b := stats.Backends[key]
			return b.Active > b.Waiting+b.Streams
		})
		if !running {
			return nil
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(drainInterval):
		}
	}
}

// AwaitClosureOn calls AwaitClosure on any node, including this one.
func (m *Meter) AwaitClosureOn(ctx context.Context, node string, req *skeinv1.AwaitClosureRequest) error {
	if node == m.cfg.Node {
		return m.AwaitClosure(ctx, req)
	}
	_, err := m.cfg.Peer(node).AwaitClosure(ctx, req)
	return err
}

// AwaitOpenOn returns once a node has opened a project.
func (m *Meter) AwaitOpenOn(ctx context.Context, node, namespace string) error {
	return m.AwaitClosureOn(ctx, node, &skeinv1.AwaitClosureRequest{Namespace: namespace, Step: skeinv1.AwaitClosureRequest_STEP_OPEN})
}
