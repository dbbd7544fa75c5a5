package object

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// confinedKinds may only be referenced by their descriptors and planners.
var confinedKinds = []string{KindJob, KindCronJob, KindDaemonSet, KindReplicaSet, KindReplicationController}

// mayNameKinds lists the packages and files under agent that may reference a confined kind, with
// the reason for each.
var mayNameKinds = map[string]string{
	"object/apps":                           "descriptors",
	"object/batch":                          "descriptors",
	"object/kind/owner.go":                  "lists the API groups of the built-in controllers",
	"object/owners.go":                      "lists which controller generates which kind",
	"store/internal/removal/propagation.go": "Kubernetes orphans the Pods of two kinds by default",
	"object/kinds.go":                       "the registry",
	"leader/cronjob":                        "planner",
	"leader/workload/daemonset":             "planner",
	"leader/workload/job":                   "planner",
	"leader/workload/replicaset":            "planner",
	"leader/leader.go":                      "wires planners to kinds",

	"object/printer":                     "describe has a layout for each kind",
	"observe/metrics":                    "kube-state-metrics has names for each kind",
	"object/manifest/oldversions.go":     "lists the API versions that Kubernetes has removed",
	"api/apitest":                        "test fixture",
	"leader/volume/restore/namespace.go": "a completed Job has a template but starts no more Pods",
	"api/kube/view":                      "Kubernetes has its own defaults and columns for each kind",
	"leader/workload/deployment":         "a Deployment adopts ReplicaSets",
	"leader/controller/review.go":        "Kubernetes has an account for each kind's controller",
	"store/webhook/repair.go":            "reads Kubernetes' views, which have no descriptors",
	"leader/releases":                    "a Compose service becomes one of four kinds, and an undo treats each differently",
	"object/release":                     "describes the steps of those kinds, and cannot import the registry",
	"api/images/projectdigests.go":       "the kind of a Compose service decides whether its digest takes precedence",
	"leader/leadertest":                  "test fixture",
	"agenttest":                          "the simulation checks each kind's guarantees",
}

// namedKind returns the confined kind that n references by constant, type or string literal, or "".
func namedKind(n ast.Node) string {
	var name string
	switch n := n.(type) {
	case *ast.Ident:
		if rest, ok := strings.CutPrefix(n.Name, "Kind"); ok {
			name = rest
		}
	case *ast.SelectorExpr:
		if pkg, ok := n.X.(*ast.Ident); ok && slices.Contains([]string{"appsv1", "batchv1", "corev1"}, pkg.Name) {
			name = n.Sel.Name
		}
	case *ast.BasicLit:
		name = strings.Trim(n.Value, "\"`")
	}
	if !slices.Contains(confinedKinds, name) {
		return ""
	}
	return name
}

func TestConfinedKindsAreNotReferenced(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	used := map[string]bool{}
	files := token.NewFileSet()
	err := fs.WalkDir(os.DirFS(".."), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path.Join("..", name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		allowed := name
		for allowed != "." && mayNameKinds[allowed] == "" {
			allowed = path.Dir(allowed)
		}
		for n := range ast.Preorder(file) {
			if kind := namedKind(n); kind != "" {
				used[allowed] = true
				if allowed == "." {
					t.Errorf("%s references the kind %s: use a field of its descriptor instead; see DESIGN.md", files.Position(n.Pos()), kind)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for name := range mayNameKinds {
		if !used[name] {
			t.Errorf("%s references no confined kind: remove it from mayNameKinds", name)
		}
	}
}
