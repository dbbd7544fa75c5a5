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
	"strconv"
	"strings"
	"testing"
)

// messageSearches lists the functions that may search the text of a message, with the reason for
// each. Code should branch on Condition.Reason, annotations and typed errors instead, because
// messages are for users and may be reworded at any time.
var messageSearches = map[string]string{
	// These libraries and programs report something only as text. Each function has a test against
	// the real output.
	"consensus.isStaleMembership":                  "raft has no error type for this",
	"cli/internal/client.isReset":                  "net/http has no error type for a GOAWAY",
	"cli/internal/cmdline.OnUsageError":            "package flag has no error types",
	"cli/internal/manifest.Refs":                   "the YAML parser reports line numbers only as text",
	"(agent/object/manifest.chunk).syntax":         "the YAML parser reports line numbers only as text",
	"(agent/object/manifest.chunk).unreadableFrom": "the YAML parser reports causes only as text",
	"(*cli/compose.sources).explain":               "compose-go reports line numbers only as text",
	"(*cli/compose.sources).unknownKeys":           "compose-go reports the path of an unknown key only as text",
	"cli/compose.unknownKeyHint":                   "receives the path of an unknown key",
	"cli/compose.checkEnvFile":                     "compose-go reports line numbers only as text",
	"(*runtime/runc.CommandError).isInitFailure":   "runc reports errors only as text",
	"(*runtime/runc.CommandError).isHostFailure":   "runc reports errors only as text",
	"(*runtime/runc.CommandError).program":         "runc reports errors only as text",
	"(*agent/agenttest.trace).observe":             "the simulation observes agents through their logs",
	"(*agent/agenttest.Cluster).forceFailover":     "the simulation compares the age shown to the user with the replica's age",

	// Test fixtures that check the wording of a message.
	"(*agent/leader/leadertest.World).WantProgress": "the test supplies the expected text",

	// These affect only how a message is formatted.
	"(*cli/internal/releasewatch.watcher).failure":             "omits a warning that the error already contains",
	"agent/object/schema.Terse":                                "strips examples",
	"runtime/image/registry.shorten":                           "strips the prefixes that wrap a cause",
	"(*cli/cmd/backup.clusterRestore).stagingFailed":           "replaces a suffix that it would repeat",
	"cli/cmd/volume.notImported":                               "replaces a suffix that it would repeat",
	"cli/cmd/create.createTLS":                                 "strips a package name",
	"cli/internal/clierr.ForObject":                            "strips the note about the whole request, which older nodes include",
	"(*agent/api/connect.ClusterHandler).failure":              "strips the note about the whole request",
	"(*agent/api/connect.ClusterHandler).toApply":              "strips the note about the whole request",
	"(*agent/store/internal/reject.List).Err":                  "strips the note about the whole request",
	"agent/store/internal/reject.Cause":                        "strips the note about the whole request",
	"cli/internal/wait.verdict":                                "adds the object's name unless the message includes it",
	"cli/cmd/run.removedJobError":                              "strips the note that the Job is kept, which nodes add for every awaited object",
	"(*cli/internal/output.Progress).print":                    "adds the object's name unless the line names another object",
	"agent/api/kube.invalidField":                              "adds the words that Kubernetes uses for an immutable field",
	"agent/api/kube.statefulSetCauses":                         "finds the causes that invalidField has marked as immutable",
	"(*agent/object/kind.Run).How":                             "shortens the message to one line",
	"agent/object/core.StopReason":                             "quotes the probe instead of the exit code; a container's status has no field for it",
	"agent/object/core.containerProblem":                       "leaves out the response of a probe",
	"(*agent/api/diagnose.Diagnoser).explainControllerFailure": "leaves out a message that another finding already quotes",
	"cli/internal/project/movein.causeOf":                      "leaves out the outcome of an apply that is only one step of a move",

	// The user supplies the text to search for.
	"(agent/api/dashboard.eventQuery).matches": "the filter of the Events page",
}

// Names of the fields and methods that provide messages.
var (
	messageFields  = []string{"Message", "message", "Msg", "msg", "Why", "Because"}
	messageMethods = []string{"Error", "ErrorBody", "GetMessage", "GetError", "Message"}
)

// searches lists the functions in strings and bytes whose result depends on the text's content.
var searches = []string{
	"Contains", "HasPrefix", "HasSuffix", "Cut", "CutPrefix", "CutSuffix", "Split", "SplitN", "SplitSeq", "SplitAfter", "SplitAfterSeq",
	"Index", "LastIndex", "EqualFold", "Count", "TrimPrefix", "TrimSuffix",
}

// TestNoBranchingOnMessageText tracks messages through variables, parameters and results. Every
// function that searches a message must be listed in messageSearches.
func TestNoBranchingOnMessageText(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("single-threaded, so there is nothing for the race detector to find")
	}
	flow := &messageFlow{origins: map[string]origin{}, messageParams: map[string]bool{}}
	packages := typedPackages(t, "./...")
	for flow.changed = true; flow.changed; {
		flow.changed = false
		flow.found = map[string][]string{}
		for _, p := range packages {
			flow.follow(p)
		}
	}
	for where, lines := range flow.found {
		if messageSearches[where] == "" {
			t.Errorf("%s searches a message: branch on a code instead, or add it to messageSearches with a reason\n\t%s", where, strings.Join(lines, "\n\t"))
		}
	}
	for where := range messageSearches {
		if flow.found[where] == nil {
			t.Errorf("%s no longer searches a message: remove it from messageSearches", where)
		}
	}
}

// A typedPackage is a parsed and type-checked package of this module.
type typedPackage struct {
	files []*ast.File
	fset  *token.FileSet
	info  *types.Info
}

// typedPackages loads packages without their tests.
func typedPackages(t *testing.T, pattern string) []typedPackage {
	t.Helper()
	// Use the environment and flags of this test binary, so that the export data is already in the
	// build cache.
	args := []string{"list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles,Standard"}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-trimpath" || s.Key == "-race" {
				args = append(args, s.Key+"="+s.Value)
			}
		}
	}
	cmd := exec.Command("go", append(args, pattern)...)
	cmd.Dir = ".."
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	type packageInfo struct {
		ImportPath, Dir, Export string
		GoFiles                 []string
	}
	exports := map[string]string{}
	var local []packageInfo
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p packageInfo
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if strings.HasPrefix(p.ImportPath, module) && !strings.HasPrefix(p.ImportPath, module+"proto/") {
			local = append(local, p)
		}
	}
	fset := token.NewFileSet()
	imports := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	var loaded []typedPackage
	for _, p := range local {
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

// An origin is a bit set of a string's possible sources. Bit 0 stands for a message, and the other
// bits for the parameters of the function being analyzed.
type origin uint64

const message origin = 1

func paramOrigin(i int) origin { return 2 << min(i, 62) }

// A messageFlow tracks which variables and results hold messages.
type messageFlow struct {
	origins       map[string]origin   // keyed by variable or function result
	messageParams map[string]bool     // parameters that receive a message in some call
	found         map[string][]string // source positions of the searches, keyed by function
	changed       bool                // whether origins or messageParams changed in this pass
	p             typedPackage
	fn            *types.Func // the function being analyzed
}

func slot(fn *types.Func, i int) string { return fmt.Sprint(fn.FullName(), " ", i) }

func (f *messageFlow) add(key string, from origin) {
	if f.origins[key]|from != f.origins[key] {
		f.origins[key] |= from
		f.changed = true
	}
}

func (f *messageFlow) variable(v types.Object) string { return strconv.Itoa(int(v.Pos())) }

// isMessage reports whether a string with this origin is a message in any call of the function.
func (f *messageFlow) isMessage(from origin) bool {
	if from&message != 0 {
		return true
	}
	for i := range f.fn.Signature().Params().Len() {
		if from&paramOrigin(i) != 0 && f.messageParams[slot(f.fn, i)] {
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
			f.fn, _ = p.info.Defs[fd.Name].(*types.Func)
			for i := range f.fn.Signature().Params().Len() {
				if v := f.fn.Signature().Params().At(i); isText(v.Type()) {
					f.add(f.variable(v), paramOrigin(i))
				}
			}
			f.body(fd.Body, true)
		}
	}
}

// body analyzes a function body. outermost is false for function literals.
func (f *messageFlow) body(body ast.Node, outermost bool) {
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
				if outermost {
					f.add(slot(f.fn, i)+" result", f.origin(r, 0))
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

// isText reports whether t is a string, a byte slice or a string slice.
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

// isError reports whether t or *t implements error.
func isError(t types.Type) bool {
	errorType := types.Universe.Lookup("error").Type().Underlying().(*types.Interface)
	return types.Implements(t, errorType) || types.Implements(types.NewPointer(t), errorType)
}

// isWording reports whether e is a string constant that contains more than white space, and so
// could be part of a message.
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

// call records searches and propagates messages to the callee's parameters.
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
			if !variadic && !f.messageParams[slot(fn, i)] && isMessage(a) {
				f.messageParams[slot(fn, i)] = true
				f.changed = true
			}
		}
	}
}

func (f *messageFlow) search(n ast.Node) {
	in := strings.ReplaceAll(f.fn.FullName(), module, "")
	at := f.p.fset.Position(n.Pos()).String()
	if !slices.Contains(f.found[in], at) {
		f.found[in] = append(f.found[in], at)
	}
}

// origin returns the origin of an expression, or of the i-th result if it is a call.
func (f *messageFlow) origin(e ast.Expr, i int) origin {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		if v, ok := f.p.info.Uses[e].(*types.Var); ok {
			return f.origins[f.variable(v)]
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

// result returns the origin of the i-th result of a call.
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
		inside := f.origins[slot(fn, i)+" result"]
		from = inside & message
		for i, a := range c.Args {
			if inside&paramOrigin(i) != 0 {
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
