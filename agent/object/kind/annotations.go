package kind

import (
	"encoding/json"
	"maps"
)

// SetJSONAnnotation stores value as JSON in an annotation of obj.
func SetJSONAnnotation(obj Object, key string, value any) {
	annotations := maps.Clone(obj.GetAnnotations())
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[key] = EncodeAnnotation(value)
	obj.SetAnnotations(annotations)
}

// EncodeAnnotation returns the text that [SetJSONAnnotation] stores.
func EncodeAnnotation(value any) string {
	body, err := json.Marshal(value)
	if err != nil {
		panic("marshal annotation: " + err.Error()) // unreachable: values only contain numbers and strings
	}
	return string(body)
}

// JSONAnnotation decodes the annotation of obj with the given key as JSON. It returns nil if the
// annotation is absent or invalid.
func JSONAnnotation[T any](obj Object, key string) *T {
	text, ok := obj.GetAnnotations()[key]
	if !ok {
		return nil
	}
	out := new(T)
	if json.Unmarshal([]byte(text), out) != nil {
		return nil // not written by skein; ignore it
	}
	return out
}
