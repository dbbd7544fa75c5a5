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

// A listedPackage is the output of `go list` for one package.
type listedPackage struct {
	ImportPath string
	Doc        string
	Standard   bool
	Deps       []string
	GoFiles    []string
}

func listPackages(t *testing.T, args ...string) []listedPackage {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Doc,Standard,Deps,GoFiles"}, args...)...)
	cmd.Dir = ".."
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %v: %v", args, err)
	}
	var all []listedPackage
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listedPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

// bans lists forbidden dependencies, including transitive ones. The linter only checks direct
// imports.
var bans = []struct{ from, dep, reason string }{
	{"proto/", module, "it is generated code that all other packages share"},
	{"consensus", module + "agent", "consensus must be independent of gossip and object kinds"},
	{"consensus", module + "runtime", "consensus must be independent of the kernel"},
	{"consensus/state", "net", "the state machine is replayed on every node"},
	{"runtime/", module + "agent", "a driver that depends on object kinds cannot be tested in isolation"},
	{"runtime/", module + "consensus", "a driver that depends on the Raft log cannot be tested in isolation"},
	{"runtime/", module + "proto", "a driver that depends on the API cannot be tested in isolation"},
	{"cli", module + "agent", "it must build for darwin and windows"},
	{"cli", module + "consensus", "it must build for darwin and windows"},
	{"cli", module + "runtime", "it must build for darwin and windows"},
	{"cli", "k8s.io/client-go/kubernetes", "the clientset links about 40 API groups"},
	{"runtime/shim/skeeper", "net", "the shim must stay small and does no networking"},
	{"runtime/shim/skeeper", "encoding/json", "the shim must stay small and does no parsing"},
	{"agent", "k8s.io/client-go/kubernetes", "the clientset links about 40 API groups"},
	{"agent/cluster/lease", module + "consensus", "lease logic is a pure function"},
	{"agent/scheduling", module + "consensus", "placement is a pure function"},
	{"agent/leader/verdict", module + "consensus", "a verdict is a pure function"},
	{"agent/cluster/gossip", module + "consensus", "gossip is advisory and must be independent of the cluster state"},
}

func TestForbiddenDependencies(t *testing.T) {
	for _, p := range listPackages(t, "./...") {
		rel := strings.TrimPrefix(p.ImportPath, module)
		for _, ban := range bans {
			if rel != ban.from && !strings.HasPrefix(rel, strings.TrimSuffix(ban.from, "/")+"/") {
				continue
			}
			for _, dep := range p.Deps {
				same := strings.HasPrefix(dep, module+strings.TrimSuffix(ban.from, "/"))
				if !same && (dep == ban.dep || strings.HasPrefix(dep, strings.TrimSuffix(ban.dep, "/")+"/")) {
					t.Errorf("%s depends on %s: %s", rel, dep, ban.reason)
				}
			}
		}
	}
}

// groups lists the directories of agent, lowest layer first.
var groups = []string{
	"internal", "scheduling", "object", "auth", "cluster", "network", "store", "node", "volume", "leader", "observe", "api",
	"lab", "agenttest", "skeind", // programs and tests
}

func TestGroupsImportOnlyLowerGroups(t *testing.T) {
	layer := func(pkg string) int {
		name, _, _ := strings.Cut(pkg, "/")
		return slices.Index(groups, name)
	}
	for _, p := range listPackages(t, "./agent/...") {
		own, below := strings.CutPrefix(p.ImportPath, module+"agent/")
		if !below {
			continue // the root package wires all groups together
		}
		if layer(own) < 0 {
			t.Errorf("agent/%s is in no group: move it into one", own)
		}
		for _, dep := range p.Deps {
			if name, ok := strings.CutPrefix(dep, module+"agent/"); ok && layer(name) > layer(own) {
				t.Errorf("agent/%s depends on agent/%s, which is in a higher layer: declare an interface and wire it up in package agent", own, name)
			}
		}
	}
}

// commandImports maps each CLI command package to the other command packages that it may import.
var commandImports = map[string][]string{
	"run":     {"exec"},   // run -it attaches to its Pod
	"compose": {"volume"}, // down --volumes deletes volumes
}

func TestCLICommandsAreIndependent(t *testing.T) {
	const commands = module + "cli/cmd/"
	for _, p := range listPackages(t, "./cli/cmd/...", "./cli/internal/...") {
		own := strings.TrimPrefix(p.ImportPath, commands)
		for _, dep := range p.Deps {
			if name, ok := strings.CutPrefix(dep, commands); ok && !slices.Contains(commandImports[own], name) {
				t.Errorf("%s depends on %s: move the shared code to cli/internal", p.ImportPath, dep)
			}
		}
	}
}

// leaderImports lists the allowed dependencies between the packages under agent/leader. Each of
// them may also use package reconcile.
var leaderImports = map[string][]string{
	"certificate":            {"cache", "controller", "certificate/acmeclient", "certificate/localca"},
	"certificate/acmeclient": nil,
	"certificate/localca":    nil,

	"cache":                 nil,
	"reconcile":             nil,
	"verdict":               nil,
	"controller":            {"cache"},
	"addressroute":          {"cache", "controller"},
	"apiaccess":             {"cache", "controller"},
	"apiservices":           {"cache", "controller"},
	"namespaces":            {"cache", "controller"},
	"projectnetworks":       {"cache", "controller"},
	"holds":                 {"cache", "controller"},
	"listings":              {"cache", "controller"},
	"maintenance":           {"cache", "controller"},
	"pathmoves":             nil,
	"policystatus":          {"cache", "controller"},
	"quotastatus":           {"cache", "controller"},
	"backupschedule":        {"cache", "controller"},
	"autopilot":             {"cache", "controller"},
	"volume/backup":         {"cache", "controller"},
	"directories":           {"cache", "controller"},
	"dnsrecords":            {"cache", "controller"},
	"closure":               {"cache", "controller"},
	"cronjob":               {"cache", "controller"},
	"volume/ephemeral":      {"cache", "controller"},
	"ingress":               {"cache", "controller"},
	"gatewayaddress":        {"cache", "controller"},
	"ipam":                  {"cache", "controller"},
	"scheduler":             {"cache", "controller", "volume/binding"},
	"service":               {"cache", "controller"},
	"releases":              belowInReleases(""),
	"releases/accepted":     {},
	"releases/trial":        {"releases/judge", "releases/plan"},
	"releases/undo":         {"releases/plan"},
	"releases/observe":      belowInReleases("observe"),
	"releases/history":      belowInReleases("history"),
	"releases/monitor":      belowInReleases("write"),
	"releases/snapshots":    belowInReleases("write"),
	"releases/write":        belowInReleases("write"),
	"releases/imageupdate":  belowInReleases("imageupdate"),
	"releases/undocheck":    belowInReleases("imageupdate"),
	"releases/judge":        {},
	"releases/checks":       {"releases/judge"},
	"releases/plan":         {},
	"releases/retention":    {},
	"sleep":                 {"cache", "controller"},
	"updates":               append(belowInReleases(""), "releases", "updates/plan"),
	"updates/plan":          {},
	"volume/binding":        {"cache", "controller"},
	"volume/names":          nil,
	"volume/restore":        {"cache", "controller"},
	"volume/size":           {"cache", "controller"},
	"workload":              {"cache", "controller"},
	"disruption":            {"cache", "controller", "workload"},
	"preemption":            {"cache", "controller", "workload", "disruption"},
	"failover":              append(belowInReplica("assign"), "preemption"),
	"rebalance":             {"cache", "controller", "workload", "disruption"},
	"failover/failovertest": nil,
	"gc":                    {"cache", "controller", "workload"},
	"autoscale":             {"cache", "controller", "workload"},
	"nodehealth":            {"cache", "controller", "workload", "verdict"},
	"workload/deployment":   {"cache", "controller", "workload", "disruption"},
	"workload/statefulset":  {"cache", "controller", "workload", "disruption"},
	"workload/job":          {"cache", "controller", "workload", "disruption"},
	"workload/daemonset":    {"cache", "controller", "workload", "disruption"},
	"workload/replicaset":   {"cache", "controller", "workload", "disruption"},

	"volume/replica":              belowInReplica(""),
	"volume/replica/model":        belowInReplica("model"),
	"volume/replica/refuse":       belowInReplica("refuse"),
	"volume/replica/reports":      belowInReplica("reports"),
	"volume/replica/view":         belowInReplica("view"),
	"volume/replica/txn":          belowInReplica("txn"),
	"volume/replica/pods":         belowInReplica("pods"),
	"volume/replica/targets":      belowInReplica("targets"),
	"volume/replica/placement":    belowInReplica("placement"),
	"volume/replica/capacity":     belowInReplica("capacity"),
	"volume/replica/failoverplan": belowInReplica("failoverplan"),
	"volume/replica/mirrors":      belowInReplica("mirrors"),
	"volume/replica/snapshots":    belowInReplica("snapshots"),
	"volume/replica/moves":        belowInReplica("moves"),
	"volume/replica/conversion":   belowInReplica("conversion"),
	"volume/replica/reverts":      belowInReplica("reverts"),
	"volume/replica/failover":     belowInReplica("failover"),
	"volume/replica/inventory":    belowInReplica("inventory"),
	"volume/replica/forecast":     belowInReplica("forecast"),
	"volume/replica/assign":       belowInReplica("assign"),
}

// belowInReplica returns the packages that come before one in agent/leader/volume/replica, or all of them.
func belowInReplica(name string) []string {
	const layers = "model refuse reports view txn pods targets placement capacity failoverplan mirrors " +
		"snapshots moves conversion reverts failover inventory forecast assign"

	below := []string{"cache", "controller", "disruption", "workload"}
	for layer := range strings.FieldsSeq(layers) {
		if layer == name {
			break
		}
		below = append(below, "volume/replica/"+layer)
	}
	return below
}

// belowInReleases returns the packages that come before one in agent/leader/releases, or all of them.
func belowInReleases(name string) []string {
	below := []string{"cache", "controller", "directories"}
	for _, layer := range strings.Fields("accepted judge checks plan retention trial undo observe history write imageupdate undocheck snapshots legacy monitor") {
		if layer == name {
			break
		}
		below = append(below, "releases/"+layer)
	}
	return below
}

func TestControllersAreIndependent(t *testing.T) {
	const leader = module + "agent/leader/"
	for _, p := range listPackages(t, "./agent/leader/...") {
		own, below := strings.CutPrefix(p.ImportPath, leader)
		if !below || own == "leadertest" { // the fixture runs a whole leader
			continue
		}
		allowed, known := leaderImports[own]
		if !known {
			t.Errorf("leaderImports has no entry for agent/leader/%s", own)
		}
		for _, dep := range p.Deps {
			if name, ok := strings.CutPrefix(dep, leader); ok && name != "reconcile" && !slices.Contains(allowed, name) {
				t.Errorf("agent/leader/%s must not depend on agent/leader/%s", own, name)
			}
		}
	}
}

// storeParts lists the packages that agent/store consists of. Each may import those before it.
var storeParts = strings.Fields(`
	internal/describe internal/reject internal/request internal/lookup internal/addresses internal/secrets
	internal/hooks internal/owners internal/access internal/quotas internal/claims internal/scaling
	internal/workloads internal/extensions internal/network internal/projects internal/security
	internal/kindrules internal/removal activation previews volumeops restores`)

func TestStorePartsImportOnlyEarlierParts(t *testing.T) {
	const store = module + "agent/store/"
	for _, p := range listPackages(t, "./agent/store/...") {
		own := strings.TrimPrefix(p.ImportPath, store)
		position := slices.Index(storeParts, own)
		if position < 0 {
			if strings.HasPrefix(own, "internal/") {
				t.Errorf("storeParts has no entry for agent/store/%s", own)
			}
			continue
		}

		for _, dep := range p.Deps {
			if name := strings.TrimPrefix(dep, store); slices.Index(storeParts, name) > position {
				t.Errorf("agent/store/%s must not depend on agent/store/%s", own, name)
			}
		}
	}
}

func TestPackagesHaveDocComments(t *testing.T) {
	for _, p := range listPackages(t, "./...") {
		if len(p.GoFiles) == 0 || strings.Contains(p.ImportPath, "/proto/") {
			continue
		}
		if p.Doc == "" {
			t.Errorf("%s has no package comment", p.ImportPath)
		}
	}
}
