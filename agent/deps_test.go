package agent

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/skein-dev/skein/"

// A listed is what `go list` tells of a package.
type listed struct {
	ImportPath string
	Doc        string
	Standard   bool
	Deps       []string
	GoFiles    []string
}

func list(t *testing.T, args ...string) []listed {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Doc,Standard,Deps,GoFiles"}, args...)...)
	cmd.Dir = ".."
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %v: %v", args, err)
	}
	var all []listed
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

// bans are what a folder must never reach, not even through others. The linter
// checks direct imports; this test follows them.
var bans = []struct{ from, never, because string }{
	{"proto/", module, "it is generated, and everyone shares it"},
	{"consensus", module + "agent", "agreement must not know that gossip or objects exist"},
	{"consensus", module + "runtime", "agreement must not know that kernels exist"},
	{"consensus/state", "net", "it is replayed on every machine"},
	{"runtime/", module + "agent", "a driver that knows what a Service is cannot be tested alone"},
	{"runtime/", module + "consensus", "a driver that knows the log cannot be tested alone"},
	{"runtime/", module + "proto", "a driver that knows the API cannot be tested alone"},
	{"cli", module + "agent", "it must build for darwin and windows"},
	{"cli", module + "consensus", "it must build for darwin and windows"},
	{"cli", module + "runtime", "it must build for darwin and windows"},
	{"cli", "k8s.io/api", "it sends what it is given and prints what the server answers"},
	{"cli", "k8s.io/apimachinery", "it sends what it is given and prints what the server answers"},
	{"runtime/shim/skeeper", "net", "the shim knows no network, and stays small"},
	{"runtime/shim/skeeper", "encoding/json", "the shim parses nothing, and stays small"},
	{"agent/lease", module + "consensus", "the rule of leases is a pure function"},
	{"agent/scheduling", module + "consensus", "placement is a pure function"},
	{"agent/leader/verdict", module + "consensus", "a verdict is a pure function"},
	{"agent/gossip", module + "consensus", "gossip is advice, and knows nothing of what was agreed"},
}

func TestNoFolderReachesWhatItMustNotKnow(t *testing.T) {
	for _, p := range list(t, "./...") {
		rel := strings.TrimPrefix(p.ImportPath, module)
		for _, ban := range bans {
			if rel != ban.from && !strings.HasPrefix(rel, strings.TrimSuffix(ban.from, "/")+"/") {
				continue
			}
			for _, dep := range p.Deps {
				same := strings.HasPrefix(dep, module+strings.TrimSuffix(ban.from, "/"))
				if !same && (dep == ban.never || strings.HasPrefix(dep, strings.TrimSuffix(ban.never, "/")+"/")) {
					t.Errorf("%s reaches %s: %s", rel, dep, ban.because)
				}
			}
		}
	}
}

func TestSiblingsMeetOnlyInTheAgent(t *testing.T) {
	shared := map[string]bool{"object": true, "manifest": true, "printer": true, "scheduling": true, "store": true, "reconcile": true, "lease": true, "identity": true, "imagecopies": true}
	for _, p := range list(t, "./agent/...") {
		rel := strings.TrimPrefix(p.ImportPath, module+"agent/")
		own, _, _ := strings.Cut(rel, "/")
		if rel == p.ImportPath || own == "skeind" || own == "agenttest" {
			continue // the composition root, and what runs it
		}
		for _, dep := range p.Deps {
			sibling, ok := strings.CutPrefix(dep, module+"agent/")
			if !ok {
				continue
			}
			// The API's handlers call diagnose, which shares their backend but must not import a handler.
			if own == "api" && sibling == "diagnose" || own == "diagnose" && sibling == "api/backend" {
				continue
			}
			if name, _, _ := strings.Cut(sibling, "/"); name != own && !shared[name] {
				t.Errorf("agent/%s reaches agent/%s: siblings declare what they need, and meet in agent", rel, sibling)
			}
		}
	}
}

// commandImports lists the CLI command packages that are built on another one.
var commandImports = map[string][]string{
	"run":     {"exec"},   // run -it attaches to its Pod
	"compose": {"volume"}, // down --volumes deletes volumes
}

func TestCLICommandsAreIndependent(t *testing.T) {
	const commands = module + "cli/cmd/"
	for _, p := range list(t, "./cli/cmd/...", "./cli/internal/...") {
		own := strings.TrimPrefix(p.ImportPath, commands)
		for _, dep := range p.Deps {
			if name, ok := strings.CutPrefix(dep, commands); ok && !slices.Contains(commandImports[own], name) {
				t.Errorf("%s depends on %s: move the shared code to cli/internal", p.ImportPath, dep)
			}
		}
	}
}

// leaderImports are the packages below agent/leader that each of them may reach.
var leaderImports = map[string][]string{
	"cache":                nil,
	"verdict":              nil,
	"controller":           {"cache"},
	"backupschedule":       {"cache", "controller"},
	"autopilot":            {"cache", "controller"},
	"volume/backup":        {"cache", "controller"},
	"cronjob":              {"cache", "controller"},
	"volume/ephemeral":     {"cache", "controller"},
	"ipam":                 {"cache", "controller"},
	"scheduler":            {"cache", "controller", "volume/binding"},
	"service":              {"cache", "controller"},
	"volume/binding":       {"cache", "controller"},
	"volume/replica":       {"cache", "controller", "disruption", "workload"},
	"volume/restore":       {"cache", "controller"},
	"volume/size":          {"cache", "controller"},
	"workload":             {"cache", "controller"},
	"disruption":           {"cache", "controller", "workload"},
	"preemption":           {"cache", "controller", "workload", "disruption"},
	"gc":                   {"cache", "controller", "workload"},
	"autoscale":            {"cache", "controller", "workload"},
	"nodehealth":           {"cache", "controller", "workload", "verdict"},
	"workload/deployment":  {"cache", "controller", "workload", "disruption"},
	"workload/statefulset": {"cache", "controller", "workload", "disruption"},
	"workload/job":         {"cache", "controller", "workload", "disruption"},
	"workload/daemonset":   {"cache", "controller", "workload", "disruption"},
	"workload/replicaset":  {"cache", "controller", "workload", "disruption"},
}

func TestControllersMeetOnlyInTheLeader(t *testing.T) {
	const leader = module + "agent/leader/"
	for _, p := range list(t, "./agent/leader/...") {
		own, below := strings.CutPrefix(p.ImportPath, leader)
		if !below || own == "leadertest" { // the fixture runs a whole leader
			continue
		}
		may, known := leaderImports[own]
		if !known {
			t.Errorf("leaderImports does not say what agent/leader/%s may import", own)
		}
		for _, dep := range p.Deps {
			if name, is := strings.CutPrefix(dep, leader); is && !slices.Contains(may, name) {
				t.Errorf("agent/leader/%s reaches agent/leader/%s", own, name)
			}
		}
	}
}

func TestEveryPackageSaysWhatItOwns(t *testing.T) {
	for _, p := range list(t, "./...") {
		if len(p.GoFiles) == 0 || strings.Contains(p.ImportPath, "/proto/") {
			continue
		}
		if p.Doc == "" {
			t.Errorf("%s has no package comment", p.ImportPath)
		}
	}
}
