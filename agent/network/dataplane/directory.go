package dataplane

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// A server is the Service or Pod behind an address.
type server struct {
	namespace, name string
	inProject       bool
}

func (s server) belongsTo(project string) bool { return s.inProject && s.namespace == project }

// describe names one of the server's ports for the user.
func (s server) describe(port uint16) string {
	if s.inProject {
		return fmt.Sprintf("%s:%d in project %s", s.name, port, s.namespace)
	}
	return fmt.Sprintf("%s:%d in namespace %s", s.name, port, s.namespace)
}

// A directory finds the servers in the cluster by address. It lacks the host ports of other nodes, and
// their Pods that no Service selects.
type directory struct {
	servers map[loadbalancer.Frontend]server // a Pod has the protocol Any
	nodes   []netip.Addr
}

// newDirectory indexes the model and the local Pods. The caller holds mu.
func (t *DataPlane) newDirectory() directory {
	d := directory{servers: map[loadbalancer.Frontend]server{}, nodes: t.model.addresses()}
	for _, key := range t.model.all() {
		t.indexService(d, t.model.services[key])
	}

	for _, l := range t.localPods {
		if l.name == "" {
			continue
		}

		owner := server{namespace: l.namespace, name: cmp.Or(l.labels[labelService], l.name), inProject: l.inProject()}
		d.servers[loadbalancer.Frontend{Addr: l.Addr}] = owner
		for f := range l.hostPorts {
			d.servers[f] = owner
		}
	}
	return d
}

func (t *DataPlane) indexService(d directory, s *service) {
	owner := server{namespace: s.Namespace, name: s.Name, inProject: release.InProject(s.Namespace, s.Labels)}
	if owner.inProject { // a Compose service may have several Services
		owner.name = cmp.Or(s.Spec.Selector[labelService], s.Name)
	}
	for f := range s.frontends {
		d.servers[f] = owner
	}

	running, terminating := t.members(s)
	for _, c := range slices.Concat(running, terminating) {
		pod := loadbalancer.Frontend{Addr: c.addr}
		if t.cfg.Ranges.Pods().Contains(c.addr) && !d.servers[pod].inProject {
			d.servers[pod] = owner
		}
	}
}

func (d directory) find(protocol loadbalancer.Protocol, at netip.AddrPort) (_ server, found bool) {
	candidates := []loadbalancer.Frontend{{Addr: at.Addr(), Protocol: protocol, Port: at.Port()}, {Addr: at.Addr()}}
	if slices.Contains(d.nodes, at.Addr()) {
		candidates = append(candidates, loadbalancer.Frontend{Protocol: protocol, Port: at.Port()})
	}

	for _, f := range candidates {
		if s, ok := d.servers[f]; ok {
			return s, true
		}
	}
	return server{}, false
}
