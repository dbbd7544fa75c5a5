package manifest

import (
	"math"
	"reflect"
	"strconv"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/schema"
)

// kubectl reads YAML 1.1 and converts it to JSON, so it accepts some values that YAML 1.2 reads
// differently, such as "yes" for true. The functions in this file interpret such a value as kubectl
// does, but only if the field's type would otherwise reject the value. In a string field, an
// unquoted "yes" is still a string.

// yaml11Booleans are the booleans of YAML 1.1 that YAML 1.2 reads as strings.
var yaml11Booleans = map[string]bool{
	"y": true, "Y": true, "yes": true, "Yes": true, "YES": true, "on": true, "On": true, "ON": true,
	"n": false, "N": false, "no": false, "No": false, "NO": false, "off": false, "Off": false, "OFF": false,
}

// coerce converts each scalar in v, in place, to the type of the corresponding field of t. Unknown
// fields and values that cannot be converted are left for the decoder to report.
func coerce(v *value, t reflect.Type) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case isLeaf(t):
		coerceScalar(v, t)
	case t.Kind() == reflect.Struct:
		types := membersOf(t).types
		for _, f := range v.fields {
			if member, known := types[f.name]; known {
				coerce(f.val, member)
			}
		}
	case t.Kind() == reflect.Map:
		for _, f := range v.fields {
			coerce(f.val, t.Elem())
		}
	default:
		for _, item := range v.items {
			coerce(item, t.Elem())
		}
	}
}

func coerceScalar(v *value, t reflect.Type) {
	switch {
	case t.Kind() == reflect.Bool && v.plain:
		if b, ok := yaml11Booleans[v.text]; ok {
			v.shape = boolean
			v.text = strconv.FormatBool(b)
		}
	case v.shape == decimal && (t == intOrStringType || reflect.Zero(t).CanInt()):
		if f, ok := parseNumber(v); ok && f == math.Trunc(f) && math.Abs(f) < 1<<63 {
			v.shape = integer
			v.text = strconv.FormatInt(int64(f), 10)
		}
	case t == quantityType && (v.shape == integer || v.shape == decimal):
		if _, err := resource.ParseQuantity(v.text); err == nil {
			return
		}
		if f, ok := parseNumber(v); ok { // 1_000, 0x10
			v.text = strconv.FormatFloat(f, 'f', -1, 64)
		}
	}
}

// parseNumber returns the value of a finite number in any of YAML's notations.
func parseNumber(v *value) (f float64, ok bool) {
	n := yaml.Node{Kind: yaml.ScalarNode, Value: v.text}
	err := n.Decode(&f)
	return f, err == nil && !math.IsInf(f, 0) && !math.IsNaN(f)
}

// A repeatedKey is a key that appears more than once in a mapping.
type repeatedKey struct {
	path string
	pair
}

func (r repeatedKey) problem() schema.Problem {
	msg := "is specified twice; the value on line " + strconv.Itoa(r.replaces) + " is ignored"
	if r.path == "kind" {
		msg += " (separate objects with a line of ---)"
	}
	return schema.Problem{Path: r.path, Msg: msg}
}

// repeatedKeys lists the repeated keys in v, which is located at path.
func repeatedKeys(v *value, path string) (out []repeatedKey) {
	for _, f := range v.fields {
		if f.replaces == 0 && len(f.val.fields)+len(f.val.items) == 0 {
			continue
		}
		at := schema.Dotted(path, f.name)
		if f.replaces != 0 {
			out = append(out, repeatedKey{at, f})
		}
		out = append(out, repeatedKeys(f.val, at)...)
	}
	for i, item := range v.items {
		out = append(out, repeatedKeys(item, schema.Indexed(path, i))...)
	}
	return out
}

// readUnique is like read, but a repeated key is an error. It is used for patches and edits, whose
// responses cannot carry a warning.
func readUnique(data []byte) ([]*value, error) {
	docs, err := read(data, nil)
	for _, doc := range docs {
		if all := repeatedKeys(doc, ""); len(all) > 0 {
			return nil, &treeError{line: all[0].line, msg: all[0].duplicateMessage()}
		}
	}
	return docs, err
}
