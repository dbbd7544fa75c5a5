package inspection

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

// isWebPort reports whether programs commonly serve HTTP on a port.
func isWebPort(port int32) bool {
	inRange := port >= 8000 && port <= 9000
	return inRange || slices.Contains([]int32{80, 2368, 3000, 3001, 4000, 5000, 5678}, port)
}

// publishedPages returns a page for each published web port that serves none of the routed pages. It
// replaces listeningPages below release.RehearsalFormat.
func publishedPages(pods []*corev1.Pod, routed []frontPage) (pages []frontPage) {
	var addresses []string
	endpoints := map[string][]endpoint{}
	for _, pod := range pods {
		for _, port := range publishedPorts(pod) {
			to := endpoint{pod, port}
			if to.isRouted(routed) || !isWebPort(port) {
				continue
			}

			address := fmt.Sprintf("%s:%d/", serviceOf(pod), port)
			addresses = append(addresses, address)
			endpoints[address] = append(endpoints[address], to)
		}
	}
	slices.Sort(addresses)

	for _, address := range slices.Compact(addresses) {
		pages = append(pages, directPage(endpoints[address], ""))
	}
	return pages
}

// publishedPorts returns the container ports behind a Pod's published TCP ports.
func publishedPorts(pod *corev1.Pod) (ports []int32) {
	for _, p := range networking.PodPorts(pod.Annotations) {
		if !p.IsRouted() && p.Protocol == corev1.ProtocolTCP {
			ports = append(ports, p.Number)
		}
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, p := range c.Ports {
			if p.HostPort != 0 && p.Protocol == corev1.ProtocolTCP {
				ports = append(ports, p.ContainerPort)
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}
