// Package manifest reads what people write: strict YAML and JSON, files as programs save
// them, patches and edits. It makes objects of them, notes in managedFields who set which
// field, and finds conflicts between managers. What fields mean, their defaults and limits
// are those of package object.
package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// A Manifest is one object as a person wants it.
type Manifest struct {
	Kind   object.Kind
	Object object.Object // defaults filled in and validated; without uid and status
	File   string        // where it was written
	Line   int
	// Alone is set of what a verb makes by itself, such as "skein run": it belongs
	// to no set of manifests, and is pruned with none.
	Alone bool

	within string         // path of the object in a List
	lines  map[string]int // of every path that was given
	doubts []schema.Problem

	keepReplicas bool // another than the person who wrote it sets them
	seen         seen
	// expect and uid are those that the object must have, see [Manifest.IfUnchanged];
	// 0 and "" for any.
	expect uint64
	uid    string
}

// seen is what a manifest says of the object that it was made from: it was printed,
// edited, and comes back. What it does not say is 0 or "".
type seen struct {
	version    uint64
	generation int64
	uid        string
}

// IfUnchanged makes m refuse an object that is another one, or of another version,
// than m says that it was made from.
func (m *Manifest) IfUnchanged() { m.expect, m.uid = m.seen.version, m.seen.uid }

// Key returns the key of the object.
func (m *Manifest) Key() state.Key {
	return state.Key{Kind: m.Kind.Name, Namespace: m.Object.GetNamespace(), Name: m.Object.GetName()}
}

// Remade reports whether m was printed in a List of a Pod that a Deployment made. Where
// it is no more, the Deployment makes another.
func (m *Manifest) Remade() bool {
	return m.within != "" && m.Kind.Name == object.KindPod && m.gives("metadata.ownerReferences")
}

// gives reports whether the person wrote this field.
func (m *Manifest) gives(path string) bool {
	_, ok := m.lines[path]
	return ok
}

// Refuse says what is wrong with m beside what else there is, at a path of it.
func (m *Manifest) Refuse(path, hint, msg string) error {
	return m.fail([]schema.Problem{{Path: path, Hint: hint, Msg: msg}})
}

// fail places faults in the file.
func (m *Manifest) fail(list []schema.Problem) error {
	return join(m.placed(list))
}

// Doubts tells, with file and line, what manifests say and may not mean. What is the same of
// several objects is told of the first. Of many it tells some, and how many there are besides.
func Doubts(all []Manifest) []string {
	var out []string
	more := 0
	told := make(map[string]bool)
	for i := range all {
		for _, e := range all[i].placed(all[i].doubts) {
			if e.Path == "apiVersion" {
				if told[e.Msg] {
					continue
				}
				told[e.Msg] = true
			}
			if len(out) < maxDoubts {
				out = append(out, e.Error())
			} else {
				more++
			}
		}
	}
	if more > 0 {
		out = append(out, fmt.Sprintf("and %d more values like these", more))
	}
	return out
}

func (m *Manifest) placed(list []schema.Problem) []*Error {
	return under(m.within, place(m.File, title(m.Object), m.Line, m.lines, list))
}

// under puts the path of an object in a List before those of its faults.
func under(within string, all []*Error) []*Error {
	for _, e := range all {
		if within != "" {
			e.Path = strings.TrimSuffix(schema.Dotted(within, e.Path), ".")
		}
	}
	return all
}

// Parse reads a file of YAML documents or JSON objects, strictly: what is not
// understood is an error and nothing is dropped. Objects that name no namespace
// get the one given; defaults are filled in, and every object is validated. The
// error is a *ManifestError that tells all faults, up to [maxTold].
func Parse(filename string, data []byte, namespace string) ([]Manifest, error) {
	out, _, err := ParseFiles(filename, data, nil, namespace)
	return out, err
}

// ParseFiles is Parse of several files that were sent as one; starts has the line, from
// 1, on which each begins. It also returns how many objects of Lists it read past,
// because the cluster makes them by itself.
func ParseFiles(filename string, data []byte, starts []int32, namespace string) (out []Manifest, past int, err error) {
	p := parser{file: filename, namespace: namespace}
	err = p.files(data, starts)
	return p.out, p.past, err
}

// Within refuses manifests of objects that name another namespace.
func Within(all []Manifest, namespace string) error {
	var faults []*Error
	for i := range all {
		if m := &all[i]; m.Kind.Namespaced && m.Object.GetNamespace() != namespace {
			faults = append(faults, m.placed([]schema.Problem{{
				Path: "metadata.namespace",
				Msg:  fmt.Sprintf("the namespace from the provided object %q does not match the namespace %q", m.Object.GetNamespace(), namespace),
				Hint: "leave -n out: the object is meant for the namespace that it names",
			}})...)
		}
	}
	return join(faults)
}

// files reads several files that were sent as one, as whoever saved them meant them.
func (p *parser) files(data []byte, starts []int32) error {
	err := p.text(data)
	if err == nil {
		return nil
	}
	if meant := asMeant(data, starts); !bytes.Equal(meant, data) {
		data = meant
		err = p.text(data)
	}
	if err != nil {
		p.out, p.past = nil, 0
		return asSaved(p.file, data, err)
	}
	return nil
}

// text reads a file as it is.
func (p *parser) text(data []byte) error {
	if p.namespace == "" {
		p.namespace = object.DefaultNamespace
	}
	p.out, p.partial, p.past, p.faults, p.left, p.idle, p.seen = nil, nil, 0, nil, nil, false, make(map[state.Key]int)
	docs, err := read(data)
	if err != nil {
		return textError(p.file, err)
	}
	for _, doc := range docs {
		p.document(doc)
	}
	if err := join(p.faults); err != nil {
		return err
	}
	if len(p.out) == 0 && len(p.left) == 0 {
		return &Error{File: p.file, Msg: "holds no object"}
	}
	return nil
}

func parse(filename string, data []byte, namespace string) error {
	p := parser{file: filename, namespace: namespace}
	return p.text(data)
}

func textError(filename string, err error) error {
	var own *treeError
	if errors.As(err, &own) {
		return &Error{File: filename, Line: own.line, Msg: own.msg, Hint: own.hint}
	}
	return &Error{File: filename, Msg: err.Error()}
}

type parser struct {
	file, namespace string
	within          string // path of the object that is read in a List
	out             []Manifest
	faults          []*Error
	seen            map[state.Key]int // line
	past            int               // objects that were read past

	partial []Manifest // objects with faults, as far as they can be read
	leave   bool       // out what is not supported, where nothing else depends on it
	left    []*Error   // objects that were left out
	idle    bool       // some of these are such that the same runs without them
}

func (p *parser) fault(line int, path, hint, format string, args ...any) {
	p.faults = append(p.faults, p.placed(line, path, hint, fmt.Sprintf(format, args...))...)
}

// placed is a fault of the object that is being read.
func (p *parser) placed(line int, path, hint, msg string) []*Error {
	return under(p.within, []*Error{{File: p.file, Line: line, Path: path, Hint: hint, Msg: msg}})
}

func (p *parser) document(doc *value) {
	if doc.shape != mapping {
		hint := ""
		switch {
		case strings.HasPrefix(doc.text, "job \""):
			hint = "a job of Nomad is a Deployment here: \"skein run NAME --image IMAGE --dry-run -o yaml\" begins one"
		case strings.HasPrefix(doc.text, "FROM "):
			hint = "docker build -t NAME . && skein image push NAME; then skein run NAME --image NAME"
		}
		p.fault(doc.line, "", hint, "want an object with apiVersion and kind, got %s", doc.short())
		return
	}
	if msg, hint := otherFormat(doc); msg != "" {
		p.fault(doc.line, "", hint, "%s", msg)
		return
	}
	word, version := doc.at("kind"), doc.at("apiVersion")
	for _, f := range []struct {
		name string
		val  *value
	}{{"kind", word}, {"apiVersion", version}} {
		if f.val == nil || f.val.shape != text || f.val.text == "" {
			p.fault(doc.line, f.name, "every object begins with apiVersion and kind, for example apps/v1 and Deployment", "is missing")
			return
		}
	}
	if items := doc.at("items"); strings.HasSuffix(word.text, "List") && items != nil {
		p.items(doc, items)
		return
	}
	kind, ok := object.KindsByName[word.text]
	if !ok || !kind.Manifest {
		msg, hint := object.RefusedKind(word.text)
		if !ok && !object.KnownKind(word.text) && object.IsExtension(version.text) {
			msg, hint = fmt.Sprintf("the kind %s of %s is a custom resource, which is not supported", schema.Clip(word.text), schema.Clip(version.text)), object.NeverKinds["CustomResourceDefinition"]
		}
		if why := cmp.Or(object.Moot(word.text, version.text), idleWebhook(word.text, version.text, doc)); why != "" && !ok {
			p.idle = true
			p.left = append(p.left, p.placed(word.line, "kind", "", schema.Clip(word.text)+" "+nameOf(doc)+" is left out: "+why)...)
			return
		}
		if p.leave && !ok && object.Dispensable(word.text, version.text) {
			p.left = append(p.left, p.placed(word.line, "kind", "", msg+": "+nameOf(doc)+" is left out")...)
			return
		}
		if !ok && object.Dispensable(word.text, version.text) {
			hint = strings.TrimPrefix(hint+"; \"skein apply --allow-unsupported\" leaves it out", "; ")
		}
		p.fault(word.line, "kind", hint, "%s", msg)
		return
	}
	doc, old := modern(kind, current(kind, doc))
	if version = doc.at("apiVersion"); version.text != kind.APIVersion {
		p.fault(version.line, "apiVersion", "write "+kind.APIVersion, "%q does not have the kind %s", schema.Clip(version.text), kind.Name)
		return
	}
	p.object(kind, doc, old)
}

// object reads a document of a kind; old says what it was converted from, and is empty of most.
func (p *parser) object(kind *object.Kind, doc *value, old string) {
	r := decoder{leave: p.leave}
	if old != "" {
		r.doubts = append(r.doubts, schema.Problem{Path: "apiVersion", Msg: old})
	}
	r.read(kind, doc)
	obj := kind.New()
	read := json.Unmarshal(r.out, obj)
	if read != nil && len(r.Problems.List) == 0 {
		r.Add("", "cannot be read: %v", read)
	}
	reading := len(r.Problems.List)
	m := Manifest{Kind: *kind, Object: obj, File: p.file, Line: doc.line, within: p.within, lines: r.lines, doubts: r.doubts}
	name := kind.Singular
	if n := doc.at("metadata").at("name"); n != nil && n.shape == text {
		name = fmt.Sprintf("%s %q", kind.Singular, schema.Clip(n.text))
	}
	if read == nil {
		m.origin(doc)
		if kind.Namespaced && obj.GetNamespace() == "" {
			obj.SetNamespace(p.namespace)
		}
		if !kind.Namespaced && obj.GetNamespace() != "" { // Kubernetes reads past it, too
			m.doubts = append(m.doubts, schema.Problem{Path: "metadata.namespace", Msg: "is left out: a " + kind.Singular + " belongs to no namespace"})
			obj.SetNamespace("")
		}
		if q, is := obj.(*corev1.ResourceQuota); is {
			m.doubts = append(m.doubts, quota.LeaveOutDevices(q)...)
		}
		object.Default(obj)
		var more schema.Problems
		object.Validate(obj, &more)
		r.Problems.List = append(r.Problems.List, slices.DeleteFunc(more.List, func(m schema.Problem) bool { return r.blames(m.Path) })...)
	}
	if len(r.Problems.List) > 0 {
		faults := place(p.file, name, doc.line, r.lines, r.Problems.List)
		if reading > 0 { // two steps found them
			slices.SortStableFunc(faults, func(a, b *Error) int { return a.Line - b.Line })
		}
		p.faults = append(p.faults, under(p.within, faults)...)
		if read == nil && obj.GetName() != "" {
			p.partial = append(p.partial, m)
		}
		return
	}
	if before, twice := p.seen[m.Key()]; twice {
		p.fault(doc.line, "", "", "%s is given twice, first on line %d", name, before)
		return
	}
	p.seen[m.Key()] = doc.line
	p.out = append(p.out, m)
}

// origin reads from which object a manifest was made. What another cluster wrote
// there says nothing here.
func (m *Manifest) origin(doc *value) {
	meta := doc.at("metadata")
	if v := meta.at("resourceVersion"); v != nil {
		m.seen.version, _ = strconv.ParseUint(v.text, 10, 64)
	}
	if v := meta.at("generation"); v != nil {
		m.seen.generation, _ = strconv.ParseInt(v.text, 10, 64)
	}
	if v := meta.at("uid"); v != nil {
		m.seen.uid = v.text
	}
}

// title names an object in an error.
func title(obj object.Object) string {
	if k := object.KindOf(obj); k != nil && obj.GetName() != "" {
		return fmt.Sprintf("%s %q", k.Singular, schema.Clip(obj.GetName()))
	}
	return ""
}

// place finds the line of each fault: that of its path, or of the nearest one
// around it that was written.
func place(file, title string, first int, lines map[string]int, list []schema.Problem) []*Error {
	out := make([]*Error, 0, len(list))
	for _, p := range list {
		e := &Error{File: file, Object: title, Path: p.Path, Msg: p.Msg, Hint: p.Hint}
		if file != "" {
			e.Line = first
			for path := p.Path; path != ""; path = outer(path) {
				if line, ok := lines[path]; ok {
					e.Line = line
					break
				}
			}
		}
		out = append(out, e)
	}
	return out
}

// outer returns the path around a path.
func outer(path string) string {
	if i := strings.LastIndexAny(path, ".["); i >= 0 {
		return path[:i]
	}
	return ""
}

// Validate says what is wrong with an object whose defaults have been filled
// in, as a *ManifestError without a file.
func Validate(obj object.Object) error {
	var p schema.Problems
	object.Validate(obj, &p)
	return join(place("", title(obj), 0, nil, p.List))
}
