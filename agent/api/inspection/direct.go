package inspection

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/project/proxylabel"
)

// The times within which a port must respond to one of two probes to count as a site. All ports are
// probed at once, while the project still serves.
const (
	probeTimeout    = 2 * time.Second
	webProbeTimeout = 10 * time.Second // if HTTP is likely
)

// speaksOtherProtocol reports whether a port is the well-known one of a protocol other than HTTP. It
// gets no request, because a database may block the sender, and a log collector may store the request.
func speaksOtherProtocol(port int32) bool {
	switch port {
	case 80, 81, 82, 83, 84, 85, 443, 444, 631:
		return false
	case 1433, 1521, 3050, 3306, 3307, 5432, 5433, 6032, 6033, 6432, 26257, 33060, // SQL
		2181, 2888, 3888, 6379, 6380, 7687, 9042, 9300, 11211, 16379, 26379, 27017, 27018, 27019, 28015, // other databases
		1883, 4150, 4222, 4369, 5671, 5672, 6222, 8883, 9092, 11300, 25672, 61613, 61616, // queues
		1514, 2003, 2004, 4317, 5044, 5140, 6514, 8125, 9100, 10050, 10051, 12201, 24224, // logs, metrics and printers
		1025, 2525, 3310, 4190, 11332, // mail
		1080, 1194, 1389, 1636, 2022, 2049, 2222, 3260, 3389, 3890, 5900, 5901, 7946, 9050, 9418, 22000, // access and files
		1935, 3478, 5060, 5061, 5222, 5269, 5349, 6600, 6667, 6697, 6881, 8554, 25565, 25575, 51413, 64738: // media, chat and games
		return true
	}
	return port < 1024
}

// directPage returns the front page of a port that skein's router does not serve. host may be empty.
func directPage(endpoints []endpoint, host string) frontPage {
	rules := []route.Rule{{Path: "/", Type: route.Prefix}}
	site := &site{spec: &ingress.SiteSpec{Rules: rules}, matcher: route.NewMatcher(rules), endpoints: [][]endpoint{endpoints}}
	first := site.resolve(url.URL{Scheme: "http", Host: cmp.Or(host, "localhost")})

	server := fmt.Sprintf("%s:%d", serviceOf(endpoints[0].pod), endpoints[0].port)
	page := frontPage{hop: first, site: site, address: server + "/", direct: true}
	if host != "" {
		page.address = host + "/ on " + server
	}
	return page
}

// listeningPages returns a page for each open port that may speak HTTP, and serves none of the routed
// pages. The likely ones come first. After a baseline, those are the ports that have spoken HTTP.
func listeningPages(pods []*corev1.Pod, routed []frontPage, query release.PageQuery) (pages []frontPage) {
	for _, service := range slices.Sorted(maps.Keys(query.Open)) {
		for _, port := range query.Open[service] {
			endpoints := unroutedEndpoints(pods, routed, service, port)
			if len(endpoints) == 0 {
				continue
			}
			if page, ok := listeningPage(endpoints, query.Baseline); ok {
				pages = append(pages, page)
			}
		}
	}
	slices.SortStableFunc(pages, func(a, b frontPage) int { return cmp.Compare(b.probeTimeout, a.probeTimeout) })
	return pages
}

func listeningPage(endpoints []endpoint, baseline *release.Inspection) (_ frontPage, ok bool) {
	pod := endpoints[0].pod
	port := endpoints[0].port
	labels := proxylabel.Parse(pod.Labels, pod.Annotations)
	page := directPage(endpoints, labels.HostOf(port))

	if baseline != nil {
		for _, before := range baseline.Pages {
			if before.Service == serviceOf(pod) && before.Port == port {
				page.tls = before.TLS
				return page, before.Status != 0
			}
		}
		return page, false
	}

	page.probeTimeout = probeTimeout
	if labels.HasPort(port) || isWebPort(port) || port == 443 {
		page.probeTimeout = webProbeTimeout
	}
	return page, labels.HasPort(port) || !speaksOtherProtocol(port)
}

func unroutedEndpoints(pods []*corev1.Pod, routed []frontPage, service string, port int32) (endpoints []endpoint) {
	for _, pod := range pods {
		to := endpoint{pod, port}
		if serviceOf(pod) == service && !to.isRouted(routed) {
			endpoints = append(endpoints, to)
		}
	}
	return endpoints
}

func (e endpoint) isRouted(routed []frontPage) bool {
	return slices.ContainsFunc(routed, func(p frontPage) bool { return slices.Contains(p.endpoints, e) })
}
