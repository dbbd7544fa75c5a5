package ownership

import (
	"fmt"
	"slices"

	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v6/typed"
	"sigs.k8s.io/structured-merge-diff/v6/value"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// A Field is a part of an object that a manager can own.
type Field struct {
	Path  fieldpath.Path
	At    string // the path as shown in errors: spec.template.spec.containers[0].image
	Value any    // as decoded from JSON
	leaf  bool   // the field is replaced as a whole
}

// typedValue returns a stored object with its schema.
func typedValue(obj object.Object) (*typed.TypedValue, error) {
	kind := object.KindOf(obj)
	bare := kind.Shallow(obj)
	bare.SetManagedFields(nil)
	v, err := toTyped(bare, kubeschema.FromAPIVersionAndKind(kind.APIVersion, kind.Name), typed.AllowDuplicates)
	if err != nil {
		return nil, fmt.Errorf("track fields of %s: %w", object.KeyOf(obj), err)
	}
	return v, nil
}

// userFields returns the paths in set that users can write.
func userFields(set *fieldpath.Set) *fieldpath.Set {
	out := fieldpath.NewSet()
	set.Iterate(func(path fieldpath.Path) {
		name := func(i int) string {
			if i >= len(path) || path[i].FieldName == nil {
				return ""
			}
			return *path[i].FieldName
		}
		switch name(0) {
		case "apiVersion", "kind", "status":
			return
		case "metadata":
			if !slices.Contains([]string{"labels", "annotations", "finalizers", "ownerReferences", "generateName"}, name(1)) ||
				name(1) == "annotations" && (len(path) == 2 || object.IsClusterAnnotation(name(2))) {
				return
			}
		}
		out.Insert(path)
	})
	return out
}

// fieldsOf returns the fields of v that users can write, keyed by the string form of their paths.
func fieldsOf(v *typed.TypedValue) (map[string]Field, error) {
	set, err := v.ToFieldSet()
	if err != nil {
		return nil, err
	}
	out := make(map[string]Field)
	collect(out, userFields(set), nil, "", v.AsValue().Unstructured())
	return out, nil
}

// collect adds the fields in set, which is relative to the value v at the given path.
func collect(out map[string]Field, set *fieldpath.Set, path fieldpath.Path, at string, v any) {
	visit := func(element fieldpath.PathElement, at string, v any) {
		path := append(slices.Clip(path), element)
		children, nested := set.Children.Get(element)
		if set.Members.Has(element) {
			out[path.String()] = Field{Path: path, At: at, Value: v, leaf: !nested}
		}
		if nested {
			collect(out, children, path, at, v)
		}
	}
	switch v := v.(type) {
	case map[string]any:
		for name, child := range v {
			childAt := name
			if at != "" {
				childAt = schema.Keyed(at, name)
			}
			visit(fieldpath.FieldNameElement(name), childAt, child)
		}
	case []any:
		var example fieldpath.PathElement // all items of a list have the same key fields
		set.Members.Iterate(func(element fieldpath.PathElement) { example = element })
		for i, item := range v {
			visit(itemElement(example, item), schema.Indexed(at, i), item)
		}
	}
}

// keyDefaults holds the values of the list keys that an item may omit.
var keyDefaults = map[string]any{"name": "", "protocol": "TCP"}

// itemElement returns the path element of a list item, given that of another item.
func itemElement(example fieldpath.PathElement, item any) fieldpath.PathElement {
	if example.Key == nil {
		return fieldpath.ValueElement(value.NewValueInterface(item))
	}
	fields, _ := item.(map[string]any)
	key := slices.Clone(*example.Key)
	for i := range key {
		v, ok := fields[key[i].Name]
		if !ok {
			v = keyDefaults[key[i].Name]
		}
		key[i].Value = value.NewValueInterface(v)
	}
	return fieldpath.PathElement{Key: &key}
}
