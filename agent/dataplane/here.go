package dataplane

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// local is a Pod of this machine with an address of its own.
type local struct {
	loadbalancer.Pod
	attachment
	namespace string
	labels    map[string]string
	ports     map[string]loadbalancer.PortRange // by name
	hostPorts map[loadbalancer.Frontend]uint16  // of this machine, to its own
}

func localOf(pod *corev1.Pod, addr netip.Addr) local {
	l := local{
		Pod: loadbalancer.Pod{Addr: addr, Link: network.LinkName(string(pod.UID))}, namespace: pod.Namespace, labels: pod.Labels,
		ports: map[string]loadbalancer.PortRange{}, hostPorts: map[loadbalancer.Frontend]uint16{}, attachment: attachmentOf(pod),
	}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			for _, p := range list[i].Ports {
				number := uint16(p.ContainerPort) //nolint:gosec // validated
				if p.Name != "" {
					l.ports[p.Name] = loadbalancer.PortRange{Protocol: protocolOf(p.Protocol), First: number, Last: number}
				}
				if p.HostPort > 0 {
					f := loadbalancer.Frontend{Protocol: protocolOf(p.Protocol), Port: uint16(p.HostPort)} //nolint:gosec // validated
					if host, err := netip.ParseAddr(p.HostIP); err == nil && !host.IsUnspecified() {
						f.Addr = host
					}
					l.hostPorts[f] = number
				}
			}
		}
	}
	return l
}

func (l local) same(o local) bool {
	return l.Pod == o.Pod && l.namespace == o.namespace && maps.Equal(l.labels, o.labels) && maps.Equal(l.ports, o.ports) && maps.Equal(l.hostPorts, o.hostPorts) &&
		l.attachment.equal(o.attachment)
}

// pods lists this node's Pods and probe namespaces.
func (t *DataPlane) pods() []loadbalancer.Pod {
	out := slices.Grow(t.probePods(), len(t.here))
	for _, l := range t.here {
		out = append(out, l.Pod)
	}
	slices.SortFunc(out, func(a, b loadbalancer.Pod) int { return a.Addr.Compare(b.Addr) })
	return out
}

// hostPorts lead from ports of this machine to its Pods.
func (t *DataPlane) hostPorts() map[loadbalancer.Frontend]loadbalancer.Service {
	out := map[loadbalancer.Frontend]loadbalancer.Service{}
	for _, l := range t.here {
		for f, port := range l.hostPorts {
			if t.own(f) {
				continue
			}
			out[f] = loadbalancer.Service{Endpoints: []netip.AddrPort{netip.AddrPortFrom(l.Addr, port)}, Keep: true}
		}
	}
	return out
}

// addrsIn are the addresses that a frontend leads to.
func addrsIn(s loadbalancer.Service) []netip.Addr {
	var out []netip.Addr
	for _, e := range s.Endpoints {
		out = append(out, e.Addr())
	}
	return out
}

// adopt takes in the Pods that an earlier agent has left: they stay on the network,
// and under their policies, though they were not looked at yet.
func (t *DataPlane) adopt(ctx context.Context) error {
	left, err := t.cfg.Sandboxes(ctx)
	if err != nil {
		return fmt.Errorf("list the Pods that are here: %w", err)
	}
	known := map[string]*corev1.Pod{}
	for _, row := range t.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(t.cfg.Node)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			t.log.Error("object cannot be read", "key", row.Key, "err", err)
			continue
		}
		known[row.UID] = pod
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range left {
		if _, there := t.here[s.Pod]; there || !s.Address.IsValid() {
			continue
		}
		if pod := known[s.Pod]; pod != nil {
			t.here[s.Pod] = localOf(pod, s.Address)
		} else {
			t.here[s.Pod] = local{Pod: loadbalancer.Pod{Addr: s.Address, Link: network.LinkName(s.Pod)}, namespace: s.Namespace}
		}
	}
	return nil
}
