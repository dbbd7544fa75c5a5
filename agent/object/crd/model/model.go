// Package model derives the OpenAPI definitions of a custom kind, and the types for its field
// ownership, from its structural schema.
package model

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	openapiv2 "k8s.io/apiextensions-apiserver/pkg/controller/openapi/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

// The built-in definitions that the results refer to.
const (
	ObjectMeta = schemas.MetaPrefix + "ObjectMeta"
	ListMeta   = schemas.MetaPrefix + "ListMeta"
)

// Name returns the name of a custom kind's definition, such as io.cnpg.postgresql.v1.Cluster.
func Name(gvk schema.GroupVersionKind) string {
	labels := strings.Split(gvk.Group, ".")
	slices.Reverse(labels)
	return strings.Join(append(labels, gvk.Version, gvk.Kind), ".")
}

// V3 returns the definition of a kind for OpenAPI v3. Its references have the syntax of package
// schemas. s is not modified, and may be nil.
func V3(gvk schema.GroupVersionKind, s *structural.Structural) *spec.Schema {
	if s == nil {
		return withKind(gvk, typed("object"))
	}
	out := s.DeepCopy().Unfold().ToKubeOpenAPI()
	addObjectFields(out)
	describeEmbedded(out, false)
	return withKind(gvk, out)
}

// V2 is like V3, but omits what OpenAPI v2 cannot express. It also omits the fields of objects that
// may have others, which old clients would reject.
func V2(gvk schema.GroupVersionKind, s *structural.Structural) *spec.Schema {
	if s == nil || s.XPreserveUnknownFields {
		return withKind(gvk, typed("object"))
	}
	out := openapiv2.ToStructuralOpenAPIV2(s).ToKubeOpenAPI()
	addObjectFields(out)
	describeEmbedded(out, true)
	return withKind(gvk, out)
}

// List returns the definition of the list of a kind.
func List(item schema.GroupVersionKind, listKind string) *spec.Schema {
	out := typed("object").WithDescription(listKind + " is a list of " + item.Kind).WithRequired("items")
	addObjectFields(out)
	out.SetProperty("metadata", *spec.RefSchema(schemas.RefPrefix + ListMeta))
	out.SetProperty("items", *spec.ArrayProperty(spec.RefSchema(schemas.RefPrefix + Name(item))))
	return withKind(item.GroupVersion().WithKind(listKind), out)
}

// TypeConverter returns the converter for the field ownership of one version of a kind.
func TypeConverter(gvk schema.GroupVersionKind, s *structural.Structural) (managedfields.TypeConverter, error) {
	if s == nil {
		return managedfields.NewDeducedTypeConverter(), nil
	}
	defs := schemas.Definitions{}
	if _, err := new(schemas.Loader).Add(defs, ObjectMeta); err != nil {
		return nil, err
	}
	// The kind's real name could be that of a built-in definition.
	models := map[string]*spec.Schema{"object": V3(gvk, s)}
	for name, def := range defs {
		models[name] = new(spec.Schema)
		if err := json.Unmarshal(def, models[name]); err != nil {
			return nil, fmt.Errorf("decode schema %s: %w", name, err)
		}
	}
	converter, err := managedfields.NewTypeConverter(models, false)
	if err != nil {
		return nil, fmt.Errorf("convert the schema of %s: %w", gvk, err)
	}
	return converter, nil
}

func typed(name string) *spec.Schema { return new(spec.Schema).Typed(name, "") }

func withKind(gvk schema.GroupVersionKind, s *spec.Schema) *spec.Schema {
	s.AddExtension("x-kubernetes-group-version-kind", []any{map[string]any{"group": gvk.Group, "version": gvk.Version, "kind": gvk.Kind}})
	return s
}

// addObjectFields adds the fields that every object has, whatever its schema declares.
func addObjectFields(s *spec.Schema) {
	for _, name := range []string{"apiVersion", "kind"} {
		s.SetProperty(name, *typed("string").WithDescription(metav1.TypeMeta{}.SwaggerDoc()[name]))
	}
	s.SetProperty("metadata", *spec.RefSchema(schemas.RefPrefix + ObjectMeta).WithDescription(metav1.PartialObjectMetadata{}.SwaggerDoc()["metadata"]))
}

// describeEmbedded adds those fields to the embedded objects in s.
func describeEmbedded(s *spec.Schema, v2 bool) {
	if s == nil {
		return
	}
	for name, child := range s.Properties {
		describeEmbedded(&child, v2)
		s.Properties[name] = child
	}
	if s.Items != nil {
		describeEmbedded(s.Items.Schema, v2)
	}
	if s.AdditionalProperties != nil {
		describeEmbedded(s.AdditionalProperties.Schema, v2)
	}
	embedded, _ := s.Extensions.GetBool("x-kubernetes-embedded-resource")
	open, _ := s.Extensions.GetBool("x-kubernetes-preserve-unknown-fields")
	if !embedded || open && v2 {
		return
	}
	addObjectFields(s)
	for _, name := range []string{"kind", "apiVersion"} {
		if !slices.Contains(s.Required, name) {
			s.Required = append(slices.Clip(s.Required), name)
		}
	}
}
