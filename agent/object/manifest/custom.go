package manifest

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	objectkind "github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Custom objects and their definitions are not decoded into Go types. The parser only identifies
// them, and the store checks their fields against the schema.

// A CustomKind holds the parts of a CustomResourceDefinition that are needed to identify objects.
type CustomKind struct {
	Definition string // the name of the CustomResourceDefinition
	Namespaced bool
	Versions   []string // the served versions
}

// CustomKinds finds the custom kinds that a cluster serves.
type CustomKinds func(kubeschema.GroupKind) (CustomKind, bool)

// QualifiedName returns the name under which a custom kind is printed, as in kubectl:
// "cluster.postgresql.cnpg.io".
func QualifiedName(gk kubeschema.GroupKind) string { return strings.ToLower(gk.Kind) + "." + gk.Group }

// Untyped reports whether m is a custom object or a CustomResourceDefinition. The Object of such a
// manifest has only metadata; see [Manifest.Desired].
func (m *Manifest) Untyped() bool { return m.desired != nil }

// Desired returns a copy of the fields that an untyped manifest specifies, in the manifest's
// version.
func (m *Manifest) Desired() *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: runtime.DeepCopyJSON(m.desired)}
}

// noteDefinitions records the kinds that the definitions among docs introduce, so that an object may
// precede its definition.
func (p *parser) noteDefinitions(docs []*value) {
	for _, doc := range docs {
		if items := doc.at("items"); items != nil {
			p.noteDefinitions(items.items)
		}
		if !isDefinition(doc) {
			continue
		}
		spec := doc.at("spec")
		k := CustomKind{Definition: stringValue(doc.at("metadata").at("name")), Namespaced: stringValue(spec.at("scope")) == "Namespaced"}
		if versions := spec.at("versions"); versions != nil {
			for _, v := range versions.items {
				if served := v.at("served"); served != nil && (served.text == "true" || yaml11Booleans[served.text]) {
					k.Versions = append(k.Versions, stringValue(v.at("name")))
				}
			}
		}
		if object.IsCustom(k.Definition) {
			p.defined[kubeschema.GroupKind{Group: stringValue(spec.at("group")), Kind: stringValue(spec.at("names").at("kind"))}] = k
		}
	}
}

func isDefinition(doc *value) bool {
	return stringValue(doc.at("kind")) == object.KindCustomResourceDefinition && strings.HasPrefix(stringValue(doc.at("apiVersion")), "apiextensions.k8s.io/")
}

// customKind returns the custom kind of a document.
func (p *parser) customKind(doc *value) (CustomKind, bool) {
	gk := kubeschema.FromAPIVersionAndKind(stringValue(doc.at("apiVersion")), stringValue(doc.at("kind"))).GroupKind()
	if !strings.Contains(gk.Group, ".") {
		return CustomKind{}, false
	}
	if k, ok := p.defined[gk]; ok || p.custom == nil {
		return k, ok
	}
	return p.custom(gk)
}

// untypedKind returns the kind of a custom object or a definition, and the apiVersions that its
// manifest may use. It returns nil for other documents.
func (p *parser) untypedKind(doc *value) (kind *object.Kind, apiVersions []string) {
	if isDefinition(doc) {
		kind = object.KindsByName[object.KindCustomResourceDefinition]
		return kind, []string{kind.APIVersion}
	}
	custom, ok := p.customKind(doc)
	if !ok {
		return nil, nil
	}
	plural, group, _ := strings.Cut(custom.Definition, ".")
	for _, version := range custom.Versions {
		apiVersions = append(apiVersions, group+"/"+version)
	}
	return &object.Kind{
		Name: custom.Definition, Singular: QualifiedName(kubeschema.GroupKind{Group: group, Kind: doc.at("kind").text}), Plural: plural,
		Namespaced: custom.Namespaced, Manifest: true, Restore: objectkind.RestoreLast,
		New: func() object.Object { return &object.Custom{Definition: custom.Definition} },
	}, apiVersions
}

// untyped parses a custom object or a definition.
func (p *parser) untyped(kind *object.Kind, apiVersions []string, doc *value) {
	if version := doc.at("apiVersion"); !slices.Contains(apiVersions, version.text) {
		hint := "use " + strings.Join(apiVersions, " or ")
		if len(apiVersions) == 0 {
			hint = "its CustomResourceDefinition serves no version"
		}
		p.errorf(version.line, "apiVersion", hint, "%q is not a valid apiVersion for kind %s", schema.Clip(version.text), schema.Clip(doc.at("kind").text))
		return
	}
	d := decoder{lines: map[string]int{}}
	m := Manifest{Kind: *kind, Object: kind.New(), File: p.file, Line: doc.line, listPath: p.listPath, lines: d.lines, Lenient: p.skipUnsupported}
	m.readSource(doc)
	m.desired = d.untyped(doc, m.Object)
	if len(d.List) == 0 {
		m.Generated = generateName(m.Object)
		d.warnings = append(d.warnings, p.setNamespace(kind, m.Object)...)
		desired := unstructured.Unstructured{Object: m.desired}
		desired.SetName(m.Object.GetName())
		desired.SetNamespace(m.Object.GetNamespace())
		if m.Object.GetName() == "" {
			d.Add("metadata.name", "is required")
		}
	}

	m.warnings = d.warnings
	if len(d.List) > 0 {
		p.errs = append(p.errs, m.locate(d.List)...)
		return
	}
	p.add(m)
}

// untyped returns the content of doc without the fields that the cluster sets, and decodes its
// metadata into obj.
func (d *decoder) untyped(doc *value, obj object.Object) map[string]any {
	for _, r := range repeatedKeys(doc, "") {
		d.warnings = append(d.warnings, r.problem())
	}
	out := map[string]any{}
	for _, f := range doc.fields {
		d.lines[f.name] = f.line
		if f.name != "metadata" {
			out[f.name] = d.plain(f.val, f.name, 1)
		} else if f.val.shape != null {
			out[f.name] = d.metadata(f.val, obj)
		}
	}
	return out
}

// metadata decodes the metadata of an untyped object as strictly as that of other kinds.
func (d *decoder) metadata(v *value, obj object.Object) map[string]any {
	field := fieldOf(obj, "ObjectMeta")
	d.out = nil
	coerce(v, field.Type())
	d.value(v, field.Type(), object.Schemas()[object.KindConfigMap].Child("metadata"), "metadata")
	if len(d.List) > 0 {
		return nil
	}
	meta := field.Addr().Interface().(*metav1.ObjectMeta)
	var out map[string]any
	err := json.Unmarshal(d.out, meta)
	if err == nil {
		maps.DeleteFunc(meta.Annotations, func(key, _ string) bool { return object.IsClusterAnnotation(key) })
		out, err = runtime.DefaultUnstructuredConverter.ToUnstructured(meta)
	}
	if err != nil {
		d.Add("metadata", "cannot be decoded: %v", err)
	}
	return out
}

// maxLocatedDepth limits the paths whose lines are recorded. The schema in a definition has many
// long paths, and an error in a deeper field gets the line of an ancestor.
const maxLocatedDepth = 8

// plain converts v to the types of unstructured objects. Scalars are read as kubectl reads them.
func (d *decoder) plain(v *value, path string, depth int) any {
	child := func(c *value, line int, at func() string) any {
		if depth >= maxLocatedDepth {
			return d.plain(c, path, depth)
		}
		childPath := at()
		d.lines[childPath] = line
		return d.plain(c, childPath, depth+1)
	}
	switch v.shape {
	case null:
		return nil
	case boolean:
		return v.text == "true"
	case integer, decimal:
		return d.number(v, path)
	case list:
		out := make([]any, len(v.items))
		for i, item := range v.items {
			out[i] = child(item, item.line, func() string { return schema.Indexed(path, i) })
		}
		return out
	case mapping:
		out := make(map[string]any, len(v.fields))
		for _, f := range v.fields {
			out[f.name] = child(f.val, f.line, func() string { return schema.Keyed(path, f.name) })
		}
		return out
	}
	if b, ok := yaml11Booleans[v.text]; ok && v.plain {
		return b
	}
	return v.text
}

// number returns an int64 if the number is whole, such as Helm's 1e+06, and a float64 otherwise.
func (d *decoder) number(v *value, path string) any {
	var i int64
	if n := (yaml.Node{Kind: yaml.ScalarNode, Tag: "!!int", Value: v.text}); v.shape == integer && n.Decode(&i) == nil {
		return i
	}
	f, ok := parseNumber(v)
	if !ok {
		d.Add(path, "expected a finite number, got %s", v.describe())
	}
	if f == math.Trunc(f) && math.Abs(f) < 1<<63 {
		return int64(f)
	}
	return f
}

// missingDefinition returns the message and the hint for an object of an unknown custom kind.
func missingDefinition(kind, apiVersion string) (msg, hint string) {
	hint = `install its operator first, or add its CustomResourceDefinition to the manifest; "skein get crds" lists the installed ones`
	if alternative := object.CustomResourceHint(kind, apiVersion); alternative != object.CustomResourceHint("", "") { // not the generic hint
		hint = "install its operator first; or, without the operator: " + alternative
	}
	return fmt.Sprintf("kind %s in %s is a custom resource whose definition is not installed", schema.Clip(kind), schema.Clip(apiVersion)), hint
}
