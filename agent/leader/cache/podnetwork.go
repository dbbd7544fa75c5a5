package cache

import (
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// A PodNetwork is a Pod's identity on the cluster network.
type PodNetwork struct {
	Addr    netip.Addr // zero until assigned
	Labels  map[string]string
	Ports   []Port // named ports only, including RecordedPorts
	Serving bool   // ready, even if terminating
	Host    string // hostname under the subdomain's Service, or empty
	Domain  string // subdomain

	RecordedPorts string // the value of networking.AnnotationPodPorts
	Networks      string // the value of podspec.AnnotationNetworks
}

// A Port is a named port of a Pod.
type Port = networking.PodPort

func podNetworkOf(p *corev1.Pod, labels map[string]string) PodNetwork {
	w := PodNetwork{Labels: labels}
	w.Addr, _ = netip.ParseAddr(p.Status.PodIP) // may be unassigned
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range list {
			for _, c := range list[i].Ports {
				if c.Name != "" {
					w.Ports = append(w.Ports, Port{Name: c.Name, Protocol: c.Protocol, Number: c.ContainerPort})
				}
			}
		}
	}
	w.Networks = p.Annotations[podspec.AnnotationNetworks]
	w.RecordedPorts = p.Annotations[networking.AnnotationPodPorts]
	w.Ports = append(w.Ports, networking.PodPorts(p.Annotations)...)
	w.Serving = core.PodCondition(p, corev1.PodReady).Status == corev1.ConditionTrue
	if p.Spec.Subdomain != "" {
		w.Host = p.Spec.Hostname
		w.Domain = p.Spec.Subdomain
	}
	return w
}

func (w *PodNetwork) Same(o *PodNetwork) bool {
	return w.Addr == o.Addr && w.Serving == o.Serving && w.Host == o.Host && w.Domain == o.Domain && w.Networks == o.Networks &&
		maps.Equal(w.Labels, o.Labels) && slices.Equal(w.Ports, o.Ports)
}

// Reachable reports whether the Pod has a node and an address and has not finished.
func (p *Pod) Reachable() bool { return p.Addr.IsValid() && p.Node != "" && !p.Finished() }
