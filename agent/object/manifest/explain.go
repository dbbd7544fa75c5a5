package manifest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// An UnknownFieldError names a field that a kind does not have.
type UnknownFieldError struct {
	Path, Near string // Near is a field with a similar name, or empty
}

func (e *UnknownFieldError) Error() string { return "field " + e.Path + " does not exist" }

// documented is implemented by Kubernetes types. SwaggerDoc maps JSON field names to descriptions;
// the key "" describes the type itself.
type documented interface{ SwaggerDoc() map[string]string }

func swaggerDoc(t reflect.Type) map[string]string {
	if d, ok := reflect.Zero(t).Interface().(documented); ok {
		return d.SwaggerDoc()
	}
	return nil
}

// ExplainFields describes a field of a kind like "kubectl explain", and marks how skein supports
// each of its subfields. If all is set, it lists the subfields recursively without descriptions.
func ExplainFields(kind object.Kind, path []string, all bool) (string, error) {
	typ := kind.Type
	rules := object.Schemas()[kind.Name]
	header := ""
	description := swaggerDoc(typ)[""]
	for i, name := range path {
		elem := elemType(typ)
		next := reflect.Type(nil)
		ok := false
		if elem.Kind() == reflect.Struct && !isLeaf(elem) {
			next, ok = membersOf(elem).types[name]
		}
		if !ok {
			unknown := &UnknownFieldError{Path: kind.Singular + "." + strings.Join(path[:i+1], ".")}
			if elem.Kind() == reflect.Struct && !isLeaf(elem) {
				unknown.Near = schema.NearestName(name, membersOf(elem).names)
			}
			return "", unknown
		}
		rules = childRules(rules, name)
		description = swaggerDoc(elem)[name]
		header = fmt.Sprintf("FIELD: %s <%s>%s\n", name, typeName(next), supportMark(rules))
		typ = next
	}
	var b strings.Builder
	group, version, grouped := strings.Cut(kind.APIVersion, "/")
	if !grouped {
		group, version = "", group
	}
	if grouped {
		fmt.Fprintf(&b, "GROUP:      %s\n", group)
	}
	fmt.Fprintf(&b, "KIND:       %s\nVERSION:    %s\n\n", kind.Name, version)
	if header != "" {
		b.WriteString(header + "\n")
	}
	b.WriteString("DESCRIPTION:\n" + wrap(description, "    "))
	if elem := elemType(typ); len(path) > 0 && elem.Kind() == reflect.Struct && !isLeaf(elem) {
		b.WriteString(wrap(swaggerDoc(elem)[""], "    "))
	}
	if fields := fieldList(elemType(typ), rules, all, nil); fields != "" {
		b.WriteString("\nFIELDS:\n" + fields)
	}
	return b.String(), nil
}

// fieldList lists the fields of a struct, each followed by its description or, if all is set, by
// its subfields. It does not expand a type inside itself, such as a nested JSON schema.
func fieldList(t reflect.Type, rules *schema.Field, all bool, parents []reflect.Type) string {
	if t.Kind() != reflect.Struct || isLeaf(t) || slices.Contains(parents, t) {
		return ""
	}
	parents = append(parents, t)
	indent := strings.Repeat("  ", len(parents))
	m := membersOf(t)
	docs := swaggerDoc(t)
	var b strings.Builder
	for _, name := range slices.Sorted(slices.Values(m.names)) {
		elem := m.types[name]
		rule := childRules(rules, name)
		fmt.Fprintf(&b, "%s%s\t<%s>%s\n", indent, name, typeName(elem), supportMark(rule))
		switch {
		case !all:
			b.WriteString(wrap(docs[name], indent+"  ") + "\n")
		case rule == nil || rule.Verdict != schema.NotYet && rule.Verdict != schema.Never:
			b.WriteString(fieldList(elemType(elem), rule, all, parents))
		}
	}
	return b.String()
}

// childRules returns the rules for the named field. A field without its own rules inherits its
// parent's.
func childRules(rules *schema.Field, name string) *schema.Field {
	if rules == nil {
		return nil
	}
	if child := rules.Child(name); child != nil {
		return child
	}
	return rules
}

// supportMark returns the marker that shows how a field is supported, or "" if it behaves as in
// Kubernetes.
func supportMark(rule *schema.Field) string {
	if rule == nil {
		return ""
	}
	switch rule.Verdict {
	case schema.Harmless:
		return " -only " + strings.Join(rule.Values, " or ") + "-"
	case schema.ClusterSet:
		return " -set by the cluster-"
	case schema.NotYet:
		return " -not supported yet-"
	case schema.Never:
		return " -not supported-"
	case schema.Ignored:
		if len(rule.Values) > 0 {
			return " -stored, but ignored unless " + strings.Join(rule.Values, " or ") + "-"
		}
		return " -stored, but ignored-"
	case schema.Unserved:
		return " -stored, but not provided by any node-"
	default:
		return ""
	}
}

// elemType returns the element type of t, unwrapping pointers, slices and maps.
func elemType(t reflect.Type) reflect.Type {
	for !isLeaf(t) && t.Kind() != reflect.Struct {
		t = t.Elem()
	}
	return t
}

// typeName returns the name that "kubectl explain" uses for t.
func typeName(t reflect.Type) string {
	switch {
	case t == bytesType:
		return "string"
	case t.Kind() == reflect.Pointer:
		return typeName(t.Elem())
	case t.Kind() == reflect.Slice:
		return "[]" + typeName(t.Elem())
	case t.Kind() == reflect.Map:
		return "map[" + typeName(t.Key()) + "]" + typeName(t.Elem())
	case t.Kind() == reflect.Struct:
		return t.Name()
	case t.Kind() == reflect.Bool:
		return "boolean"
	case t.Kind() == reflect.String:
		return "string"
	case t.Kind() >= reflect.Int && t.Kind() <= reflect.Uint64:
		return "integer"
	case t.Kind() == reflect.Float32, t.Kind() == reflect.Float64:
		return "number"
	}
	return "Object"
}

// wrap wraps text at 80 columns.
func wrap(text, indent string) string {
	if text == "" {
		return indent + "<no description>\n"
	}
	var b strings.Builder
	for paragraph := range strings.SplitSeq(text, "\n") {
		line := indent
		for _, word := range strings.Fields(paragraph) {
			if len(line)+len(word) >= 80 && line != indent {
				b.WriteString(strings.TrimRight(line, " ") + "\n")
				line = indent
			}
			line += word + " "
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}
