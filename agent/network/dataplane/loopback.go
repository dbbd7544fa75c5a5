package dataplane

import (
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// The clients of a moved service's loopback ports, such as a proxy, are programs of the node from which it has
// moved. That node therefore keeps the ports open after a failover.

// addLoopbackPorts adds the loopback ports of a service whose Pods are all on other nodes. A local Pod has them
// as host ports.
func (t *DataPlane) addLoopbackPorts(out map[loadbalancer.Frontend]loadbalancer.Service, s *service, targets []candidate) {
	isLocal := func(c candidate) bool { return nodeName(c.Endpoint) == t.cfg.Node }
	if t.model.origin(s.Namespace).Node != t.cfg.Node || len(targets) == 0 || slices.ContainsFunc(targets, isLocal) {
		return
	}

	for _, p := range s.loopback {
		svc := loadbalancer.Service{Relayed: true}
		for _, c := range targets {
			svc.Endpoints = append(svc.Endpoints, netip.AddrPortFrom(c.addr, p.Target))
		}
		slices.SortFunc(svc.Endpoints, netip.AddrPort.Compare)
		out[loadbalancer.Frontend{Addr: p.Addr.Addr(), Protocol: toProtocol(corev1.Protocol(p.Protocol)), Port: p.Addr.Port()}] = svc
	}
}

// preferHostPorts keeps a change of Services from taking a local Pod's loopback port. The caller holds mu.
func (t *DataPlane) preferHostPorts(change *loadbalancer.Change) {
	changed := slices.AppendSeq(slices.Clone(change.Delete), maps.Keys(change.Put))
	changed = slices.DeleteFunc(changed, func(f loadbalancer.Frontend) bool { return !f.Addr.IsLoopback() })
	if len(changed) == 0 {
		return
	}

	ports := t.hostPorts()
	for _, f := range changed {
		if svc, exists := ports[f]; exists && len(svc.Endpoints) > 0 {
			change.Put[f] = svc
		}
	}
}
