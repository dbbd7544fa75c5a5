// Package manifest parses user input into objects: strict YAML and JSON manifests, patches and
// edits. It also records field managers in managedFields and detects conflicts between them. The
// meaning, defaults and limits of fields are defined in package object.
package manifest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// A Manifest is the desired state of one object.
type Manifest struct {
	Kind   object.Kind
	Object object.Object // defaulted and validated; no UID or status
	File   string        // source file
	Line   int
	// Alone marks an object that was created by a command such as "skein run". Such an object
	// belongs to no set of manifests and is never pruned.
	Alone bool
	// Lenient means that the user prefers a warning to an error for unsupported settings.
	Lenient bool
	// Generated means that the name was generated from metadata.generateName.
	Generated bool

	listPath string         // path of the object in its List, if any
	lines    map[string]int // line of each path in the manifest
	warnings []schema.Problem
	desired  map[string]any // see [Manifest.Desired]

	keepReplicas bool // another component manages the replica count
	source       exportSource
	// expect and uid are the version and UID that the live object must have. A zero value disables
	// the check. See [Manifest.IfUnchanged].
	expect uint64
	uid    string
}

// An exportSource identifies the live object from which a manifest was exported. Fields that the
// manifest omits are zero.
type exportSource struct {
	version    uint64
	generation int64
	uid        string
}

// IfUnchanged makes applying m fail if the live object's UID or version differs from the one that m
// specifies.
func (m *Manifest) IfUnchanged() {
	m.expect = m.source.version
	m.uid = m.source.uid
}

// Key returns the key of the object.
func (m *Manifest) Key() state.Key {
	return state.Key{Kind: m.Kind.Name, Namespace: m.Object.GetNamespace(), Name: m.Object.GetName()}
}

// IsOwnedPod reports whether m is a Pod that has an owner and was exported in a List. If the Pod no
// longer exists, its Deployment creates a replacement.
func (m *Manifest) IsOwnedPod() bool {
	return m.listPath != "" && m.Kind.Name == object.KindPod && m.specifies("metadata.ownerReferences")
}

// specifies reports whether the manifest contains the field at path.
func (m *Manifest) specifies(path string) bool {
	_, ok := m.lines[path]
	return ok
}

// Reject returns an error located at path in m. It is for problems that depend on other objects.
func (m *Manifest) Reject(path, hint, msg string) error {
	return m.fail([]schema.Problem{{Path: path, Hint: hint, Msg: msg}})
}

// RejectAll is like Reject for several problems.
func (m *Manifest) RejectAll(list []schema.Problem) error { return m.fail(list) }

// fail returns an error that locates the problems in m's file.
func (m *Manifest) fail(list []schema.Problem) error {
	return join(m.locate(list))
}

// Warnings returns the warnings for the manifests, with file and line. An apiVersion warning that
// applies to several objects is reported once. Warnings beyond maxWarnings are only counted.
func Warnings(all []Manifest) []string {
	var out []string
	more := 0
	reported := make(map[string]bool)
	for i := range all {
		for _, e := range all[i].locate(all[i].warnings) {
			if e.Path == "apiVersion" {
				if reported[e.Msg] {
					continue
				}
				reported[e.Msg] = true
			}
			if len(out) < maxWarnings {
				out = append(out, e.Error())
			} else {
				more++
			}
		}
	}
	if more > 0 {
		out = append(out, fmt.Sprintf("and %d more warnings", more))
	}
	return out
}

func (m *Manifest) locate(list []schema.Problem) []*Error {
	return prefixPaths(m.listPath, locateProblems(m.File, m.title(), m.Line, m.lines, list))
}

func (m *Manifest) title() string {
	if m.Kind.Singular == "" {
		return title(m.Object)
	}
	return namedTitle(m.Kind.Singular, m.Object.GetName())
}

// prefixPaths prepends an object's path in its List to the paths of its errors.
func prefixPaths(within string, all []*Error) []*Error {
	for _, e := range all {
		if within != "" {
			e.Path = strings.TrimSuffix(schema.Dotted(within, e.Path), ".")
		}
	}
	return all
}

// Parse parses a file of YAML documents or JSON objects. It is strict: unknown input is an error
// and is never dropped. Objects without a namespace get the given one, and all objects are
// defaulted and validated. The error is an [*Error] that lists up to [maxErrors] problems.
func Parse(filename string, data []byte, namespace string) ([]Manifest, error) {
	p := parser{file: filename, namespace: namespace}
	err := p.parse(data)
	return p.out, err
}

// CheckNamespace returns an error if any namespaced object is in a different namespace.
func CheckNamespace(all []Manifest, namespace string) error {
	var errs []*Error
	for i := range all {
		if m := &all[i]; m.Kind.Namespaced && m.Object.GetNamespace() != namespace {
			errs = append(errs, m.locate([]schema.Problem{{
				Path: "metadata.namespace",
				Msg:  fmt.Sprintf("the namespace from the provided object %q does not match the namespace %q", m.Object.GetNamespace(), namespace),
				Hint: "omit -n to use the namespace in the manifest",
			}})...)
		}
	}
	return join(errs)
}

// parse is like text, but keeps no objects after an error, and explains it.
func (p *parser) parse(data []byte) error {
	err := p.text(data)
	if err == nil || p.meter != nil && p.meter.err != nil {
		return err
	}
	p.out = nil
	return explainParseError(p.file, data, err)
}

// text parses the documents in data.
func (p *parser) text(data []byte) error {
	if p.namespace == "" {
		p.namespace = object.DefaultNamespace
	}
	p.lineByKey = make(map[state.Key]int)
	docs, err := read(data, p.meter)
	if p.meter != nil && p.meter.err != nil {
		return p.meter.err
	}
	if err != nil {
		return textError(p.file, err)
	}
	p.defined = map[kubeschema.GroupKind]CustomKind{}
	p.noteDefinitions(docs)
	for _, doc := range docs {
		p.document(doc)
	}
	if err := join(p.errs); err != nil {
		return err
	}
	if len(p.out) == 0 && len(p.skipped) == 0 {
		return &Error{File: p.file, Msg: "contains no objects"}
	}
	return nil
}

func textError(filename string, err error) error {
	var treeErr *treeError
	if errors.As(err, &treeErr) {
		return &Error{File: filename, Line: treeErr.line, Msg: treeErr.msg, Hint: treeErr.hint}
	}
	return &Error{File: filename, Msg: err.Error()}
}

type parser struct {
	file, namespace string
	listPath        string // path of the current object in its List
	out             []Manifest
	errs            []*Error
	lineByKey       map[state.Key]int // line of each object
	generated       int               // number of generated objects skipped

	meter   *meter                              // may be nil
	custom  CustomKinds                         // may be nil
	defined map[kubeschema.GroupKind]CustomKind // the kinds that the input defines

	partial         []Manifest // invalid objects that could be partly decoded
	skipUnsupported bool       // skip unsupported input that nothing depends on
	skipped         []*Error   // skipped objects
	skippedNoop     bool       // at least one object was skipped for having no effect
}

func (p *parser) errorf(line int, path, hint, format string, args ...any) {
	p.errs = append(p.errs, p.locate(line, path, hint, fmt.Sprintf(format, args...))...)
}

// locate returns an error located in the current object.
func (p *parser) locate(line int, path, hint, msg string) []*Error {
	return prefixPaths(p.listPath, []*Error{{File: p.file, Line: line, Path: path, Hint: hint, Msg: msg}})
}

func (p *parser) document(doc *value) {
	if doc.shape != mapping {
		hint := ""
		switch {
		case strings.HasPrefix(doc.text, "job \""):
			hint = "the equivalent of a Nomad job is a Deployment; generate one with \"skein run NAME --image " +
				"IMAGE --dry-run -o yaml\""
		case strings.HasPrefix(doc.text, "FROM "):
			hint = `run "docker build -t NAME . && skein image push NAME" to build and push the image, then "skein run NAME --image NAME" to start it`
		}
		p.errorf(doc.line, "", hint, "expected an object with apiVersion and kind, got %s", doc.describe())
		return
	}
	if msg, hint := otherFormat(doc); msg != "" {
		p.errorf(doc.line, "", hint, "%s", msg)
		return
	}
	kindField, version := doc.at("kind"), doc.at("apiVersion")
	for _, f := range []struct {
		name string
		val  *value
	}{{"kind", kindField}, {"apiVersion", version}} {
		if f.val == nil || f.val.shape != text || f.val.text == "" {
			p.errorf(doc.line, f.name, "every object needs apiVersion and kind, for example apps/v1 and Deployment", "is required")
			return
		}
	}
	if kind, apiVersions := p.untypedKind(doc); kind != nil {
		p.untyped(kind, apiVersions, doc)
		return
	}
	if items := doc.at("items"); strings.HasSuffix(kindField.text, "List") && items != nil {
		p.items(doc, items)
		return
	}
	kind, ok := object.KindsByName[kindField.text]
	homonym := object.Homonym(kindField.text, version.text)
	ok = ok && !homonym
	if !ok || !kind.Manifest {
		msg, hint := object.RefusedKind(kindField.text)
		if homonym || !ok && !object.KnownKind(kindField.text) && object.IsExtension(version.text) {
			msg, hint = missingDefinition(kindField.text, version.text)
		}
		if reason := object.SkipReason(kindField.text, version.text); reason != "" && !ok {
			p.skippedNoop = true
			p.skipped = append(p.skipped, p.locate(kindField.line, "kind", "", schema.Clip(kindField.text)+" "+displayName(doc)+" is ignored: "+reason)...)
			return
		}
		if p.skipUnsupported && !ok && object.Dispensable(kindField.text, version.text) {
			p.skipped = append(p.skipped, p.locate(kindField.line, "kind", "", msg+": "+displayName(doc)+" was skipped")...)
			return
		}
		if !ok && object.Dispensable(kindField.text, version.text) {
			hint = strings.TrimPrefix(hint+`; use "skein apply --allow-unsupported" to skip it`, "; ")
		}
		p.errorf(kindField.line, "kind", hint, "%s", msg)
		return
	}
	if p.skipUnsupported && object.Optional(kind.Name) {
		defer p.skipIfInvalid(len(p.errs), kind.Name+" "+displayName(doc))
	}
	doc, versionWarning := upgradeVersion(kind, convertAutoscaler(kind, doc))
	version = doc.at("apiVersion")
	if version.text != kind.APIVersion {
		p.errorf(version.line, "apiVersion", "use "+kind.APIVersion, "%q is not a valid apiVersion for kind %s", schema.Clip(version.text), kind.Name)
		return
	}
	p.object(kind, doc, versionWarning)
}

// object decodes a document of the given kind. versionWarning is empty unless the document was
// converted from an old apiVersion.
func (p *parser) object(kind *object.Kind, doc *value, versionWarning string) {
	r := decoder{skipUnsupported: p.skipUnsupported}
	if versionWarning != "" {
		r.warnings = append(r.warnings, schema.Problem{Path: "apiVersion", Msg: versionWarning})
	}
	r.read(kind, doc)
	obj := kind.New()
	decodeErr := json.Unmarshal(r.out, obj)
	if decodeErr != nil && len(r.Problems.List) == 0 {
		r.Add("", "cannot be decoded: %v", decodeErr)
	}
	decodeProblems := len(r.Problems.List)
	m := Manifest{Kind: *kind, Object: obj, File: p.file, Line: doc.line, listPath: p.listPath, lines: r.lines, warnings: r.warnings, Lenient: p.skipUnsupported}
	name := kind.Singular
	if n := doc.at("metadata").at("name"); n != nil && n.shape == text {
		name = fmt.Sprintf("%s %q", kind.Singular, schema.Clip(n.text))
	}
	if decodeErr == nil {
		m.readSource(doc)
		m.Generated = generateName(obj)
		m.warnings = append(m.warnings, p.setNamespace(kind, obj)...)
		if q, ok := obj.(*corev1.ResourceQuota); ok {
			m.warnings = append(m.warnings, quota.DropHugePageLimits(q)...)
		}
		object.Default(obj)
		var more schema.Problems
		object.Validate(obj, &more)
		r.Problems.List = append(r.Problems.List, slices.DeleteFunc(more.List, func(m schema.Problem) bool { return r.alreadyReported(m.Path) })...)
	}
	if len(r.Problems.List) > 0 {
		errs := locateProblems(p.file, name, doc.line, r.lines, r.Problems.List)
		if decodeProblems > 0 { // interleave decoding and validation errors
			slices.SortStableFunc(errs, func(a, b *Error) int { return a.Line - b.Line })
		}
		p.errs = append(p.errs, prefixPaths(p.listPath, errs)...)
		if decodeErr == nil && obj.GetName() != "" {
			p.partial = append(p.partial, m)
		}
		return
	}
	p.add(m)
}

// setNamespace defaults the namespace of obj. It returns a warning if the kind is not namespaced.
func (p *parser) setNamespace(kind *object.Kind, obj object.Object) []schema.Problem {
	if kind.Namespaced {
		obj.SetNamespace(cmp.Or(obj.GetNamespace(), p.namespace))
	} else if obj.GetNamespace() != "" { // Kubernetes ignores it too
		obj.SetNamespace("")
		return []schema.Problem{{Path: "metadata.namespace", Msg: "is ignored: a " + kind.Singular + " is not namespaced"}}
	}
	return nil
}

// add adds a valid manifest to the result, unless it repeats an object.
func (p *parser) add(m Manifest) {
	if before, duplicate := p.lineByKey[m.Key()]; duplicate {
		p.errorf(m.Line, "", "", "%s is specified twice, first on line %d", m.title(), before)
		return
	}
	p.lineByKey[m.Key()] = m.Line
	p.out = append(p.out, m)
}

// readSource records which live object the manifest was exported from. It ignores values that do
// not parse, because they come from another cluster and have no meaning in this one.
func (m *Manifest) readSource(doc *value) {
	meta := doc.at("metadata")
	if v := meta.at("resourceVersion"); v != nil {
		m.source.version, _ = strconv.ParseUint(v.text, 10, 64)
	}
	if v := meta.at("generation"); v != nil {
		m.source.generation, _ = strconv.ParseInt(v.text, 10, 64)
	}
	if v := meta.at("uid"); v != nil {
		m.source.uid = v.text
	}
}

// title returns the name of obj for use in an error.
func title(obj object.Object) string {
	if k := object.KindOf(obj); k != nil {
		return namedTitle(k.Singular, obj.GetName())
	}
	return ""
}

func namedTitle(kind, name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf("%s %q", kind, schema.Clip(name))
}

// locateProblems converts problems to errors. Each error gets the line number of its path or, if
// the manifest does not contain the path, of the nearest ancestor.
func locateProblems(file, title string, first int, lines map[string]int, list []schema.Problem) []*Error {
	out := make([]*Error, 0, len(list))
	for _, p := range list {
		e := &Error{File: file, Object: title, Path: p.Path, Msg: p.Msg, Hint: p.Hint}
		if file != "" {
			e.Line = first
			for path := p.Path; path != ""; path = parentPath(path) {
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

// parentPath returns the parent of path.
func parentPath(path string) string {
	if i := strings.LastIndexAny(path, ".["); i >= 0 {
		return path[:i]
	}
	return ""
}
