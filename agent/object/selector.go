package object

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// maxSelector is the maximum length of a selector in bytes.
const maxSelector = 4096

// MatchLabels parses a label selector ("a=b,c!=d,e,!f,g in (h,i),j notin (k)") and returns a
// predicate on labels. The empty selector matches everything.
func MatchLabels(selector string) (func(labels map[string]string) bool, error) {
	if len(selector) > maxSelector {
		return nil, fmt.Errorf("label selector: longer than %d bytes", maxSelector)
	}
	sel, err := labels.Parse(selector)
	if err != nil {
		return nil, fmt.Errorf("invalid label selector %q: %s; example: app=web,tier!=db", selector, schema.Terse(err.Error()))
	}
	return func(set map[string]string) bool { return sel.Matches(labels.Set(set)) }, nil
}

// statusCounts maps the numeric selectable fields to their JSON names in the status. An absent
// field is 0.
var statusCounts = map[string]string{"status.successful": "succeeded", "status.replicas": "replicas"}

// MatchFields parses a field selector ("spec.nodeName=n1,status.phase!=Running") for a kind and
// returns a predicate on rows.
func MatchFields(k *Kind, selector string) (func(row *state.Row) bool, error) {
	sel, err := parseFields(k.Name, k.Selectable, selector)
	if err != nil {
		return nil, err
	}
	return func(row *state.Row) bool {
		f := &rowFields{row: row}
		return sel.Matches(f) && f.err == nil
	}, nil
}

// rowFields implements fields.Fields. It decodes the row only if a field requires it.
type rowFields struct {
	row  *state.Row
	body map[string]any
	err  error
}

// Has returns true: an absent field has its zero value.
func (*rowFields) Has(string) bool { return true }

// Get returns the value of a field.
func (f *rowFields) Get(field string) string {
	switch field {
	case "metadata.name":
		return f.row.Key.Name
	case "metadata.namespace":
		return f.row.Key.Namespace
	}
	if f.body == nil {
		f.err = json.Unmarshal(f.row.Body, &f.body)
	}
	if name, ok := statusCounts[field]; ok {
		status, _ := f.body["status"].(map[string]any)
		n, _ := status[name].(float64)
		return fmt.Sprint(int64(n))
	}
	return TextAt(f.body, field)
}

func parseFields(kind string, selectable []string, selector string) (fields.Selector, error) {
	if len(selector) > maxSelector {
		return nil, fmt.Errorf("field selector: longer than %d bytes", maxSelector)
	}
	known := append([]string{"metadata.name", "metadata.namespace"}, selectable...)
	// Unlike Kubernetes, skein allows spaces around fields and values.
	var unknown error
	sel, err := fields.ParseAndTransformSelector(strings.TrimSpace(selector), func(field, value string) (string, string, error) {
		field = strings.TrimSpace(field)
		if slices.Contains(known, field) {
			return field, strings.TrimSpace(value), nil
		}
		unknown = fmt.Errorf("%s is not supported for %s; supported fields: %s", field, strings.ToLower(kind), strings.Join(known, ", "))
		if near := schema.NearestName(field, known); near != "" {
			unknown = fmt.Errorf("%w; did you mean %s?", unknown, near)
		}
		return "", "", unknown
	})
	if unknown != nil {
		return nil, fmt.Errorf("field selector: %w", unknown)
	}
	if err != nil { // The library's messages do not describe the syntax.
		return nil, fmt.Errorf(`invalid field selector %q: use FIELD=VALUE or FIELD!=VALUE, separated by commas; escape "=", "," and "\" in a value with "\"`, selector)
	}
	return sel, nil
}

// TextAt returns the string or boolean at a dotted path, formatted as Kubernetes' field selectors
// see it. It returns "" for a missing field or a value of another type.
func TextAt(body map[string]any, path string) string {
	var value any = body
	for name := range strings.SplitSeq(path, ".") {
		m, ok := value.(map[string]any)
		if !ok {
			return ""
		}
		value = m[name]
	}
	switch v := value.(type) {
	case string:
		return v
	case bool:
		return fmt.Sprint(v)
	}
	return ""
}
