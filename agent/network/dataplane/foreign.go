package dataplane

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const (
	// foreignInterval is how often the node looks for foreign connections.
	foreignInterval = 10 * time.Second
	// foreignRepeat is the time after which it reports one again.
	foreignRepeat = time.Hour
	// maxForeign limits those that it remembers.
	maxForeign = 4096
)

// A ForeignConnection leads to a Pod of a project from a Pod that isolation does not admit.
type ForeignConnection struct {
	Namespace, Service string
	Protocol           loadbalancer.Protocol
	Port               uint16

	Client                      netip.Addr
	ClientNamespace, ClientName string // empty unless it is a local Pod
	Refused                     bool
}

// A foreignLog has the foreign connections that the node has seen. The DataPlane's mu guards it.
type foreignLog struct {
	pending  map[ForeignConnection]bool
	reported map[ForeignConnection]time.Time
}

// takeDenied moves the kernel's notes to the log. It must run before a Pod's address is forgotten. The caller
// holds mu.
func (t *DataPlane) takeDenied() error {
	if len(t.applied.Watched) == 0 {
		return nil
	}
	denied, err := t.cfg.Table.TakeDenied()
	if err != nil {
		return err
	}

	for _, c := range t.foreignAmong(denied) {
		if time.Since(t.foreign.reported[c]) > foreignRepeat && len(t.foreign.pending) < maxForeign {
			t.foreign.pending[c] = true
		}
	}
	return nil
}

// foreignAmong returns the connections that are not admitted now. A new Pod's first packet may arrive before
// the news that it is on a network.
func (t *DataPlane) foreignAmong(list []loadbalancer.Denied) []ForeignConnection {
	if len(list) == 0 {
		return nil
	}
	pods := map[netip.Addr]localPod{}
	for _, l := range t.localPods {
		pods[l.Addr] = l
	}

	var out []ForeignConnection
	for _, d := range list {
		server := pods[d.Server.Addr()]
		watched := server.isMember() && slices.Contains(t.applied.Watched, server.Addr)
		if !watched || t.applied.Ingress[server.Addr].Allows(d.Client, d.Protocol, d.Server.Port()) {
			continue
		}

		client := pods[d.Client]
		out = append(out, ForeignConnection{
			Namespace: server.namespace, Service: server.labels[labelService], Protocol: d.Protocol, Port: d.Server.Port(),
			Client: d.Client, ClientNamespace: client.namespace, ClientName: client.workload,
			Refused: !slices.Contains(t.applied.Lenient, server.Addr),
		})
	}
	return out
}

// reportForeign sends the leader the foreign connections until ctx is canceled.
func (t *DataPlane) reportForeign(ctx context.Context) error {
	for t.cfg.ReportForeign != nil && pause(ctx, foreignInterval) {
		t.mu.Lock()
		err := t.takeDenied()
		list := slices.Collect(maps.Keys(t.foreign.pending))
		t.mu.Unlock()

		if err == nil && len(list) > 0 {
			err = t.sendForeign(ctx, list)
		}
		if err != nil {
			t.log.Debug("failed to report connections between projects", "err", err)
		}
	}
	return nil
}

func (t *DataPlane) sendForeign(ctx context.Context, list []ForeignConnection) error {
	ctx, cancel := context.WithTimeout(ctx, foreignInterval)
	defer cancel()
	if err := t.cfg.ReportForeign(ctx, list); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.foreign.reported, func(_ ForeignConnection, at time.Time) bool { return time.Since(at) > foreignRepeat })
	for _, c := range list {
		delete(t.foreign.pending, c)
		if len(t.foreign.reported) < maxForeign {
			t.foreign.reported[c] = time.Now()
		}
	}
	return nil
}

// ForeignConnections returns the foreign connections to a namespace that are still open, or that the leader
// has not received yet. The open ones may be older than the node's notes.
func (t *DataPlane) ForeignConnections(namespace string) ([]ForeignConnection, error) {
	t.mu.Lock()
	servers := t.localMembers(namespace)
	t.mu.Unlock()

	flows, err := t.cfg.Table.Flows(servers)
	if err != nil {
		return nil, err
	}
	var open []loadbalancer.Denied
	for _, f := range flows {
		if slices.Contains(servers, f.Server.Addr()) && t.cfg.Ranges.Pods().Contains(f.Client.Addr()) {
			open = append(open, loadbalancer.Denied{Client: f.Client.Addr(), Protocol: f.Protocol, Server: f.Server})
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.takeDenied(); err != nil {
		return nil, err
	}
	all := maps.Clone(t.foreign.pending)
	for _, c := range t.foreignAmong(open) {
		all[c] = true
	}
	maps.DeleteFunc(all, func(c ForeignConnection, _ bool) bool { return c.Namespace != namespace })
	return slices.Collect(maps.Keys(all)), nil
}
