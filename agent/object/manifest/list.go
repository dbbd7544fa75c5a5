package manifest

import (
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// items parses the objects in a List or a typed list. Items of a typed list such as DeploymentList
// may omit apiVersion and kind.
func (p *parser) items(doc, items *value) {
	kindField, version := doc.at("kind"), doc.at("apiVersion")
	itemKind := strings.TrimSuffix(kindField.text, "List")
	want := "v1"
	var kind *object.Kind
	if itemKind != "" {
		known, ok := object.KindsByName[itemKind]
		if !ok || !known.Manifest {
			msg, hint := object.RefusedKind(itemKind)
			p.errorf(kindField.line, "kind", hint, "%s", msg)
			return
		}
		kind = known
		want = known.APIVersion
	}
	if version.text != want {
		p.errorf(version.line, "apiVersion", "use "+want, "%q is not a valid apiVersion for kind %s", schema.Clip(version.text), kindField.text)
		return
	}
	for _, f := range doc.fields {
		switch f.name {
		case "apiVersion", "kind", "metadata":
		case "items":
			if f.replaces != 0 { // using only the last value would silently drop whole objects
				p.errorf(f.line, "", "separate Lists with a line of ---", "%s", f.duplicateMessage())
			}
		default:
			p.errorf(f.line, f.name, "", "unknown field in a List")
		}
	}
	if items.shape != list && items.shape != null {
		p.errorf(items.line, "items", "", "expected a list, got %s", items.describe())
		return
	}
	outer := p.listPath
	defer func() { p.listPath = outer }()
	for i, item := range items.items {
		p.listPath = schema.Dotted(outer, schema.Indexed("items", i))
		if kind != nil && item.shape == mapping {
			item = withListType(kind, item)
			if item.at("kind").text != kind.Name {
				p.errorf(item.at("kind").line, "kind", "use kind: List", "a %s cannot contain other kinds", kindField.text)
				continue
			}
		}
		if isGenerated(item) {
			p.generated++
			continue
		}
		p.document(item)
	}
}

// isGenerated reports whether a List item is an object that a Deployment recreates automatically: a
// Revision, or a Revision's copy of a ConfigMap or Secret. An exported List contains such objects
// as well as the user's own. Applying the user's objects recreates the generated ones.
func isGenerated(item *value) bool {
	kind, version := item.at("kind"), item.at("apiVersion")
	if kind == nil || version == nil {
		return false
	}
	switch kind.text {
	case object.KindRevision:
		return version.text == object.Group
	case object.KindConfigMap, object.KindSecret:
		label := item.at("metadata").at("labels").at(object.LabelCopy)
		return version.text == "v1" && label != nil && label.text == "true"
	}
	return false
}

// withListType returns a copy of an item of a typed list with any missing apiVersion and kind
// filled in.
func withListType(k *object.Kind, item *value) *value {
	out := *item
	out.fields = item.fields[:len(item.fields):len(item.fields)]
	for _, f := range [][2]string{{"apiVersion", k.APIVersion}, {"kind", k.Name}} {
		if item.at(f[0]) == nil {
			out.fields = append(out.fields, pair{name: f[0], line: item.line, val: &value{shape: text, line: item.line, text: f[1]}})
		}
	}
	return &out
}
