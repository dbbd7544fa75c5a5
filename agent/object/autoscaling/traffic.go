package autoscaling

import (
	"fmt"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Object metrics, which the nodes collect.
const (
	ConnectionsPerSecond = "connections_per_second" // new connections
	OpenConnections      = "open_connections"
	RequestsPerSecond    = "requests_per_second" // through the router, for a Service or an Ingress
)

// CountsRequests reports whether m, which may be nil, is measured by the router.
func CountsRequests(m *autoscalingv2.ObjectMetricSource) bool {
	return m != nil && m.Metric.Name == RequestsPerSecond
}

// ObjectMetric returns the display name of an object metric.
func ObjectMetric(m *autoscalingv2.ObjectMetricSource) string {
	return fmt.Sprintf("%s of %s/%s", m.Metric.Name, strings.ToLower(m.DescribedObject.Kind), m.DescribedObject.Name)
}

func validateObjectMetric(p *schema.Problems, m *autoscalingv2.ObjectMetricSource, path string) {
	p.OneOf(path+".describedObject.kind", m.DescribedObject.Kind, "Service", "Ingress")
	if m.DescribedObject.Name == "" {
		p.Add(path+".describedObject.name", "is required")
	}
	if m.DescribedObject.Kind == "Ingress" {
		p.OneOf(path+".metric.name", m.Metric.Name, RequestsPerSecond)
	} else {
		p.OneOf(path+".metric.name", m.Metric.Name, ConnectionsPerSecond, OpenConnections, RequestsPerSecond)
	}
	t := &m.Target
	switch {
	case t.Type == autoscalingv2.ValueMetricType && t.Value != nil && t.AverageValue == nil:
		if t.Value.Sign() <= 0 {
			p.Add(path+".target.value", "%s: must be greater than 0", t.Value)
		}
	case t.Type == autoscalingv2.AverageValueMetricType && t.AverageValue != nil && t.Value == nil:
		if t.AverageValue.Sign() <= 0 {
			p.Add(path+".target.averageValue", "%s: must be greater than 0", t.AverageValue)
		}
	case t.Type == autoscalingv2.ValueMetricType:
		p.Hint(path+".target", "set target.value (for example, 100) and remove target.averageValue", "has the wrong fields for type Value")
	case t.Type == autoscalingv2.AverageValueMetricType:
		p.Hint(path+".target", "set target.averageValue (for example, 100) and remove target.value", "has the wrong fields for type AverageValue")
	default:
		p.OneOf(path+".target.type", string(t.Type), string(autoscalingv2.ValueMetricType), string(autoscalingv2.AverageValueMetricType))
	}
}
