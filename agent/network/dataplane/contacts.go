package dataplane

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// maxServed limits the ports in Contacts.
const maxServed = 256

// Contacts summarizes the present and recent connections of a service's Pods. Both lists are sorted.
type Contacts struct {
	Served    []int32  // TCP ports with clients outside the Pod
	Neighbors []string // servers in the cluster, but outside the project
}

type contactPod struct{ uid, service string }

// Contacts returns those of a project's local Pods, by service. It scans the conntrack table.
func (t *DataPlane) Contacts(namespace string) (map[string]Contacts, error) {
	pods, servers := t.contactPods(namespace)
	if len(pods) == 0 {
		return nil, nil
	}
	flows, err := t.flowsOf(pods)
	if err != nil {
		return nil, err
	}

	out := map[string]Contacts{}
	for _, f := range flows {
		client := f.Client.Addr()
		if client == f.Server.Addr() || !client.Is4() || client.IsLoopback() {
			continue // probes and page requests come from inside the Pod
		}

		if pod, ok := pods[f.Server.Addr()]; ok && f.Protocol == loadbalancer.TCP {
			c := out[pod.service]
			c.Served = insertBounded(c.Served, int32(f.Server.Port()), maxServed)
			out[pod.service] = c
		}

		pod, isClient := pods[client]
		if !isClient {
			continue
		}
		if name := neighborOf(f, namespace, servers); name != "" {
			c := out[pod.service]
			c.Neighbors = insertBounded(c.Neighbors, name, maxServers)
			out[pod.service] = c
		}
	}
	return out, nil
}

func (t *DataPlane) contactPods(namespace string) (map[netip.Addr]contactPod, directory) {
	t.mu.Lock()
	defer t.mu.Unlock()

	pods := map[netip.Addr]contactPod{}
	for uid, l := range t.localPods {
		if l.namespace == namespace && l.inProject() {
			pods[l.Addr] = contactPod{uid: uid, service: l.labels[labelService]}
		}
	}
	return pods, t.newDirectory()
}

// flowsOf returns the tracked connections of Pods, and those that only their sockets show. The kernel stops
// tracking a connection that is idle for days, or when another program flushes the table.
func (t *DataPlane) flowsOf(pods map[netip.Addr]contactPod) ([]loadbalancer.Flow, error) {
	sockets := t.socketFlows(pods) // first, so that a new connection does not seem untracked
	flows, err := t.cfg.Table.Flows(slices.Collect(maps.Keys(pods)))
	if err != nil {
		return nil, err
	}

	for _, f := range flows { // they have the real addresses
		delete(sockets, network.Connection{Local: f.Server, Remote: f.SeenAs})
		delete(sockets, network.Connection{Local: f.Client, Remote: f.Dialed})
	}
	return slices.AppendSeq(flows, maps.Values(sockets)), nil
}

func (t *DataPlane) socketFlows(pods map[netip.Addr]contactPod) map[network.Connection]loadbalancer.Flow {
	out := map[network.Connection]loadbalancer.Flow{}
	if t.cfg.Sockets == nil {
		return out
	}

	for _, pod := range pods {
		incoming, outgoing, err := t.cfg.Sockets(pod.uid)
		if err != nil { // the Pod may be ending
			t.log.Debug("cannot list the sockets of a Pod", "uid", pod.uid, "err", err)
			continue
		}

		for _, c := range incoming {
			out[c] = loadbalancer.Flow{Protocol: loadbalancer.TCP, Client: c.Remote, Server: c.Local}
		}
		for _, c := range outgoing {
			out[c] = loadbalancer.Flow{Protocol: loadbalancer.TCP, Client: c.Local, Server: c.Remote}
		}
	}
	return out
}

// neighborOf names the server of a flow if it is in the cluster, but outside the project. It prefers the
// dialed address, which also names a blocked connection.
func neighborOf(f loadbalancer.Flow, project string, servers directory) string {
	for _, at := range []netip.AddrPort{f.Dialed, f.Server} {
		owner, found := servers.find(f.Protocol, at)
		if found && !owner.belongsTo(project) {
			return owner.describe(at.Port())
		}
	}
	return ""
}

// insertBounded adds a value to a sorted set, and keeps the lowest values.
func insertBounded[T int32 | string](set []T, value T, limit int) []T {
	if i, found := slices.BinarySearch(set, value); !found {
		set = slices.Insert(set, i, value)
	}
	return set[:min(len(set), limit)]
}
