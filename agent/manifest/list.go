package manifest

import (
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// items takes the objects out of a List, or of one of a kind: what its items do
// not say of themselves, a DeploymentList says for them.
func (p *parser) items(doc, items *value) {
	word, version := doc.at("kind"), doc.at("apiVersion")
	of, want := strings.TrimSuffix(word.text, "List"), "v1"
	var kind *object.Kind
	if of != "" {
		known, ok := object.KindsByName[of]
		if !ok || !known.Manifest {
			msg, hint := object.RefusedKind(of)
			p.fault(word.line, "kind", hint, "%s", msg)
			return
		}
		kind, want = known, known.APIVersion
	}
	if version.text != want {
		p.fault(version.line, "apiVersion", "write "+want, "%q does not have the kind %s", schema.Clip(version.text), word.text)
		return
	}
	for _, f := range doc.fields {
		switch f.name {
		case "apiVersion", "kind", "metadata":
		case "items":
			if f.replaces != 0 { // the last value would silently drop whole objects
				p.fault(f.line, "", "separate Lists with a line of ---", "%s", f.twice())
			}
		default:
			p.fault(f.line, f.name, "", "unknown field of a List")
		}
	}
	if items.shape != list && items.shape != nothing {
		p.fault(items.line, "items", "", "want a list, got %s", items.short())
		return
	}
	outer := p.within
	defer func() { p.within = outer }()
	for i, item := range items.items {
		p.within = schema.Dotted(outer, schema.Indexed("items", i))
		if kind != nil && item.shape == mapping {
			if item = inherited(kind, item); item.at("kind").text != kind.Name {
				p.fault(item.at("kind").line, "kind", "write kind: List", "a %s holds no other kind", word.text)
				continue
			}
		}
		if ownMake(item) {
			p.past++
			continue
		}
		p.document(item)
	}
}

// ownMake reports whether an item of a List is what a Deployment makes anew by itself: a
// Revision, or a ConfigMap or Secret that one keeps. They are printed among what people
// made, and come back when that is applied.
func ownMake(item *value) bool {
	kind, version := item.at("kind"), item.at("apiVersion")
	if kind == nil || version == nil {
		return false
	}
	switch kind.text {
	case object.KindRevision:
		return version.text == object.Group
	case object.KindConfigMap, object.KindSecret:
		kept := item.at("metadata").at("labels").at(object.LabelCopy)
		return version.text == "v1" && kept != nil && kept.text == "true"
	}
	return false
}

// inherited is an item of a list of a kind, with what it leaves to the list.
func inherited(k *object.Kind, item *value) *value {
	out := *item
	out.fields = item.fields[:len(item.fields):len(item.fields)]
	for _, f := range [][2]string{{"apiVersion", k.APIVersion}, {"kind", k.Name}} {
		if item.at(f[0]) == nil {
			out.fields = append(out.fields, pair{name: f[0], line: item.line, val: &value{shape: text, line: item.line, text: f[1]}})
		}
	}
	return &out
}
