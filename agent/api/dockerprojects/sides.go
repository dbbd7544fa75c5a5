package dockerprojects

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/composename"
	"github.com/skein-dev/skein/internal/project/discovery"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// connectionAge separates the two samples of Docker's connections. A program need not repeat a shorter one.
	connectionAge = 500 * time.Millisecond
	maxProbes     = 512 // of one project
	maxLinks      = 256
	// sidesTimeout covers maxProbes that all time out.
	sidesTimeout = 10 * time.Second

	routerLabel = "skein.dev/host"
)

// A baseline is what a record stores about a project in Docker. Version 0.7.0 stored only the Inspection.
type baseline struct {
	release.Inspection
	// HostAccepts reports for some addresses of the server, as IP:PORT, whether they accepted connections.
	HostAccepts map[string]bool `json:"hostAccepts,omitempty"`
	Links       []link          `json:"links,omitempty"`
}

// A link is a port to which a service had a lasting connection.
type link struct {
	Client    string       `json:"client"`
	Server    string       `json:"server"` // for messages
	Port      uint16       `json:"port"`
	Addresses []netip.Addr `json:"addresses"` // of the server, on all its networks
}

func (l link) matches(c inspection.Connection) bool {
	return c.Service == l.Client && c.Remote.Port() == l.Port && slices.Contains(l.Addresses, c.Remote.Addr())
}

// lastingConnections returns the connections that two samples share.
func lastingConnections(ctx context.Context, move *inspection.Move, namespace string) ([]inspection.Connection, error) {
	ctx, cancel := context.WithTimeout(ctx, sidesTimeout)
	defer cancel()

	first, err := move.Connections(ctx, namespace)
	if err != nil || len(first) == 0 {
		return nil, err
	}
	select {
	case <-time.After(connectionAge):
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	second, err := move.Connections(ctx, namespace)
	return slices.DeleteFunc(second, func(c inspection.Connection) bool { return !slices.Contains(first, c) }), err
}

// linksOf names the servers of a project's connections. group has the containers by namespace. It omits
// connections that leave the host.
func linksOf(namespace string, connections []inspection.Connection, group map[string][]*skeinv1.DockerContainer) (links []link) {
	servers := map[string][]netip.Addr{}
	add := func(name string, addresses []string) {
		for _, text := range addresses {
			if addr, err := netip.ParseAddr(text); err == nil && !slices.Contains(servers[name], addr) {
				servers[name] = append(servers[name], addr)
			}
		}
	}
	for project, containers := range group {
		for _, c := range containers {
			name := "service " + c.GetService()
			if project != namespace {
				name += " of project " + project
			}
			add(name, c.GetAddresses())
			add("the host", c.GetGateways())
		}
	}

	for _, c := range connections {
		for name, addresses := range servers {
			l := link{Client: c.Service, Server: name, Port: c.Remote.Port(), Addresses: addresses}
			isKnown := slices.ContainsFunc(links, func(other link) bool { return other.matches(c) })
			if l.matches(c) && !isKnown && len(links) < maxLinks {
				links = append(links, l)
			}
		}
	}
	slices.SortFunc(links, func(a, b link) int {
		return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Server, b.Server), cmp.Compare(a.Port, b.Port))
	})
	return links
}

// hostPortsOf returns the ports of the server that a project's move could open or close: those that lead to a
// listener, and the numbers of the listeners that no container of the group publishes.
func hostPortsOf(namespace string, listening map[string][]int32, group map[string][]*skeinv1.DockerContainer) []int32 {
	taken := map[int32]bool{}
	for _, c := range slices.Concat(slices.Collect(maps.Values(group))...) {
		for _, port := range c.GetHostPorts() {
			taken[port] = true
		}
		if c.GetLabels()[routerLabel] != "" { // the file requests skein's router
			taken[80] = true
			taken[443] = true
		}
	}

	ports := map[int32]bool{}
	for _, c := range group[namespace] {
		for _, port := range listening[composename.Object(c.GetService())] {
			if public := c.GetPublished()[port]; public != 0 {
				ports[public] = true
			}
			if !taken[port] {
				ports[port] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(ports))
}

// probesOf combines ports with the loopback address and those of a node.
func (s *Server) probesOf(name string, ports []int32) (probes []string) {
	addresses := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1})}
	if node, exists := s.Node(name); exists {
		for _, a := range node.Status.Addresses {
			addr, err := netip.ParseAddr(a.Address)
			if err == nil && a.Type == corev1.NodeInternalIP && !slices.Contains(addresses, addr) {
				addresses = append(addresses, addr)
			}
		}
	}

	for _, port := range ports {
		for _, addr := range addresses {
			probes = append(probes, netip.AddrPortFrom(addr, uint16(port)).String())
		}
	}
	return probes[:min(len(probes), maxProbes)]
}

func probeHost(ctx context.Context, move *inspection.Move, node string, probes []string) (map[string]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, sidesTimeout)
	defer cancel()
	return move.ProbeHost(ctx, node, probes)
}

// A comparison checks in skein what a trial does not: the host's ports, the connections of the services, and
// their calls to the discovery socket.
type comparison struct {
	move      *inspection.Move
	namespace string
	node      string
	before    baseline // its Links are those that have not been seen again
}

func newComparison(move *inspection.Move, record *cluster.DockerProject, before baseline) *comparison {
	return &comparison{move: move, namespace: record.Namespace, node: record.Spec.Node, before: before}
}

// sample forgets the links that are established now.
func (c *comparison) sample(ctx context.Context) error {
	if len(c.before.Links) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	connections, err := c.move.Connections(ctx, c.namespace)
	c.before.Links = slices.DeleteFunc(c.before.Links, func(l link) bool { return slices.ContainsFunc(connections, l.matches) })
	return err
}

// amend adds the findings to a passing result. A port that has opened turns it into a failure.
func (c *comparison) amend(ctx context.Context, result *releases.MoveResult) error {
	remark := func(format string, args ...any) {
		result.Remarks = append(result.Remarks, "project "+c.namespace+": "+fmt.Sprintf(format, args...))
	}

	accepts, err := probeHost(ctx, c.move, c.node, slices.Sorted(maps.Keys(c.before.HostAccepts)))
	if err != nil {
		return err
	}
	opened, closed := changedPorts(c.before.HostAccepts, accepts)
	if len(opened) > 0 {
		reason := "the server accepts connections at " + strings.Join(opened, ", ") + ", but did not with Docker"
		*result = releases.MoveResult{Namespace: c.namespace, Result: judge.Result{Verdict: release.VerdictFailed, Reason: reason}}
		return nil
	}
	if len(closed) > 0 {
		remark("the server accepted connections at %s with Docker, but no longer does", strings.Join(closed, ", "))
	}

	if err := c.sample(ctx); err != nil {
		return err
	}
	for _, l := range c.before.Links {
		remark("service %s was connected to port %d of %s in Docker, and has not connected again; it may do so when it is used", l.Client, l.Port, l.Server)
	}

	pods, err := c.move.Pods(c.namespace)
	for _, pod := range pods {
		if refused := core.PodCondition(pod, discovery.ConditionRefused); refused.Status == corev1.ConditionTrue {
			remark("service %s may not work: %s", pod.Labels[release.LabelService], refused.Message)
		}
	}
	return err
}

// changedPorts compares two results of ProbeHost.
func changedPorts(before, after map[string]bool) (opened, closed []string) {
	for _, address := range slices.Sorted(maps.Keys(after)) {
		switch {
		case after[address] == before[address]:
		case after[address]:
			opened = append(opened, address)
		default:
			closed = append(closed, address)
		}
	}
	return opened, closed
}
