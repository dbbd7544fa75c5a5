package schema

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// Paths returns the paths of the fields set in v, without list indexes:
// "containers.ports.hostPort". Map keys count as fields.
func Paths(v any) ([]string, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("list fields: %w", err)
	}
	var doc any
	if err := json.Unmarshal(body, &doc); err != nil {
		return nil, fmt.Errorf("list fields: %w", err)
	}
	out := paths(nil, doc, "")
	slices.Sort(out)
	return slices.Compact(out), nil
}

func paths(out []string, v any, path string) []string {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			fieldPath := Dotted(path, name)
			out = paths(append(out, fieldPath), field, fieldPath)
		}
	case []any:
		for _, item := range v {
			out = paths(out, item, path)
		}
	}
	return out
}

// SameJSON reports whether two values have the same JSON encoding.
func SameJSON(a, b any) bool {
	x, err1 := json.Marshal(a)
	y, err2 := json.Marshal(b)
	return err1 == nil && err2 == nil && bytes.Equal(x, y)
}
