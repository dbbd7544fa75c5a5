package podspec

import (
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// ClusterDomain is the suffix of all cluster DNS names.
const ClusterDomain = "cluster.local"

// maxHostname is the maximum length of a Linux host name in bytes.
const maxHostname = 64

// FQDN returns a Pod's fully qualified name, HOST.SUBDOMAIN.NAMESPACE.svc.cluster.local, or "" if
// the Pod has no subdomain. A Service with that name need not exist.
func FQDN(pod *corev1.Pod) string {
	if pod.Spec.Subdomain == "" {
		return ""
	}
	host := pod.Spec.Hostname
	if host == "" {
		host = pod.Name
	}
	return fqdn(host, pod.Spec.Subdomain, pod.Namespace)
}

func fqdn(host, subdomain, namespace string) string {
	return strings.Join([]string{host, subdomain, namespace, "svc", ClusterDomain}, ".")
}

// fqdnLength rejects a host name that the kernel would otherwise reject when the Pod starts. For a
// Deployment, name includes the suffixes of Revision and Pod names.
func (p *specValidator) fqdnLength(s *corev1.PodSpec, name, namespace, path string) {
	if s.Subdomain != "" {
		p.Each(path+".subdomain", s.Subdomain, validation.IsDNS1123Label(s.Subdomain))
	}
	if s.SetHostnameAsFQDN == nil || !*s.SetHostnameAsFQDN || s.Subdomain == "" {
		return
	}
	if s.Hostname != "" {
		name = s.Hostname
	}
	if full := fqdn(name, s.Subdomain, namespace); len(full) > maxHostname {
		p.Hint(path+".setHostnameAsFQDN", "set a shorter hostname, or remove this field; the full name still resolves to the Pod",
			"%q would be %d characters long; the limit for a host name is %d", schema.Clip(full), len(full), maxHostname)
	}
}

// defaultHostPorts sets each hostPort to its containerPort in a Pod that uses the host network.
func defaultHostPorts(s *corev1.PodSpec) {
	if !s.HostNetwork {
		return
	}
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			for j := range list[i].Ports {
				if port := &list[i].Ports[j]; port.HostPort == 0 {
					port.HostPort = port.ContainerPort
				}
			}
		}
	}
}

// WithoutHostPorts returns an equivalent spec without the host ports that hostNetwork implies.
func WithoutHostPorts(s corev1.PodSpec) corev1.PodSpec {
	if !s.HostNetwork {
		return s
	}
	out := s.DeepCopy()
	for _, list := range [][]corev1.Container{out.InitContainers, out.Containers} {
		for i := range list {
			for j := range list[i].Ports {
				if port := &list[i].Ports[j]; port.HostPort == port.ContainerPort {
					port.HostPort = 0
				}
			}
		}
	}
	return *out
}

// hostPorts validates a Pod's host ports. Regular init containers run one at a time, so they may
// reuse a port.
func (p *specValidator) hostPorts(s *corev1.PodSpec, path string) {
	var taken []*corev1.ContainerPort
	for _, set := range []struct {
		name string
		list []corev1.Container
	}{{".initContainers", s.InitContainers}, {".containers", s.Containers}} {
		for i := range set.list {
			c := &set.list[i]
			for j := range c.Ports {
				port := &c.Ports[j]
				at := schema.Indexed(schema.Indexed(path+set.name, i)+".ports", j)
				if !p.hostPort(s, port, at) {
					continue
				}
				for _, other := range taken {
					if portsConflict(port, other) {
						p.Add(at+".hostPort", "%d/%s is already used by another port of the Pod", port.HostPort, port.Protocol)
						break
					}
				}
				if set.name == ".containers" || IsSidecar(c) {
					taken = append(taken, port)
				}
			}
		}
	}
}

// hostPort validates a port's host settings and reports whether it uses a host port.
func (p *specValidator) hostPort(s *corev1.PodSpec, port *corev1.ContainerPort, path string) bool {
	if port.HostPort == 0 {
		if port.HostIP != "" {
			p.Hint(path+".hostIP", "add a hostPort, or remove hostIP", "requires a hostPort")
		}
		return false
	}
	p.Between(path+".hostPort", int64(port.HostPort), 1, 65535)
	if s.HostNetwork && port.HostPort != port.ContainerPort {
		p.Hint(path+".hostPort", "remove it", "%d must equal containerPort (%d) when hostNetwork is set", port.HostPort, port.ContainerPort)
	}
	if port.Protocol == corev1.ProtocolSCTP && !s.HostNetwork {
		p.Hint(path+".hostPort", "use hostNetwork to bind the node's ports directly", "only supports TCP and UDP")
	}
	if port.HostIP != "" {
		if a, err := netip.ParseAddr(port.HostIP); err != nil || !a.Is4() {
			p.Add(path+".hostIP", "%q: must be an IPv4 address of the node", schema.Clip(port.HostIP))
		}
	}
	return true
}

// portsConflict reports whether two host ports would conflict on the same node.
func portsConflict(a, b *corev1.ContainerPort) bool {
	isWildcard := func(ip string) bool { return ip == "" || ip == "0.0.0.0" }
	return a.HostPort == b.HostPort && a.Protocol == b.Protocol && (a.HostIP == b.HostIP || isWildcard(a.HostIP) || isWildcard(b.HostIP))
}
