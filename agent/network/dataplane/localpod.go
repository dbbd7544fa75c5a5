package dataplane

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// localPod is a Pod on this node that has its own address.
type localPod struct {
	loadbalancer.Pod
	attachment
	name      string // empty for an adopted sandbox whose Pod is unknown
	namespace string
	workload  string // see object.ClientName
	labels    map[string]string
	ports     map[string]loadbalancer.PortRange // by name
	hostPorts map[loadbalancer.Frontend]uint16  // host port to container port
}

func newLocalPod(pod *corev1.Pod, addr netip.Addr) localPod {
	l := localPod{
		Pod: loadbalancer.Pod{Addr: addr, Link: network.LinkName(string(pod.UID))}, name: pod.Name, namespace: pod.Namespace, labels: pod.Labels,
		ports: map[string]loadbalancer.PortRange{}, hostPorts: map[loadbalancer.Frontend]uint16{}, attachment: attachmentOf(pod), workload: object.ClientName(pod),
	}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			for _, p := range list[i].Ports {
				number := uint16(p.ContainerPort)
				if p.Name != "" {
					l.ports[p.Name] = loadbalancer.PortRange{Protocol: toProtocol(p.Protocol), First: number, Last: number}
				}
				if p.HostPort > 0 {
					f := loadbalancer.Frontend{Protocol: toProtocol(p.Protocol), Port: uint16(p.HostPort)}
					if host, err := netip.ParseAddr(p.HostIP); err == nil && !host.IsUnspecified() {
						f.Addr = host
					}
					l.hostPorts[f] = number
				}
			}
		}
	}
	for _, p := range networking.PodPorts(pod.Annotations) {
		number := uint16(p.Number)
		l.ports[p.Name] = loadbalancer.PortRange{Protocol: toProtocol(p.Protocol), First: number, Last: number}
	}
	return l
}

func (l localPod) equal(o localPod) bool {
	return l.Pod == o.Pod && l.name == o.name && l.namespace == o.namespace && maps.Equal(l.labels, o.labels) && maps.Equal(l.ports, o.ports) && maps.Equal(l.hostPorts, o.hostPorts) &&
		l.attachment.equal(o.attachment)
}

// pods lists this node's Pods and probe namespaces.
func (t *DataPlane) pods() []loadbalancer.Pod {
	out := slices.Grow(t.probePods(), len(t.localPods))
	for _, l := range t.localPods {
		out = append(out, l.Pod)
	}
	slices.SortFunc(out, func(a, b loadbalancer.Pod) int { return a.Addr.Compare(b.Addr) })
	return out
}

// hostPorts returns the frontends that forward host ports to local Pods. The ports of a held project
// remain while it has no Pods.
func (t *DataPlane) hostPorts() map[loadbalancer.Frontend]loadbalancer.Service {
	out := map[loadbalancer.Frontend]loadbalancer.Service{}
	t.forEachHostPort(func(_ string, f loadbalancer.Frontend, svc loadbalancer.Service) { out[f] = svc })
	return out
}

// forEachHostPort visits the ports of held projects, and then those of the local Pods.
func (t *DataPlane) forEachHostPort(visit func(namespace string, f loadbalancer.Frontend, svc loadbalancer.Service)) {
	add := func(namespace string, f loadbalancer.Frontend, endpoints ...netip.AddrPort) {
		relayed := f.Addr.IsLoopback() || t.model.relaysFor(namespace)
		visit(namespace, f, loadbalancer.Service{Endpoints: endpoints, PreserveSource: true, Relayed: relayed})
	}

	for namespace, p := range t.held {
		for f := range p.hostPorts {
			add(namespace, f)
		}
	}
	for _, l := range t.localPods {
		for f, port := range l.hostPorts {
			if !t.isAgentPort(f) {
				add(l.namespace, f, netip.AddrPortFrom(l.Addr, port))
			}
		}
	}
}

// endpointAddrs returns the addresses of a frontend's endpoints.
func endpointAddrs(s loadbalancer.Service) []netip.Addr {
	var out []netip.Addr
	for _, e := range s.Endpoints {
		out = append(out, e.Addr())
	}
	return out
}

// adopt loads the sandboxes left by the previous agent, so that their Pods stay connected and
// subject to their policies until they are synced.
func (t *DataPlane) adopt(ctx context.Context) error {
	sandboxes, err := t.cfg.Sandboxes(ctx)
	if err != nil {
		return fmt.Errorf("list local sandboxes: %w", err)
	}
	known := map[string]*corev1.Pod{}
	for _, row := range t.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(t.cfg.Node)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			t.log.Error("failed to decode object", "key", row.Key, "err", err)
			continue
		}
		known[row.UID] = pod
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range sandboxes {
		if _, ok := t.localPods[s.Pod]; ok || !s.Address.IsValid() {
			continue
		}
		if pod := known[s.Pod]; pod != nil {
			t.localPods[s.Pod] = newLocalPod(pod, s.Address)
		} else {
			t.localPods[s.Pod] = localPod{Pod: loadbalancer.Pod{Addr: s.Address, Link: network.LinkName(s.Pod)}, namespace: s.Namespace}
		}
	}
	return nil
}
