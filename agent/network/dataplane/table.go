package dataplane

import (
	"context"
	"maps"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

// initialize writes the full state for the first time. It is retried until it succeeds.
func (t *DataPlane) initialize(ctx context.Context) {
	t.setOverlay(ctx)
	if !t.writeTable(ctx) {
		return
	}

	t.initialized = true
	t.updateTopology()
	close(t.ready)
}

// writeTable writes the whole table and acknowledges the model's index. It reports whether it succeeded.
func (t *DataPlane) writeTable(ctx context.Context) bool {
	t.tableErr = t.adoptClosed()
	if t.tableErr == nil {
		t.tableErr = t.setTable(ctx)
	}

	if t.tableErr != nil {
		if ctx.Err() == nil {
			t.log.Error("failed to write Service table", "err", t.tableErr)
		}
		return false
	}
	t.acks.reached(t.index)
	return true
}

// setTable computes and writes the table, the DNS records and the relay's ports.
func (t *DataPlane) setTable(ctx context.Context) error {
	maps.DeleteFunc(t.demands, func(key state.Key, _ *demand) bool { return t.model.services[key] == nil })
	t.peers = t.returnPeers()
	t.tunnels = t.tunneled()
	cfg := loadbalancer.Config{
		Pods: t.cfg.Ranges.Pods(), Services: t.cfg.Ranges.Services(), Resolver: Resolver, ResolverPort: ResolverPort, Tunnel: object.TunnelPort, TunnelID: t.cfg.Network, TunnelLink: overlay.VXLANLink, Tunneled: t.tunnels,
		EncryptedLink: t.encryptedLink(), Nodes: t.model.addresses(), LocalPods: t.pods(), Policy: t.policy(), Peers: t.peers, Floating: t.model.floating(), Frontends: map[loadbalancer.Frontend]loadbalancer.Service{},
		Aliases: t.aliases(), Router: routernet.LocalAddr, RouterSource: t.model.routerSource(), AgentPort: t.cfg.Port, AgentFloating: t.model.apiFloating(),
	}
	cfg.Subnets = t.subnets(cfg.Aliases)
	cfg.PublishedOnly = t.cfg.Mode != overlay.Direct
	if t.cfg.Relay != nil {
		cfg.Relay = loadbalancer.Relay{User: network.RelayUser(), Held: RelayAddr}
	}
	t.routerFrontends = t.model.routerFrontends()
	maps.Copy(cfg.Frontends, t.routerFrontends)
	names := map[string]dns.Entry{}
	for _, key := range t.model.all() {
		s := t.model.services[key]
		frontends := t.effectiveFrontends(s)
		maps.Copy(cfg.Frontends, frontends)
		t.retargetChanged(s, frontends) // the previous agent may have had other targets
		s.frontends = frontends
		names[key.String()] = t.entry(s)
	}
	for f, svc := range t.hostPorts() {
		cfg.Frontends[f] = svc
		t.retarget(f, endpointAddrs(svc))
	}
	t.addProbeService(cfg.Frontends)
	t.cfg.Names.Set(names)
	t.cfg.Names.SetClients(t.dnsClients())
	cfg.Closures = t.syncClosures()
	if err := t.cfg.Table.Set(ctx, cfg); err != nil {
		return err
	}
	t.updateRelay()
	return nil
}

// change recomputes the given Services, adds the differences to change and applies it.
func (t *DataPlane) change(ctx context.Context, change *loadbalancer.Change, services []state.Key) {
	t.touchBackends(services...)
	put := map[string]dns.Entry{}
	var deleted []string
	if change.Put == nil {
		change.Put = map[loadbalancer.Frontend]loadbalancer.Service{}
	}
	if change.Aliases == nil && t.affectsAliases(services) {
		t.setAliases(change)
	}
	for _, key := range services {
		s := t.model.services[key]
		if s == nil {
			for f := range t.model.deletedFrontends[key] {
				change.Delete = append(change.Delete, f)
			}
			delete(t.model.deletedFrontends, key)
			delete(t.demands, key)
			deleted = append(deleted, key.String())
			continue
		}
		frontends := t.effectiveFrontends(s)
		for f := range s.frontends {
			if _, ok := frontends[f]; !ok {
				change.Delete = append(change.Delete, f)
			}
		}
		for f, svc := range frontends {
			change.Put[f] = svc
		}
		t.retargetChanged(s, frontends)
		s.frontends = frontends
		put[key.String()] = t.entry(s)
	}
	t.preferHostPorts(change)
	for f := range change.Put { // a frontend may have moved from one Service to another
		change.Delete = remove(change.Delete, f)
	}
	for _, f := range change.Delete {
		t.retarget(f, nil)
	}
	if len(put)+len(deleted) > 0 {
		t.cfg.Names.Apply(put, deleted)
	}
	if len(change.Put)+len(change.Delete) == 0 && change.Nodes == nil && change.Tunneled == nil && change.LocalPods == nil && change.Policy == nil && change.Peers == nil && change.Floating == nil && change.Aliases == nil && !t.hasClosures() {
		return
	}
	if err := t.apply(ctx, change); err != nil && ctx.Err() == nil {
		t.log.Error("failed to update Service table", "err", err)
	}
}

// apply writes a change to the table, and updates the relay.
func (t *DataPlane) apply(ctx context.Context, change *loadbalancer.Change) error {
	if t.hasClosures() {
		change.Closures = new(t.syncClosures())
	}

	err := t.cfg.Table.Apply(ctx, *change)
	switch {
	case err == nil:
		t.updateRelay()
	case t.tableErr == nil:
		t.tableErr = err
		t.tableFailed.Notify()
	}
	return err
}

func remove(list []loadbalancer.Frontend, f loadbalancer.Frontend) []loadbalancer.Frontend {
	for i, item := range list {
		if item == f {
			return append(list[:i], list[i+1:]...)
		}
	}
	return list
}
