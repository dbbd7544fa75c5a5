// Package ownership tracks which manager owns each field of an object. It uses the schemas, field
// sets and managedFields format of Kubernetes' server-side apply, so that skein's commands and
// Kubernetes clients can share an object.
package ownership

import (
	"fmt"
	"reflect"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/kube-openapi/pkg/schemaconv"
	"k8s.io/kube-openapi/pkg/validation/spec"
	smdschema "sigs.k8s.io/structured-merge-diff/v6/schema"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

// TypeConverter returns the converter for the built-in kinds and Scale. It loads the schemas of an
// API version on first use. For a kind without a schema, maps are merged by key and lists are
// atomic.
func TypeConverter() managedfields.TypeConverter { return converter{} }

type converter struct{}

func (converter) ObjectToTyped(obj runtime.Object, opts ...typed.ValidationOptions) (*typed.TypedValue, error) {
	return toTyped(obj, obj.GetObjectKind().GroupVersionKind(), opts...)
}

func toTyped(obj any, gvk schema.GroupVersionKind, opts ...typed.ValidationOptions) (*typed.TypedValue, error) {
	t, err := typeOf(gvk)
	if err != nil {
		return nil, err
	}
	if u, ok := obj.(*unstructured.Unstructured); ok {
		return t.FromUnstructured(u.Object, opts...)
	}
	if strings.HasPrefix(reflect.TypeOf(obj).Elem().PkgPath(), "k8s.io/") {
		return t.FromStructured(obj, opts...)
	}
	// The library's reflection does not support uint64 or netip.Addr, which skein's types use.
	body, err := json.Marshal(obj)
	if err != nil {
		return nil, err
	}
	var content map[string]any
	if err := json.Unmarshal(body, &content); err != nil {
		return nil, err
	}
	return t.FromUnstructured(content, opts...)
}

func (converter) TypedToObject(v *typed.TypedValue) (runtime.Object, error) {
	content, ok := v.AsValue().Unstructured().(map[string]any)
	if !ok {
		return nil, fmt.Errorf("%T is not an object", v.AsValue().Unstructured())
	}
	return &unstructured.Unstructured{Object: content}, nil
}

// parsers maps a schema.GroupVersion to its *typed.Parser. It holds only built-in versions, so
// requests cannot make it grow.
var parsers sync.Map

func typeOf(gvk schema.GroupVersionKind) (typed.ParseableType, error) {
	parser, ok := parsers.Load(gvk.GroupVersion())
	if !ok {
		loaded, err := loadParser(gvk.GroupVersion())
		if err != nil || loaded == nil {
			return typed.DeducedParseableType, err
		}
		parser, _ = parsers.LoadOrStore(gvk.GroupVersion(), loaded)
	}
	if t := parser.(*typed.Parser).Type(schemas.Name(gvk)); t.IsValid() {
		return t, nil
	}
	return typed.DeducedParseableType, nil
}

// loadParser returns nil if the version is not built in.
func loadParser(gv schema.GroupVersion) (*typed.Parser, error) {
	defs, err := new(schemas.Loader).Version(gv)
	if err != nil || len(defs) == 0 {
		return nil, err
	}
	models := make(map[string]*spec.Schema, len(defs))
	for name, def := range defs {
		models[name] = new(spec.Schema)
		if err := json.Unmarshal(def, models[name]); err != nil {
			return nil, fmt.Errorf("decode schema %s: %w", name, err)
		}
	}
	converted, err := schemaconv.ToSchemaFromOpenAPI(models, false)
	if err != nil {
		return nil, fmt.Errorf("convert schemas of %s: %w", gv, err)
	}
	return &typed.Parser{Schema: smdschema.Schema{Types: converted.Types}}, nil
}
