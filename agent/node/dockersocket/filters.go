package dockersocket

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// filters is the query parameter of that name. An item must match one value of each key.
type filters map[string][]string

// parseFilters refuses an unknown key, because ignoring it could show a proxy more than it asked for.
func parseFilters(r *http.Request, known ...string) (filters, error) {
	text := r.URL.Query().Get("filters")
	if text == "" {
		return nil, nil
	}

	var f filters
	var sets map[string]map[string]bool // newer clients send this form
	if err := json.Unmarshal([]byte(text), &sets); err == nil {
		f = filters{}
		for key, set := range sets {
			f[key] = slices.Collect(maps.Keys(set))
		}
	} else if err := json.Unmarshal([]byte(text), &f); err != nil {
		return nil, fmt.Errorf("invalid filters: %w", err)
	}

	for key := range f {
		if !slices.Contains(known, key) {
			return nil, fmt.Errorf("skein's discovery socket does not support the filter %q; it supports %s", key, strings.Join(known, ", "))
		}
	}
	return f, nil
}

func (f filters) match(key string, matches func(value string) bool) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(f[key], matches)
}

func (f filters) is(key, value string) bool {
	return f.match(key, func(other string) bool { return other == value })
}

func (f filters) hasID(id string) bool {
	return f.match("id", func(prefix string) bool { return strings.HasPrefix(id, prefix) })
}

// hasName supports the part of Docker's regular expressions that programs use: text, ^ and $.
func (f filters) hasName(names ...string) bool {
	return f.match("name", func(pattern string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.Contains("^"+name+"$", pattern) })
	})
}

// hasLabels requires all values, unlike the other keys.
func (f filters) hasLabels(labels map[string]string) bool {
	for _, condition := range f["label"] {
		key, desired, hasValue := strings.Cut(condition, "=")
		value, ok := labels[key]
		if !ok {
			return false
		}
		if hasValue && value != desired {
			return false
		}
	}
	return true
}
