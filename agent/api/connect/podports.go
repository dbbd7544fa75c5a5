package connect

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// addImagesAndPorts adds the columns of "skein ps" to a table of Pods.
func (s *Server) addImagesAndPorts(ctx context.Context, table *skeinv1.Table, rows []*state.Row) error {
	cells := make(map[string][]string, len(rows))
	services := map[string][]*corev1.Service{} // by namespace
	for _, row := range rows {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if _, known := services[pod.Namespace]; !known {
			services[pod.Namespace], err = s.publishedServices(ctx, pod.Namespace)
			if err != nil {
				return err
			}
		}

		containers := object.MainContainers(pod.Namespace, pod.Labels, &pod.Spec)
		cells[printer.RowKey(row.Key)] = []string{imagesCell(containers), portsCell(pod, containers, services[pod.Namespace])}
	}

	table.Columns = append(table.Columns, "IMAGE", "PORTS")
	for _, row := range table.GetRows() {
		row.Cells = append(row.Cells, cells[row.GetKey()]...)
	}
	return nil
}

// publishedServices returns the Services that are open outside the cluster, if the caller may list them.
func (s *Server) publishedServices(ctx context.Context, namespace string) (published []*corev1.Service, _ error) {
	if !s.Allowed(ctx, authz.Action("list", "", "services").In(namespace, "")) {
		return nil, nil
	}

	for _, row := range s.Cfg.Consensus.Store().List(object.KindService, namespace, "") {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, err
		}
		if svc.Spec.Type == corev1.ServiceTypeLoadBalancer || svc.Spec.Type == corev1.ServiceTypeNodePort {
			published = append(published, svc)
		}
	}
	return published, nil
}

func imagesCell(containers []*corev1.Container) string {
	var images []string
	for _, c := range containers {
		image := c.Image
		if name, digest, pinned := strings.Cut(image, "@"); pinned {
			image = name + "@" + kind.ShortDigest(digest)
		}
		if !slices.Contains(images, image) {
			images = append(images, image)
		}
	}
	return strings.Join(images, ",")
}

// A podPort is a port of a Pod, and the address at which it is published, if any.
type podPort struct {
	published, target string
	protocol          corev1.Protocol
}

// String returns Docker's notation, such as 8080->80/tcp.
func (p podPort) String() string {
	text := p.target + "/" + strings.ToLower(string(cmp.Or(p.protocol, corev1.ProtocolTCP)))
	if p.published == "" {
		return text
	}
	return p.published + "->" + text
}

// portsCell lists the ports that Services publish, followed by the other ports of the containers.
func portsCell(pod *corev1.Pod, containers []*corev1.Container, services []*corev1.Service) string {
	var declared []corev1.ContainerPort
	for _, c := range containers {
		declared = append(declared, c.Ports...)
	}

	var ports []podPort
	for _, svc := range services {
		if networking.Selects(svc, pod.Labels) {
			ports = append(ports, servicePorts(svc, declared)...)
		}
	}

	for _, own := range declared {
		port := podPort{published: hostAddress(own), target: fmt.Sprint(own.ContainerPort), protocol: own.Protocol}
		isListed := slices.ContainsFunc(ports, func(other podPort) bool { return other.target == port.target && other.protocol == port.protocol })
		if port.published != "" || !isListed {
			ports = append(ports, port)
		}
	}

	texts := make([]string, len(ports))
	for i, port := range ports {
		texts[i] = port.String()
	}
	return kind.OrNone(strings.Join(texts, ","))
}

// servicePorts returns the ports that a Service publishes for a Pod that declares the given ones.
func servicePorts(svc *corev1.Service, declared []corev1.ContainerPort) (ports []podPort) {
	for _, p := range svc.Spec.Ports {
		published := p.Port
		if svc.Spec.Type == corev1.ServiceTypeNodePort {
			published = p.NodePort
		}

		target := p.TargetPort.String()
		if i := slices.IndexFunc(declared, func(own corev1.ContainerPort) bool { return own.Name == target }); i >= 0 {
			target = fmt.Sprint(declared[i].ContainerPort)
		}
		ports = append(ports, podPort{published: fmt.Sprint(published), target: target, protocol: p.Protocol})
	}
	return ports
}

// hostAddress returns where a port is open on the Pod's node, or "".
func hostAddress(port corev1.ContainerPort) string {
	switch {
	case port.HostPort == 0:
		return ""
	case port.HostIP == "":
		return fmt.Sprint(port.HostPort)
	}
	return net.JoinHostPort(port.HostIP, fmt.Sprint(port.HostPort))
}
