package manifest

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
)

// alphaAutoscaling is the prefix of the annotations in which autoscaling/v1 stores settings that it
// has no field for.
const alphaAutoscaling = "autoscaling.alpha.kubernetes.io/"

// autoscalerV1 converts an autoscaling/v1 document. The CPU percentage becomes a metric and is
// appended to the metrics from the annotation. Line numbers are preserved.
func autoscalerV1(kind *object.Kind, doc *value) *value {
	spec := doc.at("spec")
	annotations := doc.at("metadata").at("annotations")
	doc = doc.withField("apiVersion", scalar(doc.at("apiVersion").line, kind.APIVersion))
	if spec == nil || spec.shape != mapping {
		return doc
	}
	consumed := []string{alphaAutoscaling + "conditions", alphaAutoscaling + "current-metrics"} // status annotations
	metrics := &value{shape: list, line: spec.line}
	if more := embeddedJSON(annotations.at(alphaAutoscaling+"metrics"), list); more != nil {
		consumed = append(consumed, alphaAutoscaling+"metrics")
		metrics = more
	}
	if behavior := embeddedJSON(annotations.at(alphaAutoscaling+"behavior"), mapping); behavior != nil {
		consumed = append(consumed, alphaAutoscaling+"behavior")
		spec = spec.withField("behavior", behavior)
	}
	if percent := spec.at("targetCPUUtilizationPercentage"); percent != nil {
		at := percent.line
		metrics.items = append(metrics.items, newMapping(at, "type", scalar(at, "Resource"), "resource", newMapping(at, "name", scalar(at, "cpu"), "targetAverageUtilization", percent)))
	}
	if len(metrics.items) > 0 {
		spec, _ = convertMetrics(spec.withoutFields("targetCPUUtilizationPercentage").withField("metrics", metrics))
	}
	if annotations != nil {
		doc = doc.withField("metadata", doc.at("metadata").withField("annotations", annotations.withoutFields(consumed...)))
	}
	return doc.withField("spec", spec)
}

// embeddedJSON parses the JSON in the string v and assigns v's line number to every parsed value.
// It returns nil unless the string holds exactly one value of the given shape. Kubernetes also
// ignores an annotation that does not parse.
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
			first := min(1, len(f.name)) // the behavior annotation uses Go field names
			f.name = strings.ToLower(f.name[:first]) + f.name[first:]
			f.line = v.line
			adopt(f.val)
		}
	}
	adopt(all[0])
	return all[0]
}

// withoutFields returns a copy of the mapping v without the named fields.
func (v *value) withoutFields(names ...string) *value {
	out := *v
	out.fields = slices.DeleteFunc(slices.Clone(v.fields), func(f pair) bool { return slices.Contains(names, f.name) })
	return &out
}

// convertMetrics converts autoscaling/v2beta1 metrics. In that version, the metric's name and
// target are fields of the metric source.
func convertMetrics(spec *value) (*value, string) {
	metrics := spec.at("metrics")
	if metrics == nil || metrics.shape != list {
		return spec, ""
	}
	out := *metrics
	out.items = nil
	for _, m := range metrics.items {
		m = m.with("object", func(source *value) pair { return pair{name: "object", val: normalizeObjectMetric(source)} })
		for _, name := range []string{"resource", "containerResource", "pods", "external", "object"} {
			m = m.with(name, func(source *value) pair { return pair{name: name, val: convertTarget(source)} })
		}
		out.items = append(out.items, m)
	}
	return spec.withField("metrics", &out), ""
}

// normalizeObjectMetric renames the fields of an Object metric to match the other sources.
// averageValue takes precedence over targetValue.
func normalizeObjectMetric(source *value) *value {
	if source.at("metricName") == nil {
		return source
	}
	if source.at("averageValue") != nil {
		source = source.withoutFields("targetValue").with("averageValue", func(v *value) pair { return pair{name: "targetAverageValue", val: v} })
	}
	return source.with("target", func(v *value) pair { return pair{name: "describedObject", val: v} })
}

func convertTarget(source *value) *value {
	for _, t := range [][3]string{
		{"targetAverageUtilization", "Utilization", "averageUtilization"}, {"targetAverageValue", "AverageValue", "averageValue"}, {"targetValue", "Value", "value"},
	} {
		source = source.with(t[0], func(v *value) pair {
			return pair{name: "target", val: newMapping(v.line, "type", scalar(v.line, t[1]), t[2], v)}
		})
	}
	name := source.at("metricName")
	if name == nil {
		return source
	}
	metric := newMapping(name.line, "name", name)
	for _, old := range []string{"selector", "metricSelector"} {
		if selector := source.at(old); selector != nil {
			metric = metric.withField("selector", selector)
		}
	}
	return source.withoutFields("metricName", "selector", "metricSelector").withField("metric", metric)
}
