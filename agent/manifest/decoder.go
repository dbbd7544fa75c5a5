package manifest

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// hush keeps what a person wrote as a value out of every error.
func hush(kind string, doc *value) {
	if kind != object.KindConfigMap && kind != object.KindSecret {
		return
	}
	for _, name := range []string{"data", "stringData", "binaryData"} {
		if v := doc.at(name); v != nil {
			v.silence()
		}
	}
}

func (v *value) silence() {
	v.quiet = true
	for _, item := range v.items {
		item.silence()
	}
	for _, f := range v.fields {
		f.val.silence()
	}
}

// A decoder walks what a person wrote beside the type that it should be and the
// verdicts on its fields, and writes the JSON of what is accepted.
type decoder struct {
	schema.Problems
	out    []byte
	lines  map[string]int   // of every path that was given
	doubts []schema.Problem // what is accepted, and may not be what the person means
	// stored lets pass what the cluster has written: the object comes out of
	// the store, with a person's patch applied.
	stored bool
	leave  bool // out what is not supported, where that is harmless
	// guessed are the structures with a field of no known name, which may be any of theirs.
	guessed []string
}

// blames reports whether a fault at a path may follow from one that was found before, when the
// object was read: it is at the same place, around it or within. A field that is missing may be
// so because another of its structure, or one right below, was refused.
func (d *decoder) blames(path string) bool {
	_, given := d.lines[path]
	for _, p := range d.Problems.List {
		if within(path, p.Path) || within(p.Path, path) {
			return true
		}
		if around := outer(path); !given && (outer(p.Path) == around || outer(outer(p.Path)) == around) {
			return true
		}
	}
	return slices.ContainsFunc(d.guessed, func(at string) bool { return within(path, at) })
}

// within reports whether a path is that of a field, or leads on from it.
func within(path, field string) bool {
	rest, ok := strings.CutPrefix(path, field)
	return ok && (rest == "" || field == "" || rest[0] == '.' || rest[0] == '[')
}

// read walks a whole object of a kind.
func (d *decoder) read(kind *object.Kind, v *value) {
	d.lines = make(map[string]int)
	hush(kind.Name, v)
	coerce(v, kind.Type)
	d.value(v, kind.Type, object.Schemas()[kind.Name], "")
	for _, r := range repeatedKeys(v, "") {
		d.lines[r.path] = r.line
		if r.path == "kind" && len(d.Problems.List) > 0 { // the likely cause of the other errors
			d.Problems.List = append(d.Problems.List, r.problem())
		}
		d.doubts = append(d.doubts, r.problem())
	}
}

// value writes v, which is not null.
func (d *decoder) value(v *value, t reflect.Type, f *schema.Field, path string) {
	if _, told := d.lines[path]; !told { // that of its name, if it has one
		d.lines[path] = v.line
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case isLeaf(t):
		d.leaf(v, t, path)
	case t.Kind() == reflect.Struct:
		d.structure(v, t, f, path)
	case t.Kind() == reflect.Map:
		d.mapping(v, t, f, path)
	default:
		d.list(v, t, f, path)
	}
}

func (d *decoder) mismatch(path string, v *value, want string) {
	d.Add(path, "want %s, got %s", want, v.short())
	d.out = append(d.out, "null"...)
}

func (d *decoder) structure(v *value, t reflect.Type, f *schema.Field, path string) {
	if v.shape != mapping {
		d.mismatch(path, v, "a mapping")
		return
	}
	m := membersOf(t)
	d.out = append(d.out, '{')
	for i, p := range v.fields {
		at := schema.Dotted(path, p.name)
		member, known := m.types[p.name]
		if !known {
			d.lines[at] = p.line
			if around := m.around(p.name, v.fields[:i]); around != "" {
				d.guessed = append(d.guessed, path)
				d.Add(at, "unknown field; indent it below %s", around)
				continue
			}
			d.unknown(at, p.name, m.names)
			continue
		}
		child := f.Child(p.name)
		if child == nil || !d.admits(child, p, at) {
			continue
		}
		d.key(p.name)
		d.value(p.val, member, child, at)
	}
	d.out = append(d.out, '}')
}

// around returns the field, of those before it, to which one belongs that was indented too little: it
// knows the name, and does not have it.
func (m *members) around(name string, before []pair) string {
	for _, p := range slices.Backward(before) {
		t, known := m.types[p.name]
		for known && t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		if !known || t.Kind() != reflect.Struct || isLeaf(t) || p.val.shape != nothing && p.val.shape != mapping {
			continue
		}
		if _, its := membersOf(t).types[name]; its && p.val.at(name) == nil {
			return p.name
		}
	}
	return ""
}

func (d *decoder) unknown(path, name string, known []string) {
	d.guessed = append(d.guessed, outer(path))
	if near := schema.NearestName(name, known); near != "" {
		d.Add(path, "unknown field; did you mean %s?", near)
		return
	}
	d.Add(path, "unknown field")
}

// admits reports whether a field is to be walked. If it is not, it has been
// copied, read past or refused.
func (d *decoder) admits(f *schema.Field, p pair, path string) bool {
	d.lines[path] = p.line
	if p.val.shape == nothing {
		return false // null is as good as absent
	}
	if p.val.shape != list && p.val.shape != mapping && slices.Contains(f.Moot, p.val.text) {
		d.leaveOut(f, path)
		return false
	}
	switch f.Verdict {
	case schema.Nested, schema.Accepted:
		return true
	case schema.Unserved:
		return !d.leaves(f, path)
	case schema.ClusterSet:
		if d.stored {
			d.key(p.name)
			d.copy(p.val)
		}
		return false
	case schema.Harmless:
		for _, ok := range f.Values {
			if p.val.shape != list && p.val.shape != mapping && p.val.text == ok {
				return true
			}
		}
		if p.val.shape == text && p.val.text == "" {
			return false
		}
		if d.leaves(f, path) {
			return false
		}
		d.Hint(path, f.Hint, "%s is not supported; accepted is %s", p.val.short(), strings.Join(f.Values, " or "))
		return false
	}
	if !p.val.empty() && !d.leaves(f, path) {
		d.Hint(path, f.Hint, "%s", map[schema.Verdict]string{schema.NotYet: object.TellNotYet, schema.Never: "not supported"}[f.Verdict])
	}
	return false
}

// leaves reports whether a field that is not supported is left out, and tells so.
func (d *decoder) leaves(f *schema.Field, path string) bool {
	if slices.Contains(f.Moot, "*") {
		d.leaveOut(f, path)
		return true
	}
	if !d.leave || !f.Dispensable {
		return false
	}
	d.doubts = append(d.doubts, schema.Problem{Path: path, Msg: "is not supported, and left out"})
	return true
}

// leaveOut tells that a field is left out, without which the same runs.
func (d *decoder) leaveOut(f *schema.Field, path string) {
	d.doubts = append(d.doubts, schema.Problem{Path: path, Msg: "is left out: " + f.Hint})
}

func (d *decoder) mapping(v *value, t reflect.Type, f *schema.Field, path string) {
	if v.shape != mapping {
		d.mismatch(path, v, "a mapping")
		return
	}
	d.out = append(d.out, '{')
	for _, p := range v.fields {
		at := schema.Keyed(path, p.name)
		child := f
		if f.Verdict == schema.Nested {
			child = f.Child(p.name)
		}
		if p.val.shape == nothing && f.Verdict == schema.Accepted && (t.Elem().Kind() == reflect.String || t.Elem() == bytesType) {
			p.val = &value{shape: text, line: p.line} // `key:` is an empty label, as in Kubernetes
		}
		if !d.admits(child, p, at) {
			continue
		}
		d.key(p.name)
		d.value(p.val, t.Elem(), child, at)
	}
	d.out = append(d.out, '}')
}

func (d *decoder) list(v *value, t reflect.Type, f *schema.Field, path string) {
	if v.shape != list {
		d.mismatch(path, v, "a list")
		return
	}
	d.out = append(d.out, '[')
	for i, item := range v.items {
		if i > 0 {
			d.out = append(d.out, ',')
		}
		at := schema.Indexed(path, i)
		if item.shape == nothing {
			d.lines[at] = item.line
			d.mismatch(at, item, "a value")
			continue
		}
		d.value(item, t.Elem(), f, at)
	}
	d.out = append(d.out, ']')
}

func (d *decoder) leaf(v *value, t reflect.Type, path string) {
	switch t {
	case quantityType:
		d.quantity(v, path)
		return
	case intOrStringType:
		if v.shape == text {
			d.quote(v.text)
			return
		}
		d.integer(v, reflect.TypeFor[int32](), path, "a whole number or a string")
		return
	case bytesType:
		d.binary(v, path)
		return
	case timeType, microTimeType:
		d.copy(v) // never given by people
		return
	}
	switch t.Kind() {
	case reflect.String:
		if v.shape != text {
			if v.shape == list || v.shape == mapping {
				d.mismatch(path, v, "a string")
				return
			}
			how := "put it in quotes"
			if !v.quiet {
				how += ": " + strconv.Quote(v.text)
			}
			d.Hint(path, how, "want a string, got %s", v.short())
			d.out = append(d.out, "null"...)
			return
		}
		if v.curly {
			d.doubts = append(d.doubts, schema.Problem{Path: path, Msg: "keeps its curly quotes: YAML takes off only plain ones (\" or ')"})
		}
		d.quote(v.text)
	case reflect.Bool:
		if v.shape != boolean {
			d.mismatch(path, v, "true or false")
			return
		}
		d.out = append(d.out, v.text...)
	default:
		d.integer(v, t, path, "a whole number")
	}
}

func (d *decoder) integer(v *value, t reflect.Type, path, want string) {
	if v.shape != integer {
		d.mismatch(path, v, want)
		return
	}
	n := yaml.Node{Kind: yaml.ScalarNode, Tag: "!!int", Value: v.text} // knows 0x1f, 0644 and 1_000
	var i int64
	if err := n.Decode(&i); err != nil || reflect.Zero(t).OverflowInt(i) {
		d.mismatch(path, v, fmt.Sprintf("%s of at most %d bits", want, t.Bits()))
		return
	}
	d.out = strconv.AppendInt(d.out, i, 10)
}

func (d *decoder) quantity(v *value, path string) {
	if v.shape != text && v.shape != integer && v.shape != decimal {
		d.mismatch(path, v, "a quantity")
		return
	}
	if _, err := resource.ParseQuantity(v.text); err != nil || len(v.text) > 64 {
		d.Hint(path, quantityHint(v.text), "%q is no quantity", schema.Clip(v.text))
		d.out = append(d.out, "null"...)
		return
	}
	d.quote(v.text)
}

// binary writes bytes, which are given in base64 as one string, folded over lines
// or not.
func (d *decoder) binary(v *value, path string) {
	if v.shape != text {
		d.Hint(path, "write it in base64, or under stringData of a Secret and data of a ConfigMap as it is", "want a string in base64, got %s", v.short())
		d.out = append(d.out, "null"...)
		return
	}
	body, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(v.text), ""))
	if err != nil {
		d.Hint(path, "write what is not encoded under stringData of a Secret and data of a ConfigMap", "is no base64")
		d.out = append(d.out, "null"...)
		return
	}
	d.quote(base64.StdEncoding.EncodeToString(body))
}

// quantityHint knows what people mean who write quantities otherwise.
func quantityHint(s string) string {
	number := strings.TrimRight(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ ")
	unit := strings.TrimSpace(strings.ToLower(s[len(number):]))
	if number != "" {
		switch unit {
		case "kb", "kib", "ki", "k":
			return "write " + number + "Ki"
		case "mb", "mib", "mi":
			return "write " + number + "Mi"
		case "gb", "gib", "gi", "g":
			return "write " + number + "Gi"
		case "tb", "tib", "ti", "t":
			return "write " + number + "Ti"
		}
	}
	return "write cpu like 500m or 2, memory like 512Mi or 1Gi"
}

// key writes the name of a field, and the comma before it.
func (d *decoder) key(name string) {
	if d.out[len(d.out)-1] != '{' {
		d.out = append(d.out, ',')
	}
	d.quote(name)
	d.out = append(d.out, ':')
}

func (d *decoder) quote(s string) {
	b, err := json.Marshal(s)
	if err != nil {
		panic(err) // strings can always be written
	}
	d.out = append(d.out, b...)
}

// copy writes v as it is.
func (d *decoder) copy(v *value) {
	switch v.shape {
	case text:
		d.quote(v.text)
	case nothing:
		d.out = append(d.out, "null"...)
	case integer, decimal, boolean:
		d.out = append(d.out, v.text...)
	case list:
		d.out = append(d.out, '[')
		for i, item := range v.items {
			if i > 0 {
				d.out = append(d.out, ',')
			}
			d.copy(item)
		}
		d.out = append(d.out, ']')
	case mapping:
		d.out = append(d.out, '{')
		for _, p := range v.fields {
			d.key(p.name)
			d.copy(p.val)
		}
		d.out = append(d.out, '}')
	}
}
