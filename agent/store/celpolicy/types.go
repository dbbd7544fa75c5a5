package celpolicy

import (
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"
	apiservercel "k8s.io/apiserver/pkg/cel"
	"k8s.io/apiserver/pkg/cel/openapi"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/crd/model"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

// A typeLoader derives the CEL types of kinds from their OpenAPI definitions. It keeps the
// definitions that it has unpacked, so discard it after use.
type typeLoader struct {
	definitions *crd.Registry
	builtin     schemas.Loader
}

// kinds yields the built-in and custom kinds with the names of their resources.
func (l *typeLoader) kinds() iter.Seq2[string, schema.GroupVersionKind] {
	return func(yield func(string, schema.GroupVersionKind) bool) {
		for _, k := range object.KindsByName {
			if !yield(k.Plural, schema.FromAPIVersionAndKind(k.APIVersion, k.Name)) {
				return
			}
		}
		for _, d := range l.definitions.Current().All() {
			for i := range d.Versions {
				if v := &d.Versions[i]; v.Served && !yield(d.Names.Plural, d.GroupKind().WithVersion(v.Name)) {
					return
				}
			}
		}
	}
}

// load returns the type of a kind, or nil if the kind is unknown.
func (l *typeLoader) load(kind schema.GroupVersionKind) (*apiservercel.DeclType, error) {
	root := spec.RefSchema(schemas.RefPrefix + schemas.Name(kind))
	if d := l.definitions.Current().ForKind(kind.GroupKind()); d != nil && d.Version(kind.Version) != nil {
		compiled, err := l.definitions.Schema(d, kind.Version)
		if err != nil {
			return nil, fmt.Errorf("compile the schema of %s: %w", kind.Kind, err)
		}
		root = model.V3(kind, compiled.Structural)
	}
	if err := l.inline(root, schemas.Definitions{}, nil); err != nil {
		return nil, fmt.Errorf("load the schema of %s: %w", kind.Kind, err)
	}
	t := openapi.SchemaDeclType(root, true)
	if t != nil {
		t = t.MaybeAssignTypeName(model.Name(kind))
	}
	return t, nil
}

// inline replaces the references in s with their definitions. enclosing lists the definitions that
// contain s. A reference to one of them becomes an object without fields.
func (l *typeLoader) inline(s *spec.Schema, defs schemas.Definitions, enclosing []string) error {
	if name, ok := strings.CutPrefix(s.Ref.String(), schemas.RefPrefix); ok {
		*s = (spec.Schema{})
		if slices.Contains(enclosing, name) {
			s.Typed("object", "")
			return nil
		}
		if found, err := l.builtin.Add(defs, name); !found {
			return err
		}
		if err := json.Unmarshal(defs[name], s); err != nil {
			return err
		}
		enclosing = append(enclosing, name)
	}
	for name, field := range s.Properties {
		if err := l.inline(&field, defs, enclosing); err != nil {
			return err
		}
		s.Properties[name] = field
	}
	if s.Items != nil && s.Items.Schema != nil {
		return l.inline(s.Items.Schema, defs, enclosing)
	}
	if s.AdditionalProperties != nil && s.AdditionalProperties.Schema != nil {
		return l.inline(s.AdditionalProperties.Schema, defs, enclosing)
	}
	return nil
}
