package manifest

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// redactData keeps the data values of a ConfigMap or Secret out of error messages.
func redactData(kind string, doc *value) {
	if kind != object.KindConfigMap && kind != object.KindSecret {
		return
	}
	for _, name := range []string{"data", "stringData", "binaryData"} {
		if v := doc.at(name); v != nil {
			v.redact()
		}
	}
}

func (v *value) redact() {
	v.redacted = true
	for _, item := range v.items {
		item.redact()
	}
	for _, f := range v.fields {
		f.val.redact()
	}
}

// A decoder checks a parsed document against its Go type and field schema, and writes the accepted
// fields as JSON.
type decoder struct {
	schema.Problems
	out      []byte
	lines    map[string]int   // line of each path in the manifest
	warnings []schema.Problem // accepted, but possibly not what the user intended
	// stored allows fields that are set by the cluster. It is used to decode a stored object after
	// a patch has been applied.
	stored          bool
	skipUnsupported bool // drop unsupported fields where that is safe
	// hasUnknown lists the paths of structs that have an unknown field. The unknown field may be a
	// misspelling of any field of the struct.
	hasUnknown []string
}

// alreadyReported reports whether a validation error at path may be a consequence of an earlier
// decoding error. That is the case if the decoding error is at the same path, at an ancestor or at
// a descendant. If the field is missing, a decoding error in a sibling field or in a sibling's
// child also counts.
func (d *decoder) alreadyReported(path string) bool {
	_, given := d.lines[path]
	for _, p := range d.Problems.List {
		if within(path, p.Path) || within(p.Path, path) {
			return true
		}
		if parent := parentPath(path); !given && (parentPath(p.Path) == parent || parentPath(parentPath(p.Path)) == parent) {
			return true
		}
	}
	return slices.ContainsFunc(d.hasUnknown, func(at string) bool { return within(path, at) })
}

// within reports whether path is field or one of its descendants.
func within(path, field string) bool {
	rest, ok := strings.CutPrefix(path, field)
	return ok && (rest == "" || field == "" || rest[0] == '.' || rest[0] == '[')
}

// read decodes a whole object of the given kind.
func (d *decoder) read(kind *object.Kind, v *value) {
	d.lines = make(map[string]int)
	redactData(kind.Name, v)
	coerce(v, kind.Type)
	d.value(v, kind.Type, object.Schemas()[kind.Name], "")
	for _, r := range repeatedKeys(v, "") {
		d.lines[r.path] = r.line
		if r.path == "kind" && len(d.Problems.List) > 0 { // the likely cause of the other errors
			d.Problems.List = append(d.Problems.List, r.problem())
		}
		d.warnings = append(d.warnings, r.problem())
	}
}

// value writes v, which must not be null.
func (d *decoder) value(v *value, t reflect.Type, f *schema.Field, path string) {
	if _, known := d.lines[path]; !known { // prefer the line of the key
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
	d.Add(path, "expected %s, got %s", want, v.describe())
	d.out = append(d.out, "null"...)
}

// anyField accepts every value that fits the field's type.
var anyField = &schema.Field{Verdict: schema.Accepted, Open: true}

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
			if parent := m.intendedParent(p.name, v.fields[:i]); parent != "" {
				d.hasUnknown = append(d.hasUnknown, path)
				d.Add(at, "unknown field; indent it under %s", parent)
				continue
			}
			d.unknown(at, p.name, m.names)
			continue
		}
		child := f.Child(p.name)
		if child == nil || !d.shouldDecode(child, p, at) {
			continue
		}
		if child.Verdict == schema.Ignored { // one warning covers the subfields
			child = anyField
		}
		d.key(p.name)
		d.value(p.val, member, child, at)
	}
	d.out = append(d.out, '}')
}

// intendedParent returns the preceding field under which name was probably meant to be indented.
// That is the closest struct that accepts a field called name and does not set it yet. It returns
// "" if there is none.
func (m *members) intendedParent(name string, before []pair) string {
	for _, p := range slices.Backward(before) {
		t, known := m.types[p.name]
		for known && t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		if !known || t.Kind() != reflect.Struct || isLeaf(t) || p.val.shape != null && p.val.shape != mapping {
			continue
		}
		if _, found := membersOf(t).types[name]; found && p.val.at(name) == nil {
			return p.name
		}
	}
	return ""
}

func (d *decoder) unknown(path, name string, known []string) {
	d.hasUnknown = append(d.hasUnknown, parentPath(path))
	if nearest := schema.NearestName(name, known); nearest != "" {
		d.Add(path, "unknown field; did you mean %s?", nearest)
		return
	}
	d.Add(path, "unknown field")
}

// shouldDecode reports whether the caller should decode the field. If it returns false, it has
// already copied, ignored or rejected the field.
func (d *decoder) shouldDecode(f *schema.Field, p pair, path string) bool {
	d.lines[path] = p.line
	if p.val.shape == null {
		return false // null is the same as absent
	}
	if p.val.shape != list && p.val.shape != mapping && slices.Contains(f.Ignorable, p.val.text) {
		d.warnIgnored(f, path)
		return false
	}
	if d.stored && path == pathEphemeralContainers { // the validation of an update rejects changes
		d.key(p.name)
		d.copy(p.val)
		return false
	}
	switch f.Verdict {
	case schema.Nested, schema.Accepted:
		return true
	case schema.Unserved:
		return !d.dropUnsupported(f, path)
	case schema.Ignored:
		if p.val.empty() {
			return d.stored // adding or dropping it would change the template's hash
		}
		if unset := p.val.shape == text && p.val.text == ""; unset && len(f.Values) > 0 {
			return false
		}
		if !slices.Contains(f.Values, p.val.text) {
			d.warnIgnored(f, path)
		}
		return true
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
		if d.dropUnsupported(f, path) {
			return false
		}
		d.Hint(path, f.Hint, "%s is not supported; use %s", p.val.describe(), strings.Join(f.Values, " or "))
		return false
	}
	if d.stored && p.val.empty() { // dropping it would change the template's hash
		d.key(p.name)
		d.copy(p.val)
	}
	if !p.val.empty() && !d.dropUnsupported(f, path) {
		d.Hint(path, f.Hint, "%s", map[schema.Verdict]string{schema.NotYet: object.NotSupportedYet, schema.Never: "not supported"}[f.Verdict])
	}
	return false
}

// dropUnsupported reports whether an unsupported field can be dropped, and records a warning if so.
func (d *decoder) dropUnsupported(f *schema.Field, path string) bool {
	if slices.Contains(f.Ignorable, "*") {
		d.warnIgnored(f, path)
		return true
	}
	if !d.skipUnsupported || !f.Dispensable {
		return false
	}
	d.warnings = append(d.warnings, schema.Problem{Path: path, Msg: "is not supported and was skipped"})
	return true
}

// warnIgnored records a warning that a field has no effect.
func (d *decoder) warnIgnored(f *schema.Field, path string) {
	d.warnings = append(d.warnings, schema.Problem{Path: path, Msg: "is ignored: " + f.Hint})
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
		if p.val.shape == null && f.Verdict == schema.Accepted && (t.Elem().Kind() == reflect.String || t.Elem() == bytesType) {
			p.val = &value{shape: text, line: p.line} // `key:` is an empty label, as in Kubernetes
		}
		if !d.shouldDecode(child, p, at) {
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
		if item.shape == null {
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
		d.integer(v, reflect.TypeFor[int32](), path, "an integer or a string")
		return
	case rawType:
		d.copy(v)
		return
	case bytesType:
		d.binary(v, path)
		return
	case addrType, prefixType:
		d.address(v, t, path)
		return
	case timeType, microTimeType, fieldSetType:
		d.copy(v) // never set by users
		return
	}
	switch t.Kind() {
	case reflect.String:
		if v.shape != text {
			if v.shape == list || v.shape == mapping {
				d.mismatch(path, v, "a string")
				return
			}
			hint := "put it in quotes"
			if !v.redacted {
				hint += ": " + strconv.Quote(v.text)
			}
			d.Hint(path, hint, "expected a string, got %s", v.describe())
			d.out = append(d.out, "null"...)
			return
		}
		if v.curly {
			d.warnings = append(d.warnings, schema.Problem{Path: path, Msg: `contains curly quotes, which become part of the value; YAML only removes straight quotes (" or ')`})
		}
		d.quote(v.text)
	case reflect.Bool:
		if v.shape != boolean {
			d.mismatch(path, v, "true or false")
			return
		}
		d.out = append(d.out, v.text...)
	default:
		d.integer(v, t, path, "an integer")
	}
}

// address writes an IP address or, for prefixType, a range.
func (d *decoder) address(v *value, t reflect.Type, path string) {
	want := "an IP address"
	_, err := netip.ParseAddr(v.text)
	if t == prefixType {
		want = "an address range such as 172.18.0.0/16"
		_, err = netip.ParsePrefix(v.text)
	}

	if v.shape != text || err != nil {
		d.mismatch(path, v, want)
		return
	}
	d.quote(v.text)
}

// overflows reports whether the integer type t cannot represent i.
func overflows(t reflect.Type, i int64) bool {
	if reflect.Zero(t).CanUint() {
		return i < 0 || t.OverflowUint(uint64(i))
	}
	return t.OverflowInt(i)
}

func (d *decoder) integer(v *value, t reflect.Type, path, want string) {
	if v.shape != integer {
		d.mismatch(path, v, want)
		return
	}
	n := yaml.Node{Kind: yaml.ScalarNode, Tag: "!!int", Value: v.text} // accepts 0x1f, 0644 and 1_000
	var i int64
	if err := n.Decode(&i); err != nil || overflows(t, i) {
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
		d.Hint(path, quantityHint(v.text), "%q is not a valid quantity", schema.Clip(v.text))
		d.out = append(d.out, "null"...)
		return
	}
	d.quote(v.text)
}

// binary writes a byte slice. The input is a base64 string, which may span several lines.
func (d *decoder) binary(v *value, path string) {
	if v.shape != text {
		d.Hint(path, "encode it in base64, or put plain text under stringData (Secret) or data (ConfigMap)", "expected a base64 string, got %s", v.describe())
		d.out = append(d.out, "null"...)
		return
	}
	body, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(v.text), ""))
	if err != nil {
		d.Hint(path, "put plain text under stringData (Secret) or data (ConfigMap)", "is not valid base64")
		d.out = append(d.out, "null"...)
		return
	}
	d.quote(base64.StdEncoding.EncodeToString(body))
}

// quantityHint suggests the correct spelling of an invalid quantity.
func quantityHint(s string) string {
	number := strings.TrimRight(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ ")
	unit := strings.TrimSpace(strings.ToLower(s[len(number):]))
	if number != "" {
		switch unit {
		case "kb", "kib", "ki", "k":
			return "use " + number + "Ki"
		case "mb", "mib", "mi":
			return "use " + number + "Mi"
		case "gb", "gib", "gi", "g":
			return "use " + number + "Gi"
		case "tb", "tib", "ti", "t":
			return "use " + number + "Ti"
		}
	}
	return "use values like 500m or 2 for cpu, and 512Mi or 1Gi for memory"
}

// key writes a field name, preceded by a comma if needed.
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
		panic(err) // marshaling a string cannot fail
	}
	d.out = append(d.out, b...)
}

// copy writes v without checking it.
func (d *decoder) copy(v *value) {
	switch v.shape {
	case text:
		d.quote(v.text)
	case null:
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
