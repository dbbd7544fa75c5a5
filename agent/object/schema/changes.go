package schema

import (
	"encoding/json"
	"maps"
	"slices"
)

// A Change is a field that differs between two values. Old or New is empty if the field is missing.
type Change struct{ Path, Old, New string }

// Changes returns the fields that differ between the JSON forms of two values, sorted by path. Each
// path starts with path.
func Changes(path string, old, next any) ([]Change, error) {
	var docs [2]any
	for i, v := range []any{old, next} {
		body, err := json.Marshal(v)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(body, &docs[i]); err != nil {
			return nil, err
		}
	}
	return changes(nil, path, docs[0], docs[1]), nil
}

func changes(out []Change, path string, old, next any) []Change {
	switch a := old.(type) {
	case map[string]any:
		b, ok := next.(map[string]any)
		if !ok {
			break
		}
		names := maps.Clone(a)
		maps.Copy(names, b)
		for _, name := range slices.Sorted(maps.Keys(names)) {
			out = changes(out, Keyed(path, name), a[name], b[name])
		}
		return out
	case []any:
		b, ok := next.([]any)
		if !ok || len(a) != len(b) {
			break
		}
		for i := range a {
			out = changes(out, Indexed(path, i), a[i], b[i])
		}
		return out
	}
	if x, y := jsonText(old), jsonText(next); x != y {
		out = append(out, Change{Path: path, Old: x, New: y})
	}
	return out
}

func jsonText(v any) string {
	if v == nil {
		return ""
	}
	body, _ := json.Marshal(v) // unreachable: it was decoded from JSON
	return string(body)
}
