package networking

import (
	"net"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// ServiceVariables returns, in order, the service discovery environment variables that Kubernetes
// sets for a Service. A Service without a cluster IP has none.
func ServiceVariables(s *corev1.Service) [][2]string {
	addr := s.Spec.ClusterIP
	if s.Spec.Type == corev1.ServiceTypeExternalName || addr == "" || Headless(s) || len(s.Spec.Ports) == 0 {
		return nil
	}
	name := variableName(s.Name)
	out := [][2]string{
		{name + "_SERVICE_HOST", addr},
		{name + "_SERVICE_PORT", strconv.Itoa(int(s.Spec.Ports[0].Port))},
	}
	for _, p := range s.Spec.Ports {
		if p.Name != "" {
			out = append(out, [2]string{name + "_SERVICE_PORT_" + variableName(p.Name), strconv.Itoa(int(p.Port))})
		}
	}
	for i, p := range s.Spec.Ports {
		port := strconv.Itoa(int(p.Port))
		proto := string(p.Protocol)
		url := strings.ToLower(proto) + "://" + net.JoinHostPort(addr, port)
		if i == 0 {
			out = append(out, [2]string{name + "_PORT", url})
		}
		prefix := name + "_PORT_" + port + "_" + proto
		out = append(out, [2]string{prefix, url}, [2]string{prefix + "_PROTO", strings.ToLower(proto)}, [2]string{prefix + "_PORT", port}, [2]string{prefix + "_ADDR", addr})
	}
	return out
}

func variableName(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "-", "_")) }
