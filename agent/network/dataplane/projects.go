package dataplane

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// addressTimeout limits how long a Pod waits for the leader to allocate its service's addresses.
const addressTimeout = 10 * time.Second

// putProject updates the ProjectNetwork of a namespace, or deletes it if p is nil.
func (m *model) putProject(namespace string, p *projectnetwork.ProjectNetwork, n *modelDiff, touched map[state.Key]bool) {
	if p == nil {
		delete(m.projects, namespace)
	} else {
		m.projects[namespace] = p
	}

	n.projects = true
	for key := range m.services {
		if key.Namespace == namespace {
			touched[key] = true
		}
	}
}

// putDockerNetwork updates a DockerNetwork, or deletes it if d is nil.
func (m *model) putDockerNetwork(name string, d *projectnetwork.DockerNetwork, n *modelDiff) {
	if d == nil {
		delete(m.dockerNetworks, name)
	} else {
		m.dockerNetworks[name] = d
	}
	n.projects = true
}

// origin returns what the move of a namespace's project has read from Docker's host. It is empty for any
// other namespace.
func (m *model) origin(namespace string) composenet.Origin {
	if p := m.projects[namespace]; p != nil && p.Spec.Origin != nil {
		return *p.Spec.Origin
	}
	return composenet.Origin{}
}

// A member is a Pod on Compose networks.
type member struct {
	addr               netip.Addr
	namespace, service string
	networks           []string
}

func (l localPod) isMember() bool { return l.inProject() && len(l.networks) > 0 }

func (l localPod) member() member {
	return member{addr: l.Addr, namespace: l.namespace, service: l.labels[labelService], networks: l.networks}
}

// A roster has the Pods on each Compose network.
type roster map[string][]member

// roster lists the Pods of all nodes. The caller holds mu.
func (t *DataPlane) roster() roster {
	out := roster{}
	add := func(m member) {
		for _, network := range m.networks {
			out[network] = append(out[network], m)
		}
	}

	for _, l := range t.localPods {
		if l.isMember() {
			add(l.member())
		}
	}
	for namespace, p := range t.model.projects {
		for _, group := range p.Status.Members {
			for _, addr := range group.Pods {
				if !t.model.isOwnAddress(addr) { // this node may have given it to another Pod since
					add(member{addr: addr, namespace: namespace, service: group.Service, networks: group.Networks})
				}
			}
		}
	}
	return out
}

// on returns the sorted addresses of the Pods on any of the networks.
func (r roster) on(networks []string) []netip.Addr {
	var out []netip.Addr
	for _, network := range networks {
		for _, m := range r[network] {
			out = append(out, m.addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// isOwnAddress reports whether an address is in one of this node's blocks.
func (m *model) isOwnAddress(addr netip.Addr) bool {
	return slices.ContainsFunc(m.nodes[m.self].blocks, func(block netip.Prefix) bool { return block.Contains(addr) })
}

// awaitProject returns nil once the ProjectNetwork of a Pod, if any, is in effect and has the Pod's addresses.
// The node receives it before the Pod, but processes both independently.
func (t *DataPlane) awaitProject(ctx context.Context, l localPod) error {
	row, exists := t.cfg.Replica.Store().Get(object.ProjectNetworkKey(l.namespace))
	if !exists || !l.isMember() {
		return nil
	}
	if err := t.AwaitIndex(ctx, row.Version); err != nil {
		return fmt.Errorf("isolate the project: %w", err)
	}

	wait, cancel := context.WithTimeout(ctx, addressTimeout)
	defer cancel()
	var lacking string
	err := t.await(wait, func() bool {
		lacking = t.model.networkWithoutAddress(l.member())
		return lacking == ""
	})
	if err != nil && wait.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("the service has no address on the network %s: its subnet is full, or the cluster has no leader", lacking)
	}
	return err
}

// changeProjects adds the effects of the projects' records to change, except for the policies and Services.
// The caller holds mu.
func (t *DataPlane) changeProjects(change *loadbalancer.Change) {
	t.setAliases(change)
	t.cfg.Names.SetClients(t.dnsClients())
	maps.Copy(change.Put, t.hostPorts())
}
