package inspection

import (
	"fmt"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/route"
)

// isWebPort reports whether programs commonly serve HTTP on a port. No other port gets a request,
// because a database may block the sender, and a log collector may store the request.
func isWebPort(port int32) bool {
	inRange := port >= 8000 && port <= 9000
	return inRange || slices.Contains([]int32{80, 2368, 3000, 3001, 4000, 5000, 5678}, port)
}

// publishedPages returns a page for each published web port that serves none of the routed pages.
func publishedPages(pods []*corev1.Pod, routed []frontPage) (pages []frontPage) {
	var addresses []string
	endpoints := map[string][]endpoint{}
	for _, pod := range pods {
		for _, port := range publishedPorts(pod) {
			to := endpoint{pod, port}
			isRouted := slices.ContainsFunc(routed, func(p frontPage) bool { return slices.Contains(p.endpoints, to) })
			if isRouted || !isWebPort(port) {
				continue
			}

			address := fmt.Sprintf("%s:%d/", serviceOf(pod), port)
			addresses = append(addresses, address)
			endpoints[address] = append(endpoints[address], to)
		}
	}
	slices.Sort(addresses)

	for _, address := range slices.Compact(addresses) {
		rules := []route.Rule{{Path: "/", Type: route.Prefix}}
		site := &site{spec: &ingress.SiteSpec{Rules: rules}, matcher: route.NewMatcher(rules), endpoints: [][]endpoint{endpoints[address]}}
		first := site.resolve(url.URL{Scheme: "http", Host: "localhost"})
		pages = append(pages, frontPage{hop: first, site: site, address: address, guessed: true})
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
