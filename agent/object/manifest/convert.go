package manifest

import "github.com/skein-dev/skein/agent/object"

// convertAutoscaler converts an autoscaling/v1 HorizontalPodAutoscaler to the stored version. It
// returns any other document unchanged.
func convertAutoscaler(kind *object.Kind, doc *value) *value {
	if kind.Name == object.KindHorizontalPodAutoscaler && doc.at("apiVersion").text == "autoscaling/v1" {
		return autoscalerV1(kind, doc)
	}
	return doc
}

// with returns a copy of the mapping v in which the named field is replaced by the result of
// change. If v has no such field, it returns v.
func (v *value) with(name string, change func(*value) pair) *value {
	if v == nil || v.at(name) == nil {
		return v
	}
	out := *v
	out.fields = make([]pair, 0, len(v.fields))
	for _, f := range v.fields {
		if f.name == name {
			next := change(f.val)
			next.line = f.line
			f = next
		}
		out.fields = append(out.fields, f)
	}
	return &out
}

func scalar(line int, s string) *value { return &value{shape: text, line: line, text: s} }

// newMapping builds a mapping from alternating names and values.
func newMapping(line int, fields ...any) *value {
	out := &value{shape: mapping, line: line}
	for i := 0; i < len(fields); i += 2 {
		out.fields = append(out.fields, pair{name: fields[i].(string), line: line, val: fields[i+1].(*value)})
	}
	return out
}
