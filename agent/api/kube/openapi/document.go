package openapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

type object = map[string]any

// A dialect is a version of the OpenAPI specification.
type dialect int

const (
	v2 dialect = iota
	v3
)

const (
	info         = `{"title":"Kubernetes","version":"unversioned"}`
	refPrefixV3  = "#/components/schemas/"
	extensionGVK = "x-kubernetes-group-version-kind"
)

// A builder collects the paths and definitions of one document.
type builder struct {
	dialect dialect
	loader  *schemas.Loader
	paths   map[string]object
	defs    schemas.Definitions
	// custom holds the names of the custom kinds in defs.
	custom map[schema.GroupVersionKind]string
	// bare describes custom kinds as arbitrary objects.
	bare bool
	err  error // the first error of the loader
}

func newBuilder(d dialect, loader *schemas.Loader) *builder {
	return &builder{dialect: d, loader: loader, paths: map[string]object{}, defs: schemas.Definitions{}, custom: map[schema.GroupVersionKind]string{}}
}

// build returns the JSON document that describes the resources. It omits the definitions whose
// names are in omit.
func (b *builder) build(resources []*resource.Resource, omit map[string]bool) ([]byte, error) {
	for _, r := range resources {
		b.addResource(r)
	}
	if b.err != nil {
		return nil, b.err
	}
	d := b.dialect
	defs := make(schemas.Definitions, len(b.defs))
	for name, raw := range b.defs {
		if omit[name] {
			continue
		}
		// Only one definition is decoded at a time, because they are many times larger then.
		var def object
		err := json.Unmarshal(raw, &def)
		if err == nil {
			defs[name], err = json.Marshal(d.convertDefinition(name, def))
		}
		if err != nil {
			return nil, fmt.Errorf("convert schema %s: %w", name, err)
		}
	}
	doc := object{"info": json.RawMessage(info), "paths": b.paths}
	if d == v2 {
		doc["swagger"] = "2.0"
		doc["definitions"] = defs
	} else {
		doc["openapi"] = "3.0.0"
		doc["components"] = object{"schemas": defs}
	}
	return json.Marshal(doc)
}

// convertDefinition rewrites a definition for the dialect. Only v3 can express that a value is
// either a string or a number.
func (d dialect) convertDefinition(name string, def object) object {
	if d == v3 && strings.HasPrefix(name, "io.k8s.apimachinery.") {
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
	name := cmp.Or(b.custom[gvk], schemas.Name(gvk))
	if b.ref(name) == nil {
		b.defs[name] = fmt.Appendf(nil, `{"type":"object","x-kubernetes-preserve-unknown-fields":true,%q:[{"group":%q,"version":%q,"kind":%q}]}`,
			extensionGVK, gvk.Group, gvk.Version, gvk.Kind)
	}
	return b.ref(name)
}
