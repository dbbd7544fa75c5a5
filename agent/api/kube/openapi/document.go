package openapi

import (
	"encoding/json"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/ownership/schemas"
)

type object = map[string]any

// A dialect is a version of the OpenAPI specification.
type dialect int

const (
	v2 dialect = iota
	v3
)

const (
	refPrefixV3  = "#/components/schemas/"
	extensionGVK = "x-kubernetes-group-version-kind"
)

// A builder collects the paths and definitions of one document.
type builder struct {
	dialect dialect
	loader  *schemas.Loader
	paths   map[string]object
	defs    schemas.Definitions
	err     error // the first error of the loader
}

// build returns the JSON document that describes the resources.
func build(d dialect, loader *schemas.Loader, resources []*resource.Resource) ([]byte, error) {
	b := &builder{dialect: d, loader: loader, paths: map[string]object{}, defs: schemas.Definitions{}}
	for _, r := range resources {
		b.addResource(r)
	}
	if b.err != nil {
		return nil, b.err
	}
	defs := make(object, len(b.defs))
	for name, raw := range b.defs {
		var def object
		if err := json.Unmarshal(raw, &def); err != nil {
			return nil, fmt.Errorf("decode schema %s: %w", name, err)
		}
		defs[name] = d.convertDefinition(name, def)
	}
	doc := object{"info": object{"title": "Kubernetes", "version": "unversioned"}, "paths": b.paths}
	if d == v2 {
		doc["swagger"], doc["definitions"] = "2.0", defs
	} else {
		doc["openapi"], doc["components"] = "3.0.0", object{"schemas": defs}
	}
	return json.Marshal(doc)
}

// convertDefinition rewrites a definition for the dialect. Only v3 can express that a value is
// either a string or a number.
func (d dialect) convertDefinition(name string, def object) object {
	if d == v3 {
		if number := map[string]string{"IntOrString": "integer", "Quantity": "number"}[name[strings.LastIndexByte(name, '.')+1:]]; number != "" {
			delete(def, "type")
			def["oneOf"] = []object{{"type": "string"}, {"type": number}}
		}
	}
	d.convert(def)
	return def
}

// convert rewrites a schema and its children. As in Kubernetes, v2 has no defaults. In v3, a
// reference cannot have siblings.
func (d dialect) convert(s object) {
	if d == v2 {
		delete(s, "default")
	} else if ref, ok := s["$ref"].(string); ok {
		s["$ref"] = refPrefixV3 + strings.TrimPrefix(ref, schemas.RefPrefix)
		if len(s) > 1 {
			s["allOf"] = []object{{"$ref": s["$ref"]}}
			delete(s, "$ref")
		}
	}
	properties, _ := s["properties"].(object)
	children := []any{s["items"], s["additionalProperties"]}
	for _, child := range properties {
		children = append(children, child)
	}
	for _, child := range children {
		if child, ok := child.(object); ok {
			d.convert(child)
		}
	}
}

// ref adds a definition to the document and returns a reference to it. It returns nil if there is
// no such definition.
func (b *builder) ref(name string) object {
	ok, err := b.loader.Add(b.defs, name)
	if err != nil && b.err == nil {
		b.err = err
	}
	switch {
	case !ok:
		return nil
	case b.dialect == v2:
		return object{"$ref": schemas.RefPrefix + name}
	}
	return object{"$ref": refPrefixV3 + name}
}

// kindRef is like ref for a kind. A kind without a definition is described as an arbitrary object.
func (b *builder) kindRef(gvk schema.GroupVersionKind) object {
	name := schemas.Name(gvk)
	if b.ref(name) == nil {
		b.defs[name] = fmt.Appendf(nil, `{"type":"object","x-kubernetes-preserve-unknown-fields":true,%q:[{"group":%q,"version":%q,"kind":%q}]}`,
			extensionGVK, gvk.Group, gvk.Version, gvk.Kind)
	}
	return b.ref(name)
}
