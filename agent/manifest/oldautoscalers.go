package manifest

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
)

// alphaAutoscaling begins the annotations in which autoscaling/v1 keeps what it has no field for.
const alphaAutoscaling = "autoscaling.alpha.kubernetes.io/"

// autoscalerV1 writes the percentage of autoscaling/v1 as a metric, after those of its annotation. Their
// lines stay known.
func autoscalerV1(kind *object.Kind, doc *value) *value {
	spec, notes := doc.at("spec"), doc.at("metadata").at("annotations")
	doc = doc.plus("apiVersion", scalar(doc.at("apiVersion").line, kind.APIVersion))
	if spec == nil || spec.shape != mapping {
		return doc
	}
	taken := []string{alphaAutoscaling + "conditions", alphaAutoscaling + "current-metrics"} // they are status
	metrics := &value{shape: list, line: spec.line}
	if more := embeddedJSON(notes.at(alphaAutoscaling+"metrics"), list); more != nil {
		taken, metrics = append(taken, alphaAutoscaling+"metrics"), more
	}
	if behavior := embeddedJSON(notes.at(alphaAutoscaling+"behavior"), mapping); behavior != nil {
		taken, spec = append(taken, alphaAutoscaling+"behavior"), spec.plus("behavior", behavior)
	}
	if percent := spec.at("targetCPUUtilizationPercentage"); percent != nil {
		at := percent.line
		metrics.items = append(metrics.items, mappingOf(at, "type", scalar(at, "Resource"), "resource", mappingOf(at, "name", scalar(at, "cpu"), "targetAverageUtilization", percent)))
	}
	if len(metrics.items) > 0 {
		spec, _ = flatMetrics(spec.minus("targetCPUUtilizationPercentage").plus("metrics", metrics))
	}
	if notes != nil {
		doc = doc.plus("metadata", doc.at("metadata").plus("annotations", notes.minus(taken...)))
	}
	return doc.plus("spec", spec)
}

// embeddedJSON reads the JSON in a string, as if it stood in its line. It is nil of all but one value of that
// shape: Kubernetes reads past such an annotation, too.
func embeddedJSON(v *value, want shape) *value {
	if v == nil {
		return nil
	}
	all, err := readJSON([]byte(v.text))
	if err != nil || len(all) != 1 || all[0].shape != want {
		return nil
	}
	var adopt func(*value)
	adopt = func(in *value) {
		in.line = v.line
		for _, item := range in.items {
			adopt(item)
		}
		for i := range in.fields {
			f := &in.fields[i]
			first := min(1, len(f.name)) // behavior is written with the names of Go
			f.name, f.line = strings.ToLower(f.name[:first])+f.name[first:], v.line
			adopt(f.val)
		}
	}
	adopt(all[0])
	return all[0]
}

// minus returns a copy of an object without some fields.
func (v *value) minus(names ...string) *value {
	out := *v
	out.fields = slices.DeleteFunc(slices.Clone(v.fields), func(f pair) bool { return slices.Contains(names, f.name) })
	return &out
}

// flatMetrics converts the metrics of autoscaling/v2beta1, whose names and targets are fields of their source.
func flatMetrics(spec *value) (*value, string) {
	metrics := spec.at("metrics")
	if metrics == nil || metrics.shape != list {
		return spec, ""
	}
	out := *metrics
	out.items = nil
	for _, m := range metrics.items {
		m = m.with("object", func(source *value) pair { return pair{name: "object", val: described(source)} })
		for _, name := range []string{"resource", "containerResource", "pods", "external", "object"} {
			m = m.with(name, func(source *value) pair { return pair{name: name, val: targeted(source)} })
		}
		out.items = append(out.items, m)
	}
	return spec.plus("metrics", &out), ""
}

// described gives an Object metric the fields of the other sources. Its average value counts if it has one.
func described(source *value) *value {
	if source.at("metricName") == nil {
		return source
	}
	if source.at("averageValue") != nil {
		source = source.minus("targetValue").with("averageValue", func(v *value) pair { return pair{name: "targetAverageValue", val: v} })
	}
	return source.with("target", func(v *value) pair { return pair{name: "describedObject", val: v} })
}

func targeted(source *value) *value {
	for _, t := range [][3]string{
		{"targetAverageUtilization", "Utilization", "averageUtilization"}, {"targetAverageValue", "AverageValue", "averageValue"}, {"targetValue", "Value", "value"},
	} {
		source = source.with(t[0], func(v *value) pair {
			return pair{name: "target", val: mappingOf(v.line, "type", scalar(v.line, t[1]), t[2], v)}
		})
	}
	name := source.at("metricName")
	if name == nil {
		return source
	}
	metric := mappingOf(name.line, "name", name)
	for _, old := range []string{"selector", "metricSelector"} {
		if selector := source.at(old); selector != nil {
			metric = metric.plus("selector", selector)
		}
	}
	return source.minus("metricName", "selector", "metricSelector").plus("metric", metric)
}
