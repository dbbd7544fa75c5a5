package manifest

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ExplainCustomFields is like [ExplainFields] for one version of a custom kind.
func ExplainCustomFields(gvk kubeschema.GroupVersionKind, root *apiextensionsv1.JSONSchemaProps, path []string, all bool) (string, error) {
	if len(path) > 0 && path[0] == "metadata" { // a schema does not describe it
		kind := *object.KindsByName[object.KindConfigMap]
		kind.Name = gvk.Kind
		kind.APIVersion = gvk.GroupVersion().String()
		kind.Singular = strings.ToLower(gvk.Kind)
		return ExplainFields(kind, path, all)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "GROUP:      %s\nKIND:       %s\nVERSION:    %s\n\n", gvk.Group, gvk.Kind, gvk.Version)
	field := root
	for i, name := range path {
		fields := elemSchema(field).Properties
		next, ok := fields[name]
		if !ok {
			return "", &UnknownFieldError{
				Path: strings.ToLower(gvk.Kind) + "." + strings.Join(path[:i+1], "."), Near: schema.NearestName(name, slices.Sorted(maps.Keys(fields))),
			}
		}
		field = &next
	}
	if len(path) > 0 {
		fmt.Fprintf(&b, "FIELD: %s <%s>\n%s\n", path[len(path)-1], schemaTypeName(field), constraints(field, ""))
	}
	b.WriteString("DESCRIPTION:\n" + wrap(field.Description, "    "))
	if elem := elemSchema(field); elem != field && elem.Description != "" {
		b.WriteString(wrap(elem.Description, "    "))
	}
	if elem := elemSchema(field); len(elem.Properties) > 0 {
		b.WriteString("\nFIELDS:\n")
		writeProperties(&b, elem, all, "  ")
	}
	return b.String(), nil
}

// writeProperties is like fieldList for a schema.
func writeProperties(b *strings.Builder, s *apiextensionsv1.JSONSchemaProps, all bool, indent string) {
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		field := s.Properties[name]
		mark := ""
		if slices.Contains(s.Required, name) {
			mark = " -required-"
		}
		fmt.Fprintf(b, "%s%s\t<%s>%s\n", indent, name, schemaTypeName(&field), mark)
		if all {
			writeProperties(b, elemSchema(&field), all, indent+"  ")
		} else {
			b.WriteString(constraints(&field, indent+"  ") + wrap(field.Description, indent+"  ") + "\n")
		}
	}
}

// constraints returns lines with the allowed values and the default of a field.
func constraints(s *apiextensionsv1.JSONSchemaProps, indent string) (lines string) {
	var values []string
	for _, v := range s.Enum {
		text := string(v.Raw)
		_ = json.Unmarshal(v.Raw, &text) // removes the quotes of a string
		values = append(values, text)
	}
	if len(values) > 0 {
		lines = wrap("Values: "+strings.Join(values, ", "), indent)
	}
	if s.Default != nil {
		lines += wrap("Default: "+string(s.Default.Raw), indent)
	}
	return lines
}

// childSchema returns the schema of the items of a list or the values of a map, or nil.
func childSchema(s *apiextensionsv1.JSONSchemaProps) *apiextensionsv1.JSONSchemaProps {
	switch {
	case s.Items != nil:
		return s.Items.Schema
	case s.AdditionalProperties != nil:
		return s.AdditionalProperties.Schema
	}
	return nil
}

// elemSchema is like elemType for a schema.
func elemSchema(s *apiextensionsv1.JSONSchemaProps) *apiextensionsv1.JSONSchemaProps {
	for childSchema(s) != nil {
		s = childSchema(s)
	}
	return s
}

// schemaTypeName is like typeName for a schema.
func schemaTypeName(s *apiextensionsv1.JSONSchemaProps) string {
	switch child := childSchema(s); {
	case s.XIntOrString:
		return "IntOrString"
	case child != nil && s.Type == "array":
		return "[]" + schemaTypeName(child)
	case child != nil:
		return "map[string]" + schemaTypeName(child)
	case s.Type == "" || s.Type == "object":
		return "Object"
	}
	return s.Type
}
