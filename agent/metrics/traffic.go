package metrics

import (
	"fmt"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var (
	trafficFamilies families

	connectionsBegun = trafficFamilies.counter("skein_service_connections_total", "Connections to the Service, refused ones as well. It starts anew with the agent.", "namespace", "service")
	connectionsOpen  = trafficFamilies.gauge("skein_service_open_connections", "Connections to the Service that are open. One of UDP is, for as long as the kernel remembers it.", "namespace", "service")
)

// traffic tells of the connections to Services.
type traffic struct {
	services []*skeinv1.ServiceTraffic
	err      error // why they are not known
}

func (c *traffic) collect(to *sink) {
	if c.err != nil {
		to.fail(fmt.Errorf("count connections: %w", c.err))
	}
	for _, s := range c.services {
		labels := []string{s.GetNamespace(), s.GetName()}
		to.tell(connectionsBegun, float64(s.GetBegun()), labels...)
		to.tell(connectionsOpen, float64(s.GetOpen()), labels...)
	}
}
