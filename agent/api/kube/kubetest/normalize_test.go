package kubetest

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A normalizer replaces the values that a server chooses freely, such as UIDs and versions. It
// numbers them in order of appearance, so two responses agree only if the same values changed.
type normalizer map[string]map[string]string

var (
	uidPattern       = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	timePattern      = regexp.MustCompile(`^20[2-9]\d-\d\d-\d\dT\d\d:\d\d:\d\dZ$`)
	addressPattern   = regexp.MustCompile(`^10\.96\.\d+\.\d+$`)
	generatedPattern = regexp.MustCompile(`\b(generated-|kube-api-access-)[a-z0-9]{5}\b`)
)

func (n normalizer) placeholder(class, value string) string {
	if n[class] == nil {
		n[class] = map[string]string{}
	}
	if n[class][value] == "" {
		n[class][value] = fmt.Sprintf("<%s %d>", class, len(n[class])+1)
	}
	return n[class][value]
}

// normalize returns the comparable form of the value of a field.
func (n normalizer) normalize(field string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		return n.normalizeObject(field, v)
	case []any:
		if field == "managedFields" { // sorted by time, which depends on the server's speed
			slices.SortStableFunc(v, func(a, b any) int { return strings.Compare(managerOf(a), managerOf(b)) })
		}
		for i := range v {
			v[i] = n.normalize(field, v[i])
		}
	case string:
		return n.normalizeString(field, v)
	case float64:
		if field == "nodePort" || field == "healthCheckNodePort" {
			return n.placeholder("port", fmt.Sprint(v))
		}
	}
	return value
}

func managerOf(entry any) string {
	return valueAt(entry, "manager") + " " + valueAt(entry, "operation") + " " + valueAt(entry, "subresource")
}

func (n normalizer) normalizeString(field, v string) string {
	switch {
	case field == "resourceVersion" && v != "":
		return n.placeholder("version", v)
	case (field == "continue" || field == "token") && len(v) > 20:
		return "<token>"
	case timePattern.MatchString(v):
		return "<time>"
	case addressPattern.MatchString(v):
		return n.placeholder("address", v)
	}
	v = generatedPattern.ReplaceAllString(v, "$1<suffix>")
	return uidPattern.ReplaceAllStringFunc(v, func(uid string) string { return n.placeholder("uid", uid) })
}

func (n normalizer) normalizeObject(field string, v map[string]any) any {
	kind, _ := v["kind"].(string)
	switch {
	case kind == "Status" && v["status"] == "Failure":
		return comparableError(v)
	case strings.HasSuffix(kind, "List") || kind == "Table" || v["type"] == "BOOKMARK":
		// The version of a collection also changes with writes to other collections.
		for _, at := range []string{"metadata", "object.metadata"} {
			if meta, ok := lookup(v, at).(map[string]any); ok && meta["resourceVersion"] != nil {
				meta["resourceVersion"] = true
			}
		}
	}
	out := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(v)) {
		value := n.normalize(key, v[key])
		if m, ok := value.(map[string]any); key != "annotations" || !ok || len(m) > 0 {
			out[n.normalizeString("", key)] = value
		}
	}
	return out
}

// comparableError returns the parts of an error that programs act on. skein words its own messages.
func comparableError(status map[string]any) any {
	out := map[string]any{"kind": "Status", "code": status["code"], "reason": status["reason"]}
	causes, _ := lookup(status, "details.causes").([]any)
	var conflicts []string
	for _, cause := range causes {
		if valueAt(cause, "reason") == "FieldManagerConflict" {
			conflicts = append(conflicts, valueAt(cause, "field"))
		}
	}

	slices.Sort(conflicts)
	if conflicts != nil {
		out["conflicts"] = strings.Join(conflicts, " ")
	}
	switch status["reason"] {
	case "Invalid":
		out["hasCauses"] = len(causes) > 0
	case "NotFound", "AlreadyExists":
		out["name"] = valueAt(status, "details.name")
		out["resource"] = valueAt(status, "details.kind")
	}
	return out
}

// lookup returns the value at a path such as "items.0.metadata.name", or nil.
func lookup(v any, path string) any {
	for key := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '.' }) {
		switch node := v.(type) {
		case map[string]any:
			v = node[key]
		case []any:
			i, err := strconv.Atoi(key)
			if err != nil || i >= len(node) {
				return nil
			}
			v = node[i]
		default:
			return nil
		}
	}
	return v
}

// valueAt returns the string at a path, or the JSON form of any other value.
func valueAt(v any, path string) string {
	switch v := lookup(v, path).(type) {
	case nil:
		return ""
	case string:
		return v
	default:
		text, _ := json.Marshal(v)
		return string(text)
	}
}

// below returns the rest of the paths that start with key or "*", and whether a path ends there.
func below(paths []string, key string) (rest []string, ends bool) {
	for _, path := range paths {
		if first, more, ok := strings.Cut(path, "."); first == key || first == "*" {
			ends = ends || !ok
			if ok {
				rest = append(rest, more)
			}
		}
	}
	return rest, ends
}

// keepPaths returns only the parts of v that are at the paths.
func keepPaths(v any, paths []string) any {
	keep := func(key string, child any) any {
		rest, ends := below(paths, key)
		if ends {
			return child
		} else if rest == nil {
			return nil
		}
		return keepPaths(child, rest)
	}
	switch v := v.(type) {
	case map[string]any:
		out := map[string]any{}
		for key, child := range v {
			child = keep(key, child)
			if child != nil {
				out[key] = child
			}
		}
		return out
	case []any:
		out := []any{}
		for i, child := range v {
			child = keep(strconv.Itoa(i), child)
			if child != nil {
				out = append(out, child)
			}
		}
		return out
	}
	return v
}

// dropPaths removes the fields at the paths from the object v, or from the items of the list v.
func dropPaths(v any, paths []string) {
	switch v := v.(type) {
	case map[string]any:
		if items, ok := v["items"].([]any); ok && v["kind"] != nil {
			for _, item := range items {
				dropPaths(item, paths)
			}
		}
		for key, child := range v {
			if rest, ends := below(paths, key); ends {
				delete(v, key)
			} else {
				dropPaths(child, rest)
			}
		}
	case []any:
		for i, child := range v {
			rest, _ := below(paths, strconv.Itoa(i))
			dropPaths(child, rest)
		}
	}
}
