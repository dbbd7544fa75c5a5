package manifest

import (
	"context"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// ParseNames is like ParseApplied for callers that only need to identify the objects, such as delete.
// If the manifest is invalid, it reads only each object's kind, namespace and name.
func ParseNames(ctx context.Context, filename string, data []byte, namespace string, custom CustomKinds) (out []Manifest, generated int, err error) {
	p := parser{file: filename, namespace: namespace, custom: custom, meter: &meter{ctx: ctx}}
	if err = p.parse(data); err == nil {
		return p.out, p.generated, nil
	}
	docs, readErr := read(data, p.meter)
	if readErr != nil {
		return nil, 0, err
	}
	if namespace == "" {
		namespace = object.DefaultNamespace
	}
	seen := map[state.Key]bool{}
	for len(docs) > 0 {
		doc := docs[0]
		docs = docs[1:]
		if items := doc.at("items"); items != nil && strings.HasSuffix(stringValue(doc.at("kind")), "List") {
			docs = append(items.items, docs...)
			continue
		}
		kind, _ := p.untypedKind(doc)
		if kind == nil && object.Dispensable(stringValue(doc.at("kind")), stringValue(doc.at("apiVersion"))) {
			continue // no object of this kind can exist
		}
		m, ok := parseName(kind, doc, namespace)
		if !ok {
			return nil, 0, err
		}
		if !seen[m.Key()] {
			seen[m.Key()] = true
			out = append(out, m)
		}
	}
	if len(out) == 0 {
		return nil, 0, err
	}
	return out, 0, nil
}

// convertedVersion returns the apiVersion of doc after conversion.
func convertedVersion(kind *object.Kind, doc *value) string {
	if stringValue(doc.at("apiVersion")) == "" {
		return ""
	}
	converted, _ := upgradeVersion(kind, convertAutoscaler(kind, doc))
	return stringValue(converted.at("apiVersion"))
}

// parseName reads the kind, name and namespace of an object. kind is nil unless the object is untyped.
func parseName(kind *object.Kind, doc *value, namespace string) (m Manifest, ok bool) {
	if kind == nil {
		kind = object.KindsByName[stringValue(doc.at("kind"))]
		if kind == nil || !kind.Manifest || convertedVersion(kind, doc) != kind.APIVersion {
			return m, false
		}
	}
	name := stringValue(doc.at("metadata").at("name"))
	if name == "" {
		return m, false
	}
	obj := kind.New()
	obj.SetName(name)
	if kind.Namespaced {
		if ns := stringValue(doc.at("metadata").at("namespace")); ns != "" {
			namespace = ns
		}
		obj.SetNamespace(namespace)
	}
	return Manifest{Kind: *kind, Object: obj, Line: doc.line}, true
}

// stringValue returns the text of v, or "" if v is not a string.
func stringValue(v *value) string {
	if v == nil || v.shape != text {
		return ""
	}
	return v.text
}
