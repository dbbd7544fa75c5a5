package podspec

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Probed reports whether every container of a Pod has a readiness or startup probe.
func Probed(spec *corev1.PodSpec) bool {
	return !slices.ContainsFunc(spec.Containers, func(c corev1.Container) bool { return c.ReadinessProbe == nil && c.StartupProbe == nil })
}

func (p *specValidator) probe(probe *corev1.Probe, c *corev1.Container, container, name string) {
	path := container + "." + name
	p.handler(probe, c, path)
	const limit = 1<<31 - 1
	p.Between(path+".initialDelaySeconds", int64(probe.InitialDelaySeconds), 0, limit)
	p.Between(path+".timeoutSeconds", int64(probe.TimeoutSeconds), 1, limit)
	p.Between(path+".periodSeconds", int64(probe.PeriodSeconds), 1, limit)
	p.Between(path+".failureThreshold", int64(probe.FailureThreshold), 1, limit)
	if g := probe.TerminationGracePeriodSeconds; g != nil {
		p.Between(path+".terminationGracePeriodSeconds", *g, 1, limit)
		if name == "readinessProbe" {
			p.Add(path+".terminationGracePeriodSeconds", "not allowed on a readinessProbe, which never stops the container")
		}
	}
	if p.Between(path+".successThreshold", int64(probe.SuccessThreshold), 1, limit) &&
		probe.SuccessThreshold != 1 && name != "readinessProbe" {
		p.Add(path+".successThreshold", "%d: must be 1 for a %s", probe.SuccessThreshold, name)
	}
}

func (p *specValidator) handler(probe *corev1.Probe, c *corev1.Container, path string) {
	handlers := 0
	if probe.Exec != nil {
		handlers++
		if len(probe.Exec.Command) == 0 {
			p.Add(path+".exec.command", "is required")
		}
		p.argv(probe.Exec.Command, path+".exec.command")
	}
	if probe.HTTPGet != nil {
		handlers++
		p.httpGet(probe.HTTPGet, c, path+".httpGet")
	}
	if probe.TCPSocket != nil {
		handlers++
		p.probeHost(probe.TCPSocket.Host, path+".tcpSocket.host")
		p.probePort(probe.TCPSocket.Port, c, path+".tcpSocket.port")
	}
	if probe.GRPC != nil {
		handlers++
		p.Between(path+".grpc.port", int64(probe.GRPC.Port), 1, 65535)
	}
	switch {
	case handlers == 0:
		p.Add(path, "must set one of exec, httpGet, tcpSocket, grpc")
	case handlers > 1:
		p.Add(path, "may have only one of exec, httpGet, tcpSocket, grpc")
	}
}

func (p *specValidator) httpGet(get *corev1.HTTPGetAction, c *corev1.Container, path string) {
	p.probeHost(get.Host, path+".host")
	p.probePort(get.Port, c, path+".port")
	if get.Scheme != corev1.URISchemeHTTP && get.Scheme != corev1.URISchemeHTTPS {
		p.Add(path+".scheme", "%q: must be HTTP or HTTPS", schema.Clip(string(get.Scheme)))
	}
	if !printable(get.Path) {
		p.Add(path+".path", "%q contains control characters", schema.Clip(get.Path))
	}
	for i, h := range get.HTTPHeaders {
		at := schema.Indexed(path+".httpHeaders", i)
		p.Each(at+".name", h.Name, validation.IsHTTPHeaderName(h.Name))
		if !printable(h.Value) {
			p.Add(at+".value", "contains control characters")
		}
	}
}

func printable(s string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }) < 0
}

// probeHost checks that host is an address or a host name. Kubernetes accepts any value, but a
// probe with an invalid host always fails.
func (p *specValidator) probeHost(host, path string) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return
	}
	if len(host) > 253 || strings.ContainsFunc(host, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`/\?#@:[]<>"%`, r) }) {
		p.Hint(path, "set the port, path and scheme in their own fields", "%q: must be an address or a host name", schema.Clip(host))
	}
}

// probePort checks that port is a valid number or the name of one of the container's ports.
func (p *specValidator) probePort(port intstr.IntOrString, c *corev1.Container, path string) {
	if port.Type == intstr.Int {
		p.Between(path, int64(port.IntVal), 1, 65535)
		return
	}
	var names []string
	for _, declared := range c.Ports {
		if declared.Name == port.StrVal {
			return
		}
		if declared.Name != "" {
			names = append(names, declared.Name)
		}
	}
	if near := schema.NearestName(port.StrVal, names); near != "" {
		p.Add(path, "the container has no port named %q; did you mean %s?", schema.Clip(port.StrVal), near)
		return
	}
	p.Add(path, "the container has no port named %q", schema.Clip(port.StrVal))
}
