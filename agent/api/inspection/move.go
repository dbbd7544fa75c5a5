package inspection

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Move examines a project on either side of its move from Docker. It sends the same requests to both,
// and so ignores skein's router. It implements checks.Inspector.
type Move struct {
	Server *Server

	// InDocker selects the side. The following fields apply only to Docker.
	InDocker bool
	// Containers stand for Docker's containers. Their node must know their UIDs.
	Containers []*corev1.Pod
	// ProxyPorts has, by service, the ports on which the user's proxy serves Hosts.
	ProxyPorts map[string][]ProxyPort
	Hosts      []string
}

// A ProxyPort is a port of a container that routes requests by their host name.
type ProxyPort struct {
	Port int32
	TLS  bool
}

// Ports is like Server.Ports.
func (m *Move) Ports(ctx context.Context, namespace string) (release.OpenPorts, error) {
	pods, err := m.Pods(namespace)
	if err != nil {
		return release.OpenPorts{}, err
	}
	return m.Server.commonPorts(ctx, pods)
}

// Pages is like Server.Pages. After a baseline, it requests exactly the pages of that baseline.
func (m *Move) Pages(ctx context.Context, namespace string, query release.PageQuery) ([]release.Page, error) {
	pods, err := m.Pods(namespace)
	if err != nil {
		return nil, err
	}
	if query.Baseline != nil {
		return m.Server.requestPages(ctx, pagesOfBaseline(pods, query.Baseline), query)
	}

	own := listeningPages(pods, nil, query)
	own = own[:min(len(own), maxPages)]
	proxied := slices.DeleteFunc(m.proxiedPages(pods, query.Open), func(page frontPage) bool {
		return slices.ContainsFunc(own, func(other frontPage) bool { return other.address == page.address })
	})
	return m.Server.requestPages(ctx, append(own, proxied[:min(len(proxied), maxPages)]...), query)
}

// proxiedPages returns the front page of each host on each open port of a proxy.
func (m *Move) proxiedPages(pods []*corev1.Pod, open map[string][]int32) (pages []frontPage) {
	for _, host := range m.Hosts {
		for _, service := range slices.Sorted(maps.Keys(m.ProxyPorts)) {
			for _, port := range m.ProxyPorts[service] {
				if slices.Contains(open[service], port.Port) {
					page := directPage(unroutedEndpoints(pods, nil, service, port.Port), host)
					page.tls = port.TLS
					pages = append(pages, page)
				}
			}
		}
	}
	return pages
}

func pagesOfBaseline(pods []*corev1.Pod, baseline *release.Inspection) (pages []frontPage) {
	for _, before := range baseline.Pages {
		endpoints := unroutedEndpoints(pods, nil, before.Service, before.Port)
		if len(endpoints) == 0 {
			continue
		}

		host, _, isNamed := strings.Cut(before.Address, "/ on ")
		if !isNamed {
			host = ""
		}
		page := directPage(endpoints, host)
		page.tls = before.TLS
		pages = append(pages, page)
	}
	return pages
}

// Activity is like Server.Activity. That of Docker's containers is unknown.
func (m *Move) Activity(ctx context.Context, namespace string) (release.ProjectActivity, error) {
	if m.InDocker {
		return release.ProjectActivity{}, nil
	}
	return m.Server.Activity(ctx, namespace)
}

// A Connection is an established TCP connection that a service has opened.
type Connection struct {
	Service       string
	Local, Remote netip.AddrPort
}

// Connections lists the connections of a project. It omits the services on the host's network.
func (m *Move) Connections(ctx context.Context, namespace string) (list []Connection, _ error) {
	pods, err := m.Pods(namespace)
	if err != nil {
		return nil, err
	}

	byNode := map[string]map[string]string{} // services by UID
	for _, pod := range slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return pod.Spec.HostNetwork }) {
		if byNode[pod.Spec.NodeName] == nil {
			byNode[pod.Spec.NodeName] = map[string]string{}
		}
		byNode[pod.Spec.NodeName][string(pod.UID)] = serviceOf(pod)
	}

	for node, services := range byNode {
		response, err := m.Server.node(node).OpenPorts(ctx, &skeinv1.OpenPortsRequest{PodUids: slices.Collect(maps.Keys(services)), Connections: true})
		if err != nil {
			return nil, m.Server.nodeError(node, err)
		}
		for uid, ports := range response.GetPods() {
			for _, c := range ports.GetConnections() {
				local, _ := netip.ParseAddrPort(c.GetLocal()) // an invalid address matches nothing
				remote, _ := netip.ParseAddrPort(c.GetRemote())
				list = append(list, Connection{Service: services[uid], Local: local, Remote: remote})
			}
		}
	}
	return list, nil
}

// ProbeHost reports for each IP:PORT whether a connection from a node's host succeeds. The result is empty
// if that node does not use Docker.
func (m *Move) ProbeHost(ctx context.Context, node string, addresses []string) (map[string]bool, error) {
	if len(addresses) == 0 {
		return nil, nil
	}
	response, err := m.Server.node(node).OpenPorts(ctx, &skeinv1.OpenPortsRequest{HostProbes: addresses})
	if err != nil {
		return nil, m.Server.nodeError(node, err)
	}
	return response.GetHostAccepts(), nil
}

// Pods returns the running Pods of a project on the selected side.
func (m *Move) Pods(namespace string) ([]*corev1.Pod, error) {
	if m.InDocker {
		return slices.Clone(m.Containers), nil
	}
	return m.Server.runningPods(namespace)
}
