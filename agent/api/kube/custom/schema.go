package custom

import (
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/skein-dev/skein/agent/object/crd"
)

// describedSchema returns the schema of a version with its descriptions, which a compiled schema
// lacks.
func describedSchema(d *crd.Definition, version string) (*structural.Structural, error) {
	external, err := d.OpenAPI(version)
	if err != nil {
		return nil, err
	}
	var props apiextensions.JSONSchemaProps
	if err := apiextensionsv1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(external, &props, nil); err != nil {
		return nil, err
	}
	return structural.NewStructural(&props)
}

// A typeConverter gives the field manager the types of all versions of a kind. It looks them up for
// each object, so that they are dropped with their idle schemas.
type typeConverter struct {
	definitions *crd.Registry
	definition  *crd.Definition
}

func (c typeConverter) ObjectToTyped(obj runtime.Object, opts ...typed.ValidationOptions) (*typed.TypedValue, error) {
	gvk := obj.GetObjectKind().GroupVersionKind()
	if gvk.GroupKind() != c.definition.GroupKind() || c.definition.Version(gvk.Version) == nil {
		return nil, runtime.NewNotRegisteredErrForKind(c.definition.Name, gvk)
	}
	compiled, err := c.definitions.Schema(c.definition, gvk.Version)
	if err != nil {
		return nil, err
	}
	types, err := compiled.TypeConverter()
	if err != nil {
		return nil, err
	}
	return types.ObjectToTyped(obj, opts...)
}

// TypedToObject needs no schema.
func (typeConverter) TypedToObject(v *typed.TypedValue) (runtime.Object, error) {
	return managedfields.NewDeducedTypeConverter().TypedToObject(v)
}
