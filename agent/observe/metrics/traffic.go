package metrics

import (
	"fmt"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var (
	trafficFamilies families

	connectionsTotal = trafficFamilies.counter("skein_service_connections_total", "Connections to the Service, including refused ones. Resets when the agent restarts.", "namespace", "service")
	connectionsOpen  = trafficFamilies.gauge("skein_service_open_connections", "Open connections to the Service. A UDP flow counts as open while the kernel tracks it.", "namespace", "service")
)

// traffic reports connections to Services.
type traffic struct {
	services []*skeinv1.ServiceTraffic
	err      error // sampling error
}

func (c *traffic) collect(out *sink) {
	if c.err != nil {
		out.fail(fmt.Errorf("count connections: %w", c.err))
	}
	for _, s := range c.services {
		labels := []string{s.GetNamespace(), s.GetName()}
		out.emit(connectionsTotal, float64(s.GetBegun()), labels...)
		out.emit(connectionsOpen, float64(s.GetOpen()), labels...)
	}
}
