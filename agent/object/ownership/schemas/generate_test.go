package schemas

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

var update = flag.Bool("update", false, "rewrite the packed schemas")

const (
	skeinTypes = "github.com/skein-dev/skein/agent/object/"
	metaTypes  = "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A source is a Go package that declares kinds. The list kind of each kind is included.
type source struct{ path, apiVersion, kinds string }

var sources = []source{
	{"k8s.io/api/core/v1", "v1", "Binding ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim Pod PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount"},
	{"k8s.io/api/admissionregistration/v1", "admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration"},
	{"k8s.io/api/apps/v1", "apps/v1", "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet"},
	{"k8s.io/api/authentication/v1", "authentication.k8s.io/v1", "SelfSubjectReview TokenRequest TokenReview"},
	{"k8s.io/api/authorization/v1", "authorization.k8s.io/v1", "LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview"},
	{"k8s.io/api/autoscaling/v1", "autoscaling/v1", "HorizontalPodAutoscaler Scale"},
	{"k8s.io/api/autoscaling/v2", "autoscaling/v2", "HorizontalPodAutoscaler"},
	{"k8s.io/api/batch/v1", "batch/v1", "CronJob Job"},
	{"k8s.io/api/coordination/v1", "coordination.k8s.io/v1", "Lease"},
	{"k8s.io/api/discovery/v1", "discovery.k8s.io/v1", "EndpointSlice"},
	{"k8s.io/api/events/v1", "events.k8s.io/v1", "Event"},
	{"k8s.io/api/networking/v1", "networking.k8s.io/v1", "Ingress IngressClass NetworkPolicy"},
	{"k8s.io/api/node/v1", "node.k8s.io/v1", "RuntimeClass"},
	{"k8s.io/api/policy/v1", "policy/v1", "Eviction PodDisruptionBudget"},
	{"k8s.io/api/rbac/v1", "rbac.authorization.k8s.io/v1", "ClusterRole ClusterRoleBinding Role RoleBinding"},
	{"k8s.io/api/scheduling/v1", "scheduling.k8s.io/v1", "PriorityClass"},
	{"k8s.io/api/storage/v1", "storage.k8s.io/v1", "StorageClass"},
	{"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1", "apiextensions.k8s.io/v1", "CustomResourceDefinition"},
	{"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1", "apiregistration.k8s.io/v1", "APIService"},
	{"k8s.io/metrics/pkg/apis/metrics/v1beta1", "metrics.k8s.io/v1beta1", "NodeMetrics PodMetrics"},
	{metaTypes, "v1", "DeleteOptions Status"},

	// Versions that Kubernetes has removed.
	{"k8s.io/api/apps/v1beta1", "apps/v1beta1", "Deployment StatefulSet"},
	{"k8s.io/api/apps/v1beta2", "apps/v1beta2", "DaemonSet Deployment ReplicaSet StatefulSet"},
	{"k8s.io/api/batch/v1beta1", "batch/v1beta1", "CronJob"},
	{"k8s.io/api/discovery/v1beta1", "discovery.k8s.io/v1beta1", "EndpointSlice"},
	{"k8s.io/api/extensions/v1beta1", "extensions/v1beta1", "DaemonSet Deployment Ingress NetworkPolicy ReplicaSet"},
	{"k8s.io/api/networking/v1beta1", "networking.k8s.io/v1beta1", "Ingress IngressClass"},
	{"k8s.io/api/policy/v1beta1", "policy/v1beta1", "PodDisruptionBudget"},
	{"k8s.io/api/rbac/v1beta1", "rbac.authorization.k8s.io/v1beta1", "ClusterRole ClusterRoleBinding Role RoleBinding"},
	{"k8s.io/api/scheduling/v1beta1", "scheduling.k8s.io/v1beta1", "PriorityClass"},
	{"k8s.io/api/storage/v1beta1", "storage.k8s.io/v1beta1", "StorageClass"},

	{skeinTypes + "apps", "skein.dev/v1", "Revision"},
	{skeinTypes + "cluster", "skein.dev/v1", "BackupSchedule Image"},
	{skeinTypes + "ingress", "skein.dev/v1", "Router TLSCertificate"},
	{skeinTypes + "networking", "skein.dev/v1", "AddressPool"},
	{skeinTypes + "placement", "skein.dev/v1", "ProjectPlacement"},
	{skeinTypes + "projectnetwork", "skein.dev/v1", "ProjectNetwork"},
	{skeinTypes + "projectnetwork", "skein.dev/v1", "DockerNetwork"},
}

type object = map[string]any

const extensionsPrefix = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1."

// anyValue describes a type whose values can have several JSON types.
var anyValue = object{"type": nil}

// customEncodings describes the types that have their own JSON encoding.
var customEncodings = map[string]object{
	MetaPrefix + "Time":                               {"type": "string", "format": "date-time"},
	MetaPrefix + "MicroTime":                          {"type": "string", "format": "date-time"},
	MetaPrefix + "Duration":                           {"type": "string"},
	MetaPrefix + "FieldsV1":                           {"type": "object"},
	"io.k8s.apimachinery.pkg.runtime.RawExtension":    {"type": "object"},
	"io.k8s.apimachinery.pkg.api.resource.Quantity":   {"type": "string"},
	"io.k8s.apimachinery.pkg.util.intstr.IntOrString": {"type": "string", "format": "int-or-string"},

	extensionsPrefix + "JSON":                         anyValue,
	extensionsPrefix + "JSONSchemaPropsOrArray":       anyValue,
	extensionsPrefix + "JSONSchemaPropsOrBool":        anyValue,
	extensionsPrefix + "JSONSchemaPropsOrStringArray": anyValue,
}

var primitives = map[string][2]string{
	"string": {"string"}, "bool": {"boolean"}, "float64": {"number", "double"},
	"int": {"integer", "int32"}, "int32": {"integer", "int32"}, "uint16": {"integer", "int32"},
	"int64": {"integer", "int64"}, "uint32": {"integer", "int64"}, "uint64": {"integer", "int64"},
}

// TestSchemasAreCurrent generates the definitions and compares them with the embedded ones.
func TestSchemasAreCurrent(t *testing.T) {
	g := &generator{t: t, packages: map[string]map[string]*declaration{}, defs: map[string]object{}}
	g.locate()
	for _, s := range sources {
		for kind := range strings.FieldsSeq(s.kinds) {
			g.addKind(s, kind)
		}
	}
	g.define(g.lookup(metaTypes, "Patch"))
	files := map[string]map[string]object{}
	for name, def := range g.defs {
		file := name[:strings.LastIndexByte(name, '.')]
		if files[file] == nil {
			files[file] = map[string]object{}
		}
		files[file][name] = def
	}
	for name, defs := range files {
		want, err := json.Marshal(defs)
		g.check(err)
		embedded, err := new(Loader).file(name)
		g.check(err)
		got, err := json.Marshal(embedded)
		g.check(err)
		if bytes.Equal(got, want) {
			continue
		}
		if !*update {
			t.Errorf("the schemas of %s are out of date; run go test ./agent/object/ownership/schemas -update", name)
			continue
		}
		var buf bytes.Buffer
		w := gzip.NewWriter(&buf)
		_, err = w.Write(want)
		g.check(err)
		g.check(w.Close())
		g.check(os.WriteFile(filepath.Join("packed", name+".json.gz"), buf.Bytes(), 0o600))
	}
}

// A generator derives definitions from Go source. Reflection is not enough, because list types and
// defaults are declared by markers in comments.
type generator struct {
	t        *testing.T
	dirs     map[string]string                  // by import path
	packages map[string]map[string]*declaration // by import path and type name
	defs     map[string]object
}

// A declaration is a named Go type.
type declaration struct {
	pkg  string
	file *ast.File
	spec *ast.TypeSpec
	doc  *ast.CommentGroup
}

func (g *generator) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// locate finds the directories of the sources and their dependencies.
func (g *generator) locate() {
	args := []string{"list", "-deps", "-f", "{{.ImportPath}} {{.Dir}}"}
	for _, s := range sources {
		args = append(args, s.path)
	}
	cmd := exec.CommandContext(g.t.Context(), "go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	g.check(err)
	g.dirs = map[string]string{}
	for line := range strings.Lines(string(out)) {
		pkg, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		g.dirs[pkg] = dir
	}
}

// lookup returns the declaration of a type, or nil.
func (g *generator) lookup(pkg, name string) *declaration {
	if g.packages[pkg] != nil {
		return g.packages[pkg][name]
	}
	g.packages[pkg] = map[string]*declaration{}
	names, err := filepath.Glob(filepath.Join(g.dirs[pkg], "*.go"))
	g.check(err)
	for _, filename := range names {
		if strings.HasSuffix(filename, "_test.go") || strings.Contains(filepath.Base(filename), "generated") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filename, nil, parser.ParseComments|parser.SkipObjectResolution)
		g.check(err)
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok && decl.Tok == token.TYPE {
				for _, spec := range decl.Specs {
					spec := spec.(*ast.TypeSpec)
					g.packages[pkg][spec.Name.Name] = &declaration{pkg: pkg, file: file, spec: spec, doc: decl.Doc}
				}
			}
		}
	}
	return g.packages[pkg][name]
}

// resolve returns the declaration of a type name that is used in another declaration.
func (g *generator) resolve(in *declaration, expr ast.Expr) *declaration {
	var found *declaration
	switch e := expr.(type) {
	case *ast.Ident:
		found = g.lookup(in.pkg, e.Name)
	case *ast.SelectorExpr:
		for _, spec := range in.file.Imports {
			pkg := strings.Trim(spec.Path.Value, `"`)
			name := path.Base(pkg)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			if name == e.X.(*ast.Ident).Name {
				found = g.lookup(pkg, e.Sel.Name)
			}
		}
	}
	if found == nil {
		g.t.Fatalf("%s.%s: cannot resolve type %v", in.pkg, in.spec.Name, expr)
	}
	return found
}

func (g *generator) addKind(s source, kind string) {
	d := g.lookup(s.path, kind)
	if d == nil {
		g.t.Fatalf("%s has no type %s", s.path, kind)
	}
	mark := func(name, kind string) {
		gvk := schema.FromAPIVersionAndKind(s.apiVersion, kind)
		g.defs[name]["x-kubernetes-group-version-kind"] = []object{{"group": gvk.Group, "version": gvk.Version, "kind": kind}}
	}
	name := g.define(d)
	mark(name, kind)
	if list := g.lookup(s.path, kind+"List"); list != nil {
		mark(g.define(list), kind+"List")
	}
}

// define adds the definition of a struct type and returns its name.
func (g *generator) define(d *declaration) string {
	name := "dev.skein.v1." + d.spec.Name.Name
	if rest, ok := strings.CutPrefix(d.pkg, "k8s.io/"); ok {
		name = "io.k8s." + strings.ReplaceAll(rest, "/", ".") + "." + d.spec.Name.Name
	}
	if g.defs[name] != nil {
		return name
	}
	def := object{"type": "object"}
	g.defs[name] = def
	annotate(def, d.doc)
	for key, value := range customEncodings[name] {
		def[key] = value
		if value == nil {
			delete(def, key)
		}
	}
	if customEncodings[name] == nil {
		g.addFields(def, d)
	}
	return name
}

// addFields adds the fields of a struct type to def, including the fields of embedded structs.
func (g *generator) addFields(def object, d *declaration) {
	for _, f := range d.spec.Type.(*ast.StructType).Fields.List {
		var tag reflect.StructTag
		if f.Tag != nil {
			tag = reflect.StructTag(strings.Trim(f.Tag.Value, "`"))
		}
		name, options, _ := strings.Cut(tag.Get("json"), ",")
		if len(f.Names) == 0 && name == "" {
			g.addFields(def, g.resolve(d, f.Type))
			continue
		}
		if name == "" || name == "-" {
			continue
		}
		prop := g.schemaOf(d, f.Type)
		omitted := strings.Contains(options, "omit")
		if _, pointer := f.Type.(*ast.StarExpr); !pointer && !omitted && prop["format"] != "byte" {
			if zero, ok := (map[any]any{"string": "", "integer": 0, "boolean": false})[prop["type"]]; ok {
				prop["default"] = zero
			}
		}
		doc := f.Doc
		if doc == nil {
			doc = f.Comment
		}
		markers := annotate(prop, doc)
		for key, extension := range map[string]string{"patchStrategy": "x-kubernetes-patch-strategy", "patchMergeKey": "x-kubernetes-patch-merge-key"} {
			if value := tag.Get(key); value != "" {
				prop[extension] = value
			}
		}
		if def["properties"] == nil {
			def["properties"] = object{}
		}
		def["properties"].(object)[name] = prop
		if slices.Contains(markers, "required") || !omitted && !slices.Contains(markers, "optional") && !strings.HasPrefix(d.pkg, skeinTypes) {
			required, _ := def["required"].([]string)
			def["required"] = append(required, name)
		}
	}
}

// schemaOf returns the schema of a type expression in a declaration.
func (g *generator) schemaOf(in *declaration, expr ast.Expr) object {
	switch e := expr.(type) {
	case *ast.StarExpr:
		return g.schemaOf(in, e.X)
	case *ast.MapType:
		return object{"type": "object", "additionalProperties": g.schemaOf(in, e.Value)}
	case *ast.ArrayType:
		if item, ok := e.Elt.(*ast.Ident); ok && item.Name == "byte" {
			return object{"type": "string", "format": "byte"}
		}
		return object{"type": "array", "items": g.schemaOf(in, e.Elt)}
	case *ast.Ident:
		if p, ok := primitives[e.Name]; ok {
			if p[1] == "" {
				return object{"type": p[0]}
			}
			return object{"type": p[0], "format": p[1]}
		}
	}
	d := g.resolve(in, expr)
	if d.pkg == "net/netip" || d.pkg == "time" && d.spec.Name.Name == "Time" {
		return object{"type": "string"}
	}
	if _, isStruct := d.spec.Type.(*ast.StructType); isStruct {
		return object{"$ref": RefPrefix + g.define(d)}
	}
	return g.schemaOf(d, d.spec.Type)
}

// annotate adds the description and the markers of a comment to a schema. It returns the markers.
func annotate(def object, doc *ast.CommentGroup) (markers []string) {
	var text strings.Builder
	internal := false // the text after "---" is for the maintainers of the type
	for line := range strings.Lines(doc.Text()) {
		line = strings.TrimSpace(line)
		internal = internal || line == "---"
		switch marker, isMarker := strings.CutPrefix(line, "+"); {
		case isMarker:
			markers = append(markers, marker)
		case internal || strings.HasPrefix(line, "TODO"):
		case line == "" || strings.HasPrefix(line, "- ") || strings.HasPrefix(line, "* "):
			text.WriteString("\n" + line + " ")
		default:
			text.WriteString(line + " ")
		}
	}
	if s := strings.TrimSpace(strings.NewReplacer(" \n ", "\n\n", " \n", "\n").Replace(text.String())); s != "" {
		def["description"] = s
	}
	for _, marker := range markers {
		switch key, value, _ := strings.Cut(marker, "="); key {
		case "listType":
			def["x-kubernetes-list-type"] = value
		case "listMapKey":
			keys, _ := def["x-kubernetes-list-map-keys"].([]string)
			def["x-kubernetes-list-map-keys"] = append(keys, value)
		case "mapType", "structType":
			def["x-kubernetes-map-type"] = value
		case "default":
			if json.Valid([]byte(value)) { // a reference to a constant is never the default of a list key
				def["default"] = json.RawMessage(value)
			}
		}
	}
	return markers
}
