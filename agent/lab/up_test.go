package lab

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestFirstStepsAreValidShell(t *testing.T) {
	for name, flag := range map[string]string{defaultName: "", "demo": " --name demo"} {
		steps := (&Lab{state: state{Name: name, Nodes: []*node{{Name: "m1"}, {Name: "m2"}}}}).FirstSteps()
		_, lines, _ := strings.Cut(steps, "Try:\n")
		script := `for tool in skein skeind curl; do eval "$tool() { echo $tool \"\$*\"; }"; done` + "\n" + lines
		got, err := exec.CommandContext(t.Context(), "sh", "-euc", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, got)
		}
		want := `skein run web --image skein/demo:v1 --replicas 6 --port 8080
skein expose deploy/web --port 80 --publish 8080
curl 127.0.0.1:8080
skeind lab kill m2` + flag + `
skein get pods -o wide
skein explain node/m2
skeind lab heal` + flag + `
skeind lab down` + flag + `
`
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("lab %s (-want +got):\n%s", name, diff)
		}
	}
}

func TestSummaryExcludesRemovedNodes(t *testing.T) {
	l := &Lab{dir: t.TempDir(), state: state{Name: "demo", Nodes: []*node{newNode(1), newNode(2), newNode(3)}}}
	if got := l.Summary(); !strings.Contains(got, "is up: 3 nodes, ") {
		t.Errorf("Summary() = %s; want 3 nodes", got)
	}
	if err := os.MkdirAll(l.dataDir(l.Nodes[2]), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(l.dataDir(l.Nodes[2]), "removed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := l.Summary(); !strings.Contains(got, "is up: 2 of 3 nodes (n3 removed from the cluster") {
		t.Errorf("after n3 was removed: Summary() = %s; want 2 of 3 nodes", got)
	}
}
