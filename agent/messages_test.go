package agent

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// messageSearches are the functions that may look for something in a message, each
// with its reason. Programs decide by codes (Condition.Reason, annotations, typed
// errors); messages are for people, and may be worded anew at any time.
var messageSearches = map[string]string{
	// Libraries and programs that tell something as text alone. Each has a test that
	// compares this with what they really say.
	"consensus.isStaleMembership":              "raft has no type for it",
	"cli/internal/client.isReset":              "net/http has no type for a GOAWAY",
	"cli/internal/cmdline.OnUsageError":        "package flag has no types",
	"cli/internal/manifest.Refs":               "the YAML parser gives lines as text",
	"(agent/manifest.chunk).syntax":            "the YAML parser gives lines as text",
	"(agent/manifest.chunk).unreadableFrom":    "the YAML parser gives its reasons as text",
	"(*cli/compose.sources).explain":           "compose-go gives lines as text",
	"(*cli/compose.sources).unknownKeys":       "compose-go gives the path of an unknown key as text",
	"cli/compose.unknownKeyHint":               "takes that path",
	"cli/compose.checkEnvFile":                 "compose-go gives lines as text",
	"(*runtime/runc.ComplaintError).ofInit":    "runc writes text",
	"(*runtime/runc.ComplaintError).ofMachine": "runc writes text",
	"(*runtime/runc.ComplaintError).program":   "runc writes text",
	"(*agent/agenttest.trace).note":            "the simulation observes agents by their logs",
	"(*agent/agenttest.Cluster).declareOff":    "the simulation compares the age that people are told with that of the copy",

	// Test fixtures that check the wording of a message.
	"(*agent/leader/leadertest.World).WantProgress": "the words are given by the test",

	// Nothing depends on these but how a message is laid out.
	"agent/object/schema.Terse":                   "leaves out examples",
	"runtime/image/registry.shorten":              "leaves out what wraps a cause",
	"cli/cmd/create.createTLS":                    "leaves out the name of a package",
	"cli/internal/clierr.ForObject":               "leaves out what is said of the whole request, as older nodes write it",
	"(*agent/api/connect.ClusterHandler).failure": "leaves out what is said of the whole request",
	"(*agent/api/connect.ClusterHandler).toApply": "leaves out what is said of the whole request",
	"(*agent/store.refusals).err":                 "leaves out what is said of the whole request",
	"cli/internal/wait.verdict":                   "names the object unless the message does, as older nodes write it",
	"cli/cmd/run.givenUp":                         "leaves out that the Job stays, as nodes write it of all that is awaited",
	"(*cli/internal/output.Progress).print":       "names the object unless the line names another",
	"(*agent/object/kind.Run).How":                "shortens it to one line",

	// Builds of format 4 store these as text.
	"agent/object/core.blockInText": "what blocks an eviction",
}

// Where messages come from: fields and methods that hold text for people.
var (
	messageFields  = []string{"Message", "message", "Msg", "msg", "Why", "Because"}
	messageMethods = []string{"Error", "ErrorBody", "GetMessage", "GetError", "Message"}
)

// searches are the functions of strings that decide by what a text contains.
var searches = []string{
	"Contains", "HasPrefix", "HasSuffix", "Cut", "CutPrefix", "CutSuffix", "Split", "SplitN", "SplitSeq", "SplitAfter", "SplitAfterSeq",
	"Index", "LastIndex", "EqualFold", "Count", "TrimPrefix", "TrimSuffix",
}

// TestNothingIsDecidedByTheTextOfAMessage follows messages through variables,
// parameters and results, and demands a reason of each function that searches one.
func TestNothingIsDecidedByTheTextOfAMessage(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	flow := &messageFlow{holds: map[string]origin{}, given: map[string]bool{}}
	packages := typedPackages(t, "./...")
	for flow.grown = true; flow.grown; {
		flow.grown, flow.found = false, map[string][]string{}
		for _, p := range packages {
			flow.follow(p)
		}
	}
	for where, lines := range flow.found {
		if messageSearches[where] == "" {
			t.Errorf("%s searches a message: let a code decide, or give the reason in messageSearches\n\t%s", where, strings.Join(lines, "\n\t"))
		}
	}
	for where := range messageSearches {
		if flow.found[where] == nil {
			t.Errorf("%s searches no message any more: remove it from messageSearches", where)
		}
	}
}

// A typedPackage is one of ours, parsed and with its types.
type typedPackage struct {
	files []*ast.File
	fset  *token.FileSet
	info  *types.Info
}

// typedPackages loads packages without their tests.
func typedPackages(t *testing.T, pattern string) []typedPackage {
	t.Helper()
	// With the environment and flags of this test binary, the export data is in the build cache.
	args := []string{"list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles,Standard"}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-trimpath" || s.Key == "-race" {
				args = append(args, s.Key+"="+s.Value)
			}
		}
	}
	cmd := exec.Command("go", append(args, pattern)...)
	cmd.Dir, cmd.Stderr = "..", os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	type one struct {
		ImportPath, Dir, Export string
		GoFiles                 []string
	}
	exports := map[string]string{}
	var ours []one
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p one
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if strings.HasPrefix(p.ImportPath, module) && !strings.HasPrefix(p.ImportPath, module+"proto/") {
			ours = append(ours, p)
		}
	}
	fset := token.NewFileSet()
	imports := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	var loaded []typedPackage
	for _, p := range ours {
		l := typedPackage{fset: fset, info: &types.Info{
			Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{},
			Uses: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{},
		}}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			l.files = append(l.files, file)
		}
		if _, err := (&types.Config{Importer: imports}).Check(p.ImportPath, fset, l.files, l.info); err != nil {
			t.Fatalf("%s: %v", p.ImportPath, err)
		}
		loaded = append(loaded, l)
	}
	return loaded
}

// An origin says where a text may come from: its lowest bit stands for a message, each
// other one for a parameter of the function that is read.
type origin uint64

const message origin = 1

func ofParameter(i int) origin { return 2 << min(i, 62) }

// A messageFlow knows which variables and results hold messages.
type messageFlow struct {
	holds map[string]origin   // by variable, or result of a function
	given map[string]bool     // the parameters that are given a message somewhere
	found map[string][]string // searches by function
	grown bool                // holds and given have
	p     typedPackage
	in    *types.Func // that is read
}

func slot(fn *types.Func, i int) string { return fmt.Sprint(fn.FullName(), " ", i) }

func (f *messageFlow) add(key string, from origin) {
	if f.holds[key]|from != f.holds[key] {
		f.holds[key] |= from
		f.grown = true
	}
}

func (f *messageFlow) variable(v types.Object) string { return f.p.fset.Position(v.Pos()).String() }

// isMessage tells whether a text of an origin is a message in any call of the function.
func (f *messageFlow) isMessage(from origin) bool {
	if from&message != 0 {
		return true
	}
	for i := range f.in.Signature().Params().Len() {
		if from&ofParameter(i) != 0 && f.given[slot(f.in, i)] {
			return true
		}
	}
	return false
}

func (f *messageFlow) follow(p typedPackage) {
	f.p = p
	for _, file := range p.files {
		for _, d := range file.Decls {
			fd, ok := d.(*ast.FuncDecl)
			if !ok || fd.Body == nil {
				continue
			}
			f.in, _ = p.info.Defs[fd.Name].(*types.Func)
			for i := range f.in.Signature().Params().Len() {
				if v := f.in.Signature().Params().At(i); isText(v.Type()) {
					f.add(f.variable(v), ofParameter(i))
				}
			}
			f.body(fd.Body, true)
		}
	}
}

// body reads a function, or one that is declared within it.
func (f *messageFlow) body(body ast.Node, own bool) {
	ast.Inspect(body, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			f.body(n.Body, false)
			return false
		case *ast.AssignStmt:
			f.assign(n.Lhs, n.Rhs)
		case *ast.ValueSpec:
			names := make([]ast.Expr, len(n.Names))
			for i, name := range n.Names {
				names[i] = name
			}
			f.assign(names, n.Values)
		case *ast.RangeStmt:
			if _, iterates := f.p.info.TypeOf(n.X).Underlying().(*types.Signature); iterates {
				f.set(n.Key, f.origin(n.X, 0))
			} else {
				f.set(n.Value, f.origin(n.X, 0))
			}
		case *ast.ReturnStmt:
			for i, r := range n.Results {
				if own {
					f.add(slot(f.in, i)+" result", f.origin(r, 0))
				}
			}
		case *ast.CallExpr:
			f.call(n)
		case *ast.BinaryExpr:
			if (n.Op == token.EQL || n.Op == token.NEQ) && (f.isMessage(f.origin(n.X, 0)) && f.isWording(n.Y) || f.isMessage(f.origin(n.Y, 0)) && f.isWording(n.X)) {
				f.search(n)
			}
		case *ast.SwitchStmt:
			if n.Tag != nil && f.isMessage(f.origin(n.Tag, 0)) {
				f.search(n.Tag)
			}
		}
		return true
	})
}

func (f *messageFlow) assign(left, right []ast.Expr) {
	for i, l := range left {
		switch len(right) {
		case len(left):
			f.set(l, f.origin(right[i], 0))
		case 1:
			f.set(l, f.origin(right[0], i))
		}
	}
}

func (f *messageFlow) set(e ast.Expr, from origin) {
	id, ok := e.(*ast.Ident)
	if !ok || from == 0 {
		return
	}
	if v := f.p.info.ObjectOf(id); v != nil && isText(v.Type()) {
		f.add(f.variable(v), from)
	}
}

// isText tells whether a type is a string, bytes, or several of them.
func isText(t types.Type) bool {
	switch t := t.Underlying().(type) {
	case *types.Basic:
		return t.Info()&types.IsString != 0
	case *types.Slice:
		b, ok := t.Elem().Underlying().(*types.Basic)
		return ok && (b.Info()&types.IsString != 0 || b.Kind() == types.Byte)
	}
	return false
}

// isError tells whether a type, or a pointer to it, is an error.
func isError(t types.Type) bool {
	known := types.Universe.Lookup("error").Type().Underlying().(*types.Interface)
	return types.Implements(t, known) || types.Implements(types.NewPointer(t), known)
}

// isWording tells whether an expression is a constant text that could be part of a
// message: not empty, and more than white space.
func (f *messageFlow) isWording(e ast.Expr) bool {
	v := f.p.info.Types[e].Value
	return v != nil && v.Kind() == constant.String && strings.TrimSpace(constant.StringVal(v)) != ""
}

func (f *messageFlow) callee(c *ast.CallExpr) *types.Func {
	switch fun := ast.Unparen(c.Fun).(type) {
	case *ast.Ident:
		fn, _ := f.p.info.Uses[fun].(*types.Func)
		return fn
	case *ast.SelectorExpr:
		fn, _ := f.p.info.Uses[fun.Sel].(*types.Func)
		return fn
	}
	return nil
}

// call finds searches, and gives messages to parameters.
func (f *messageFlow) call(c *ast.CallExpr) {
	fn := f.callee(c)
	if fn == nil || fn.Pkg() == nil {
		return
	}
	isMessage := func(a ast.Expr) bool { return f.isMessage(f.origin(a, 0)) }
	switch path := fn.Pkg().Path(); {
	case path == "strings" || path == "bytes":
		layout := len(c.Args) > 1 && f.p.info.Types[c.Args[1]].Value != nil && !f.isWording(c.Args[1])
		if slices.Contains(searches, fn.Name()) && !layout && slices.ContainsFunc(c.Args, isMessage) {
			f.search(c)
		}
	case path == "regexp":
		if (strings.HasPrefix(fn.Name(), "Match") || strings.HasPrefix(fn.Name(), "Find")) && slices.ContainsFunc(c.Args, isMessage) {
			f.search(c)
		}
	case strings.HasPrefix(path, module):
		for i, a := range c.Args {
			variadic := fn.Signature().Variadic() && i >= fn.Signature().Params().Len()-1
			if !variadic && !f.given[slot(fn, i)] && isMessage(a) {
				f.given[slot(fn, i)], f.grown = true, true
			}
		}
	}
}

func (f *messageFlow) search(n ast.Node) {
	in, at := strings.ReplaceAll(f.in.FullName(), module, ""), f.p.fset.Position(n.Pos()).String()
	if !slices.Contains(f.found[in], at) {
		f.found[in] = append(f.found[in], at)
	}
}

// origin returns where an expression, or the i-th result of a call, comes from.
func (f *messageFlow) origin(e ast.Expr, i int) origin {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		if v, ok := f.p.info.Uses[e].(*types.Var); ok {
			return f.holds[f.variable(v)]
		}
	case *ast.SelectorExpr:
		s := f.p.info.Selections[e]
		if s != nil && s.Kind() == types.FieldVal && isText(s.Type()) &&
			(slices.Contains(messageFields, e.Sel.Name) || e.Sel.Name == "Text" && isError(s.Recv())) {
			return message
		}
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return f.origin(e.X, 0) | f.origin(e.Y, 0)
		}
	case *ast.SliceExpr:
		return f.origin(e.X, 0)
	case *ast.IndexExpr:
		if isText(f.p.info.TypeOf(e)) {
			return f.origin(e.X, 0)
		}
	case *ast.CallExpr:
		return f.result(e, i)
	}
	return 0
}

// result returns where the i-th result of a call comes from.
func (f *messageFlow) result(c *ast.CallExpr, i int) (from origin) {
	if f.p.info.Types[c.Fun].IsType() { // a conversion
		return f.origin(c.Args[0], 0)
	}
	fn := f.callee(c)
	if fn == nil {
		return 0
	}
	if fn.Signature().Recv() != nil && slices.Contains(messageMethods, fn.Name()) {
		return message
	}
	switch path := fn.Pkg().Path(); {
	case strings.HasPrefix(path, module):
		inside := f.holds[slot(fn, i)+" result"]
		from = inside & message
		for i, a := range c.Args {
			if inside&ofParameter(i) != 0 {
				from |= f.origin(a, 0)
			}
		}
	case i < 2 && slices.Contains([]string{"strings", "bytes", "fmt", "cmp", "slices"}, path):
		for _, a := range c.Args {
			from |= f.origin(a, 0)
		}
	}
	return from
}
