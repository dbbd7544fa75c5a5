package manifest

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	texttemplate "text/template"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

const docsPath = "../../../docs/reference/fields.md"

// TestDocs checks that the field reference matches the schemas. With -update, it rewrites the page.
func TestDocs(t *testing.T) {
	want := renderDocs(t)
	if *objecttest.Update {
		if err := os.WriteFile(docsPath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(docsPath)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("%s is out of date; run this test with -update (-want +got):\n%s", docsPath, diff)
	}
}

func TestDocsCoverAllManifestKinds(t *testing.T) {
	page := renderDocs(t)
	// These kinds share a section with ClusterRole and RoleBinding.
	shared := []string{object.KindRole, object.KindClusterRoleBinding}
	for _, k := range object.Kinds() {
		if k.Manifest && !slices.Contains(shared, k.Name) && !strings.Contains(page, "\n### "+k.Name+"\n") {
			t.Errorf("%s has no section for %s", docsPath, k.Name)
		}
	}
}

func TestDocsCoverVolumeAnnotations(t *testing.T) {
	page := renderDocs(t)
	for _, key := range slices.Concat(storage.VolumeSettings, backup.Settings) {
		if !strings.Contains(page, "`"+key+"`") {
			t.Errorf("%s does not list the annotation %s", docsPath, key)
		}
	}
}

// renderDocs fills the page's template with the tables that are derived from the schemas.
func renderDocs(t *testing.T) string {
	t.Helper()
	tmpl, err := texttemplate.New("fields.md.tmpl").Funcs(texttemplate.FuncMap{
		"kinds":            docKinds,
		"unsupportedKinds": docUnsupportedKinds,
		"commonFields":     docCommonFields,
		"fields":           docKindFields,
	}).ParseFiles("testdata/fields.md.tmpl")
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	if err := tmpl.Execute(&b, nil); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// docKinds returns a table of the kinds by API version, and one of those that manifests cannot contain.
func docKinds() string {
	var versions []string
	namespaced := make(map[string][]string)
	clusterScoped := make(map[string][]string)
	others := []string{"| Not allowed in manifests | Alternative |", "|---|---|"}
	for _, k := range object.Kinds() {
		if !slices.Contains(versions, k.APIVersion) {
			versions = append(versions, k.APIVersion)
		}
		if k.Namespaced {
			namespaced[k.APIVersion] = append(namespaced[k.APIVersion], k.Name)
		} else {
			clusterScoped[k.APIVersion] = append(clusterScoped[k.APIVersion], k.Name)
		}
		if !k.Manifest {
			_, hint := object.RefusedKind(k.Name)
			others = append(others, fmt.Sprintf("| %s | %s |", k.Name, hint))
		}
	}

	rows := []string{"| API version | Namespaced | Cluster-scoped |", "|---|---|---|"}
	for _, v := range versions {
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |", v, strings.Join(namespaced[v], ", "), strings.Join(clusterScoped[v], ", ")))
	}
	return strings.Join(rows, "\n") + "\n\n" + strings.Join(others, "\n")
}

// docUnsupportedKinds returns a table in which kinds with the same hint share a row.
func docUnsupportedKinds() string {
	rows := []string{"| Kind | Planned | Alternative |", "|---|---|---|"}
	for _, group := range []struct {
		planned string
		hints   map[string]string // by kind
	}{{"yes", object.LaterKinds}, {"no", object.NeverKinds}} {
		var hints []string
		kinds := make(map[string][]string) // by hint
		for _, name := range slices.Sorted(maps.Keys(group.hints)) {
			hint := group.hints[name]
			if kinds[hint] == nil {
				hints = append(hints, hint)
			}
			kinds[hint] = append(kinds[hint], name)
		}
		for _, hint := range hints {
			rows = append(rows, fmt.Sprintf("| %s | %s | %s |", strings.Join(kinds[hint], ", "), group.planned, hint))
		}
	}
	return strings.Join(rows, "\n")
}

func isCommonField(name string) bool {
	return name == "apiVersion" || name == "kind" || name == "metadata"
}

// docCommonFields describes the fields that all kinds have.
func docCommonFields() string {
	children := maps.Clone(object.Schemas()[object.KindNamespace].Children)
	maps.DeleteFunc(children, func(name string, _ *schema.Field) bool { return !isCommonField(name) })
	return docFields(reflect.TypeFor[corev1.Namespace](), &schema.Field{Children: children})
}

// docKindFields describes the fields of a kind. It leaves out the common fields and the field whose
// path is omit.
func docKindFields(kind, omit string) string {
	f := *object.Schemas()[kind]
	f.Children = maps.Clone(f.Children)
	maps.DeleteFunc(f.Children, func(name string, _ *schema.Field) bool { return isCommonField(name) })
	return docFields(object.KindsByName[kind].Type, docWithout(&f, omit))
}

// docWithout returns f without the field at path.
func docWithout(f *schema.Field, path string) *schema.Field {
	name, rest, deeper := strings.Cut(path, ".")
	if name == "" || f.Children[name] == nil {
		return f
	}
	out := *f
	out.Children = maps.Clone(f.Children)
	if deeper {
		out.Children[name] = docWithout(f.Children[name], rest)
	} else {
		delete(out.Children, name)
	}
	return &out
}

// docFields renders the supported fields of a type as a tree, and the others as a table.
func docFields(t reflect.Type, f *schema.Field) string {
	b := new(strings.Builder)
	if tree := docTree(t, f, ""); tree != "" {
		fmt.Fprintf(b, "```\n%s```\n\n", tree)
	}
	rest := docRestricted(t, f)
	var order []string
	paths := make(map[string][]string)
	for _, r := range rest {
		if r.path == "status" && r.verdict == bySystem {
			continue // the page states that once
		}
		if paths[r.verdict] == nil {
			order = append(order, r.verdict)
		}
		paths[r.verdict] = append(paths[r.verdict], "`"+r.path+"`")
	}
	if i := slices.Index(order, bySystem); i >= 0 {
		fmt.Fprintf(b, "Set by the cluster: %s.\n\n", strings.Join(paths[bySystem], ", "))
		order = slices.Delete(order, i, i+1)
	}
	if len(order) > 0 {
		b.WriteString("| Field | Support | Alternative |\n|---|---|---|\n")
	}
	for _, verdict := range order {
		fmt.Fprintf(b, "| %s | %s |\n", strings.Join(paths[verdict], ", "), verdict)
	}
	return strings.TrimRight(b.String(), "\n")
}

// docElement unwraps pointers and slices. It also returns "[]" if t is a list.
func docElement(t reflect.Type) (elem reflect.Type, list string) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		if t.Kind() == reflect.Slice {
			list = "[]"
		}
		t = t.Elem()
	}
	return t, list
}

// childFields returns the fields of a struct in declaration order, or the sorted keys of a map.
func childFields(t reflect.Type, f *schema.Field) (names []string, types func(string) reflect.Type) {
	if t.Kind() == reflect.Map {
		return slices.Sorted(maps.Keys(f.Children)), func(string) reflect.Type { return t.Elem() }
	}
	m := membersOf(t)
	names = slices.DeleteFunc(slices.Clone(m.names), func(name string) bool { return f.Children[name] == nil })
	return names, func(name string) reflect.Type { return m.types[name] }
}

// docTree returns a line for each struct that has accepted fields. Adjacent structs with the same
// fields share a line.
func docTree(t reflect.Type, f *schema.Field, indent string) string {
	t, _ = docElement(t)
	if len(f.Children) == 0 {
		return ""
	}
	type branch struct{ names, own, deeper string }
	var branches []branch
	names, types := childFields(t, f)
	for _, name := range names {
		child := f.Children[name]
		if len(child.Children) == 0 {
			continue
		}
		elem, list := docElement(types(name))
		next := branch{name + list, docAccepted(elem, child), docTree(elem, child, indent+"  ")}
		if next.own+next.deeper == "" {
			continue
		}
		if n := len(branches) - 1; n >= 0 && branches[n].own == next.own && branches[n].deeper == next.deeper {
			branches[n].names += ", " + next.names
			continue
		}
		branches = append(branches, next)
	}
	var b strings.Builder
	if indent == "" {
		if own := docAccepted(t, f); own != "" {
			b.WriteString(own + "\n")
		}
	}
	for _, br := range branches {
		fmt.Fprintf(&b, "%s\n%s", docWrap(indent, strings.TrimSuffix(br.names+": "+br.own, ": ")), br.deeper)
	}
	return b.String()
}

// docWrap wraps a long line after commas.
func docWrap(indent, line string) string {
	const width = 100
	var b strings.Builder
	for len(indent)+len(line) > width {
		at := strings.LastIndex(line[:width-len(indent)], ", ") + 1
		if at == 0 {
			break
		}
		b.WriteString(indent + line[:at] + "\n")
		line = "    " + strings.TrimSpace(line[at:])
	}
	return b.String() + indent + line
}

// docAccepted lists the accepted leaf fields of a struct.
func docAccepted(t reflect.Type, f *schema.Field) string {
	names, _ := childFields(t, f)
	return strings.Join(slices.DeleteFunc(names, func(name string) bool {
		return f.Children[name].Verdict != schema.Accepted || len(f.Children[name].Children) > 0
	}), ", ")
}

// bySystem marks fields that the cluster sets. They are skipped in manifests.
const bySystem = "set by the cluster"

type docRestriction struct{ path, verdict string }

// docRestricted lists the restricted and unsupported fields. Siblings with the same verdict are
// combined as "{a, b}".
func docRestricted(t reflect.Type, f *schema.Field) []docRestriction {
	switch f.Verdict {
	case schema.Harmless:
		only := "only `" + strings.Join(f.Values, "`, `") + "`"
		if slices.Contains(f.Ignorable, "*") {
			only += "; others are dropped"
		} else if len(f.Ignorable) > 0 {
			only += "; `" + strings.Join(f.Ignorable, "`, `") + "` is dropped"
		}
		return []docRestriction{{"", only + " | " + f.Hint}}
	case schema.ClusterSet:
		return []docRestriction{{"", bySystem}}
	case schema.NotYet:
		return []docRestriction{{"", "planned | " + f.Hint}}
	case schema.Ignored:
		if len(f.Values) > 0 {
			return []docRestriction{{"", "ignored unless `" + strings.Join(f.Values, "`, `") + "` | " + f.Hint}}
		}
		return []docRestriction{{"", "ignored | " + f.Hint}}
	case schema.Unserved:
		return []docRestriction{{"", "unavailable | " + f.Hint}}
	case schema.Never:
		if len(f.Ignorable) > 0 {
			return []docRestriction{{"", "dropped | " + f.Hint}}
		}
		return []docRestriction{{"", "no | " + f.Hint}}
	}
	if len(f.Children) == 0 {
		return nil
	}
	var order []docRestriction // paths are relative to the siblings
	siblings := make(map[docRestriction][]string)
	t, _ = docElement(t)
	names, types := childFields(t, f)
	for _, name := range names {
		_, list := docElement(types(name))
		for _, r := range docRestricted(types(name), f.Children[name]) {
			at := name
			if r.path != "" {
				at += list
			}
			if siblings[r] == nil {
				order = append(order, r)
			}
			siblings[r] = append(siblings[r], at)
		}
	}
	out := make([]docRestriction, len(order))
	for i, r := range order {
		path := strings.Join(siblings[r], ", ")
		switch {
		case path == "initContainers[], containers[]":
			path = "containers[]"
		case len(siblings[r]) > 1:
			path = "{" + path + "}"
		}
		out[i] = docRestriction{strings.TrimSuffix(path+"."+r.path, "."), r.verdict}
	}
	return out
}
