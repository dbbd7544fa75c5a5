package agenttest

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A bug is a deliberate defect that the simulation must find. All bugs are compiled into one test
// binary, because a build costs more than the seeds that find a bug. The environment variable
// bugVariable enables one of them.
type bug struct {
	name  string
	seed  uint64 // tried first, before the search starts at seed 1; 0 for none
	test  string // test to run instead of TestSimulation, for bugs that seeds rarely reach
	pkg   string // directory of test relative to the module; empty for this package
	edits []edit

	releases bool // the seeds are those of TestReleaseModel
}

// An edit replaces text that occurs exactly once in a file. The file's path is relative to the
// module. In the new text, the expression BUG is true if this bug is enabled. If BUG is false, the
// code must behave as before.
type edit struct{ file, old, planted string }

const bugVariable = "SKEIN_PLANTED_BUG"

// switchSource is added to every edited package.
const switchSource = `package %s

import "os"

var plantedBug = os.Getenv("` + bugVariable + `")

func plantedIf[T any](enabled bool, planted, original T) T {
	if enabled {
		return planted
	}
	return original
}
`

// keepFirstDigests makes an apply keep the digests from before its wait.
var keepFirstDigests = edit{"cli/internal/project/convert/convert.go", "in.images = nil\n", "if !BUG {\nin.images = nil\n}\n"}

var bugs = []bug{
	{name: "the log is acknowledged before it is synced", edits: []edit{{
		"agent/agenttest/cluster.go", "	c.machines[0].start(true, nil, \"\")\n",
		"	for _, m := range c.machines {\n		if BUG {\n			m.disk.SkipSyncs()\n		}\n	}\n	c.machines[0].start(true, nil, \"\")\n",
	}}},
	{name: "every twentieth change is not sent to watchers", edits: []edit{{
		"consensus/state/follow.go",
		"		b.Puts, b.Deletes = merge(s.ring.from(at), f.watch.selectors)\n",
		"		b.Puts, b.Deletes = merge(s.ring.from(at), f.watch.selectors)\n		if BUG && s.index%20 == 0 {\n			b.Puts = nil\n		}\n",
	}}},
	{name: "a suspect node is declared lost without verification", edits: []edit{{
		"agent/leader/verdict/decide.go",
		"	m.verify(now, n)\n	retryBy(n.probeStart.Add(resultTimeout))\n",
		"	if BUG && n.state != Lost {\n		m.declare(now, n, \"suspect\", nil)\n	}\n	m.verify(now, n)\n	retryBy(n.probeStart.Add(resultTimeout))\n",
	}}},
	{name: "a voter loses its vote after a brief outage", edits: []edit{{
		"agent/leader/autopilot/voterplan.go", "mayBeRebooting && len(unfit) == 1 {", "!BUG && mayBeRebooting && len(unfit) == 1 {",
	}}},
	{name: "the leader does not wait for a lease to expire", seed: 3, edits: []edit{{
		"agent/cluster/lease/lease.go", "	Wait   = 11 * time.Second",
		")\n\nvar Wait = plantedIf(BUG, time.Second, OriginalWait)\n\nconst (\n	OriginalWait = 11 * time.Second",
	}, {
		"agent/node/leases.go", "2 * lease.Wait", "2 * lease.OriginalWait", // it must stay a constant
	}}},
	{name: "a write based on an old version is applied", seed: 1, edits: []edit{{
		"consensus/state/apply.go", "version != op.GetExpect() {", "version != op.GetExpect() && (!BUG || version == 0) {",
	}}},
	{name: "a write is acknowledged before it is committed", edits: []edit{{
		"consensus/commit.go",
		"		deliver(batch, future)\n",
		"		if !BUG {\n			deliver(batch, future)\n			return\n		}\n" +
			"		for _, p := range batch {\n			p.result <- commitResult{index: r.LastIndex()}\n		}\n		_ = future.Error()\n",
	}}},
	{name: "a starting agent treats Pods as deleted before it has synced", edits: []edit{{
		"agent/node/podworker.go", "		if !synced || w.node.stateIsStale(w.uid) {\n			return time.Now()",
		"		if !BUG && (!synced || w.node.stateIsStale(w.uid)) {\n			return time.Now()",
	}, {
		"agent/node/watch.go", "	if !synced {\n		return nil", "	if !BUG && !synced {\n		return nil",
	}}},
	{name: "one reporter is enough for a suspicion", edits: []edit{{
		"agent/leader/verdict/choose.go", "min(minReports, m.healthyObservers(n))", "min(plantedIf(BUG, 1, minReports), m.healthyObservers(n))",
	}}},
	{name: "a leader serves reads without confirming its quorum", edits: []edit{{
		"agent/api/backend/leader.go", "s.Cfg.Consensus.Confirm(confirm) == nil {", "BUG && confirm.Err() == nil || s.Cfg.Consensus.Confirm(confirm) == nil {",
	}}},
	{name: "a stalled Raft pipeline is never closed", pkg: "consensus", test: "TestStuckPipelineIsClosed", edits: []edit{{
		"consensus/transportgate.go", "const pipelineTimeout = ", "var pipelineTimeout = plantedIf(BUG, 1000*time.Hour, 0) + ",
	}}},
	{name: "a returning member rejects a leader that it does not know", seed: 2, edits: []edit{{
		"agent/cluster/nodes.go", "c.raft.Leader() == \"\" && c.view.isVoter(name)", "!BUG && c.raft.Leader() == \"\" && c.view.isVoter(name)",
	}}},
	{name: "a member that was removed from Raft keeps waiting for its leader", seed: 2, edits: []edit{{
		"agent/cluster/leaderview.go", "		v.removed = !isVoter\n", "		v.removed = !BUG && !isVoter\n",
	}}},
	{name: "a lost node whose stream never closed stays lost", pkg: "agent/leader/verdict", test: "TestVerdicts", edits: []edit{{
		"agent/leader/verdict/decide.go", "	if n.stream == streamOpen { // the node may recover", "	if !BUG && n.stream == streamOpen { // the node may recover",
	}}},
	{name: "a node without a stream to the leader is cleared if any peer reaches it", edits: []edit{{
		"agent/leader/verdict/decide.go", "	case found[Alive] > 0 && n.stream != streamOpen && n.state != Lost:\n",
		"	case !BUG && found[Alive] > 0 && n.stream != streamOpen && n.state != Lost:\n",
	}}},
	{name: "a grace period is measured by the clock of the node that deleted the Pod", edits: []edit{{
		"agent/node/stop.go", "w.stopDeadline = deadline\n", "if BUG {\n	deadline = pod.DeletionTimestamp.Time\n}\nw.stopDeadline = deadline\n",
	}}},
	{name: "a failed version is never rolled back", edits: []edit{{
		"agent/leader/workload/deployment/rollback.go", "	if e.rollbackForbidden() != \"\" {\n		fallback = nil\n",
		"	if BUG || e.rollbackForbidden() != \"\" {\n		fallback = nil\n",
	}}},
	{name: "a StatefulSet Pod is recreated while its lost node may still run it", test: "TestStatefulSetPodOfIsolatedNodeIsNotDuplicated", edits: []edit{{
		"agent/leader/workload/statefulset/statefulset.go", "	return why != workload.NodeLost || p.Exclusive\n",
		"	return BUG || why != workload.NodeLost || p.Exclusive\n",
	}}},
	{name: "a Pod starts on any node with an empty volume", edits: []edit{{
		"agent/leader/cache/volume.go", "			entry.Node = v.Node\n", "			if !BUG {\n				entry.Node = v.Node\n			}\n",
	}, {
		"agent/leader/volume/binding/binding.go", "	return tx.reaches(node, pv), nil", "	return BUG || tx.reaches(node, pv), nil",
	}, {
		"agent/node/volume.go", "New: bound.New && !core.StartedWith(pod, claim)", "New: BUG || bound.New && !core.StartedWith(pod, claim)",
	}}},
	{name: "a move completes before the last Pod's writes are sent", edits: []edit{{
		"agent/leader/volume/replica/moves/state.go", "	final := ", "	final := BUG || ",
	}}},
	{name: "a Pod starts on the node that its volume is leaving", test: "TestPodFollowsMovedVolume", edits: []edit{{
		"agent/leader/cache/volume.go", "		case v.MovesTo != \"\":\n", "		case !BUG && v.MovesTo != \"\":\n",
	}, {
		"agent/leader/volume/binding/binding.go", "	leaving := ", "	leaving := !BUG && ",
	}}},
	{name: "only the leader that started a move receives the final report", test: "TestMoveSurvivesLeaderFailureAfterFinalSync", edits: []edit{{
		"agent/volume/copy/job.go", "	j.copier.reporter.addUrgent(j.finalReports)\n",
		"	if !BUG {\n		j.copier.reporter.addUrgent(j.finalReports)\n	}\n",
	}}},
	{name: "Pods with automatic failover get no lease", test: "TestVolumesFailOverAutomatically", edits: []edit{{
		"agent/leader/volume/binding/binding.go", "bound.Leased = automatic\n", "bound.Leased = !BUG && automatic\n",
	}, {
		"agent/leader/volume/replica/failover/leases.go", "	if core.HasLeasedVolume(", "	if BUG || core.HasLeasedVolume(",
	}}},
	{name: "the volumes of a Pod are replicated without a common freeze", seed: 2, edits: []edit{{
		"agent/volume/copy/copy.go", "replication.Group{Freeze: freezer,", "replication.Group{Freeze: plantedIf(BUG, nil, freezer),",
	}}},
	{name: "a node's name is taken as proof that it has the data", seed: 3, edits: []edit{{
		"agent/leader/volume/replica/reports/disks.go", "err != nil || places.Inventory == nil {", "BUG || err != nil || places.Inventory == nil {",
	}}},
	{name: "a backup reuses a pack that is marked as damaged", seed: 22, edits: []edit{{
		"internal/backup/clusterbackup/reuse.go", "; marked || !hasPack", "; marked && !BUG || !hasPack",
	}}},
	{name: "status ignores a failed verification", seed: 1, edits: []edit{{
		"agent/api/volumes/verify.go", "if err != nil || out.GetBackup() == nil {", "if BUG || err != nil || out.GetBackup() == nil {",
	}}},
	{name: "a failover reports the replica as newer than it is", edits: []edit{{
		"agent/leader/volume/replica/failover/failover.go", "	text := at.UTC().Format(", "	text := at.Add(plantedIf(BUG, time.Minute, 0)).UTC().Format(",
	}}},
	{name: "a node learns the voters only when it joins", test: "TestNonVoterPersistsReplacementVoters", edits: []edit{{
		"agent/cluster/watch.go", "const votersInterval = ", "var votersInterval = plantedIf(BUG, 1000*time.Hour, 0) + ",
	}}},
	{name: "releases: an undo does not return a file that is mounted without :ro", releases: true, seed: 50, edits: []edit{{
		"agent/leader/releases/write/files.go", "!FilesDiffer(claim, live) ||", "BUG && plan.FileOf(claim).Single || !FilesDiffer(claim, live) ||",
	}}},
	{name: "releases: a new migration file is never run", releases: true, edits: []edit{{
		"cli/internal/project/jobs/version.go", "files.IsCurrent(ctx, job)\n", "files.IsCurrent(ctx, job)\n			same = same || BUG\n",
	}}},
	{name: "releases: a plain apply takes the cluster's digest of a tag", releases: true, seed: 35, edits: []edit{{
		"agent/api/images/inspect.go", "if !in.mayDeploy(ctx, owner) {", "if !in.mayDeploy(ctx, owner) || BUG {",
	}}},
	{name: "releases: old Pods get requests on the new port", releases: true, edits: []edit{{
		"agent/leader/service/podports.go", "len(routed) == 0 {", "len(routed) == 0 || BUG {",
	}}},
	{name: "releases: each node takes its snapshot at its own instant", releases: true, seed: 16, edits: []edit{{
		"agent/leader/volume/replica/snapshots/jointcut.go", "arrive(node, id, stage)\n	if err != nil {", "arrive(node, id, stage)\n	if err != nil || BUG {",
	}}},
	{name: "releases: a release stops when its client is lost", releases: true, seed: 6, edits: []edit{{
		"agent/leader/releases/runner.go", "	next, actions := plan.Next(",
		"	if BUG && !h.Run.IsUndo() && r.conflicts.ReservationLeft(h.Namespace, r.id) <= 0 {\n		seen.Interference = \"the client is lost\"\n	}\n	next, actions := plan.Next(",
	}}},
	{name: "releases: a trial holds requests, but does not close the project", releases: true, edits: []edit{{
		"agent/leader/releases/history/closure.go", "	stage := h.Trial.Stage()\n",
		"	stage := h.Trial.Stage()\n	if BUG && stage == release.StageClosed {\n		stage = release.StageHolding\n	}\n",
	}}},
	{name: "releases: the undo of a trial omits a volume", releases: true, edits: []edit{{
		"agent/leader/releases/trial/undo.go", "Data.In(storage.ClaimSaved)\n", "Data.In(storage.ClaimSaved)[plantedIf(BUG, 1, 0):]\n",
	}}},
	{name: "releases: an unchanged apply installs the image on trial", releases: true, seed: 60, edits: []edit{keepFirstDigests, {
		"agent/api/images/projectdigests.go", "digests = recorded\n", "digests = plantedIf(BUG && !isDown, digests, recorded)\n",
	}}},
	{name: "releases: a waiting apply returns the image from before a trial", releases: true, seed: 68, edits: []edit{keepFirstDigests}},
	{name: "releases: a hung service can be stopped during its trial", releases: true, seed: 229, edits: []edit{{
		"agent/store/internal/projects/projects.go", "ru.interferes(w, op) {", "ru.interferes(w, op) && !BUG {",
	}}},
	{name: "releases: a partly applied release gets an update", releases: true, seed: 241, edits: []edit{{
		"agent/leader/releases/imageupdate/convert.go", "accepted.Partial(h.History); r != nil", "accepted.Partial(h.History); r != nil && !BUG",
	}}},
	{name: "releases: a rehearsal writes to the real directories", releases: true, edits: []edit{{
		"agent/node/overlay.go", "overlay == nil || v == nil {", "overlay == nil || v == nil || BUG {",
	}}},
	{name: "releases: a second run keeps the overlay", releases: true, edits: []edit{{
		"agent/leader/releases/trial/repeat.go", "p.t.Overlaid = false\n", "p.t.Overlaid = p.t.Overlaid && BUG\n",
	}}},
	{name: "releases: a second run finds the rehearsal's writes in its volumes", releases: true, seed: 3, edits: []edit{{
		"agent/leader/releases/trial/repeat.go", "p.completes(Revert)", "(BUG || p.completes(Revert))",
	}}},
	{name: "releases: a second run skips the migration", releases: true, seed: 3, edits: []edit{{
		"agent/leader/releases/trialrepeat.go", "s.IsJob() && s.NewProgram", "s.IsJob() && s.NewProgram && !BUG",
	}}},
	{name: "releases: a second run has the earlier local files", releases: true, seed: 3, edits: []edit{{
		"agent/leader/releases/plan/trial.go", "slices.Contains(reverted, f.Claim)", "slices.Contains(reverted, f.Claim) && !BUG",
	}}},
	{name: "releases: a second run is omitted after a blocked connection", releases: true, seed: 3, edits: []edit{{
		"agent/leader/releases/trial/repeat.go", "len(result.Blocked) > 0", "len(result.Blocked) > 0 && !BUG",
	}}},
	{name: "releases: a second run is undone by the next leader", releases: true, seed: 18, edits: []edit{{
		"agent/leader/releases/trial/next.go", "	if p.t.Repeated() {\n",
		"	if BUG && p.t.Repeated() && p.t.Term != p.seen.Term {\n		p.t.Phase = release.TrialStarting\n	}\n	if p.t.Repeated() {\n",
	}}},
	{name: "releases: an aborted trial starts a version that was rolled back", releases: true, seed: 218, edits: []edit{{
		"agent/leader/releases/history/trial.go", "in.Unchanged = true\n", "in.Unchanged = !BUG\n",
	}}},
	{name: "releases: directories: a second run does not wait for their snapshot", releases: true, seed: 9, edits: []edit{{
		"agent/leader/releases/trial/repeat.go", "p.hasDirectories()", "(BUG || p.hasDirectories())",
	}}},
	{name: "releases: directories: a snapshot does not freeze their writers", releases: true, edits: []edit{{
		"agent/leader/releases/snapshots/directories.go", "Stopped: data.AfterStop,", "Stopped: data.AfterStop || BUG,",
	}}},
	{name: "releases: directories: a revert discards their present state", releases: true, seed: 10, edits: []edit{{
		"agent/leader/releases/undo/directories.go", "Discard: u.Discard,", "Discard: u.Discard || BUG,",
	}}},
	{name: "releases: directories: a new variable takes their snapshot", releases: true, test: "TestDirectoriesReturnAfterLaterReleases", edits: []edit{{
		"agent/leader/releases/submit.go", "if endangersData && c.cfg", "if (endangersData || BUG) && c.cfg",
	}}},
	{name: "a trial lets a volume fail over without its directory", test: "TestTrialKeepsAVolumeWithTheDirectoryOfItsService", edits: []edit{{
		"agent/leader/volume/replica/failover/mirrored.go", "p.awaitsTiedPods(v) {", "p.awaitsTiedPods(v) && !BUG {",
	}}},
	{name: "a stuck trial is only a note in the status", test: "TestApplyOpensStuckTrial", edits: []edit{{
		"agent/api/diagnose/trials.go", "if !updatestatus.Overdue(h.Trial, now) {", "if !updatestatus.Overdue(h.Trial, now) || BUG {",
	}}},
}

// TestPlantedBugsStillApply checks that every edit still matches the code.
func TestPlantedBugsStillApply(t *testing.T) {
	t.Parallel()
	if _, err := plantAll(); err != nil {
		t.Error(err)
	}
}

// plantAll applies all edits in memory and returns the changed and added files by absolute path.
func plantAll() (map[string]string, error) {
	root, err := filepath.Abs("../..")
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	var errs []error
	for _, b := range selectedBugs() {
		for _, e := range b.edits {
			if err := e.apply(files, root, b.name); err != nil {
				errs = append(errs, fmt.Errorf("plant %q in %s: %w", b.name, e.file, err))
			}
		}
	}
	return files, errors.Join(errs...)
}

func (e edit) apply(files map[string]string, root, bug string) error {
	path := filepath.Join(root, e.file)
	text, ok := files[path]
	if !ok {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		text = string(data)
	}
	if n := strings.Count(text, e.old); n != 1 {
		return fmt.Errorf("%q occurs %d times, want once", e.old, n)
	}
	planted := strings.ReplaceAll(e.planted, "BUG", fmt.Sprintf("(plantedBug == %q)", bug))
	files[path] = strings.Replace(text, e.old, planted, 1)
	parsed, err := parser.ParseFile(token.NewFileSet(), path, files[path], parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	files[filepath.Join(filepath.Dir(path), "planted_switch.go")] = fmt.Sprintf(switchSource, parsed.Name.Name)
	return nil
}

var (
	plantFlag   = flag.Bool("plant", false, "build the simulation with the planted bugs and check that each is found")
	bugFlag     = flag.String("bug", "", "with -plant, try only the bugs whose name matches this regular expression")
	maxSeedFlag = flag.Uint64("most", 60, "with -plant, the highest seed to try for each bug")
)

// TestPlantedBugsAreFound takes many minutes and runs only with -plant, as in "make sim-bugs".
func TestPlantedBugsAreFound(t *testing.T) {
	t.Parallel()
	if !*plantFlag {
		t.Skip("needs -plant")
	}
	program := buildPlanted(t, "agent/agenttest")

	// If the binary failed with no bug enabled, every bug would count as found.
	if slices.ContainsFunc(selectedBugs(), func(b bug) bool { return !b.releases }) {
		if failed, out := runPlanted(t, program, "", "TestSimulation", 1); failed {
			t.Fatalf("seed 1 fails with no bug enabled:\n%s", out)
		}
	}

	for _, b := range selectedBugs() {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			b.search(t, program)
		})
	}
}

// selectedBugs returns the bugs that match -bug. The others are not compiled in.
func selectedBugs() []bug {
	selected := regexp.MustCompile(*bugFlag)
	return slices.DeleteFunc(slices.Clone(bugs), func(b bug) bool { return !selected.MatchString(b.name) })
}

// search runs the bug's test if it has one. Otherwise it runs seeds until one fails.
func (b bug) search(t *testing.T, program string) {
	t.Helper()
	if b.pkg != "" {
		program = buildPlanted(t, b.pkg)
	}
	if b.test != "" {
		if failed, out := runPlanted(t, program, "", b.test, 0); failed {
			t.Fatalf("%s fails with no bug enabled:\n%s", b.test, out)
		}
		failed, out := runPlanted(t, program, b.name, b.test, 0)
		if !failed {
			t.Fatalf("%s did not find the bug", b.test)
		}
		t.Logf("found by %s: %s", b.test, firstFailure.FindString(out))
		return
	}
	var seeds []uint64
	if b.seed != 0 {
		seeds = append(seeds, b.seed)
	}
	for seed := uint64(1); seed <= *maxSeedFlag; seed++ {
		if seed != b.seed {
			seeds = append(seeds, seed)
		}
	}

	test := "TestSimulation"
	if b.releases {
		test = "TestReleaseModel"
	}
	for i, seed := range seeds {
		failed, out := runPlanted(t, program, b.name, test, seed)
		if !failed {
			continue
		}

		t.Logf("found by seed %d (try %d): %s", seed, i+1, firstFailure.FindString(out))
		if b.releases { // these seeds are cheap enough to repeat
			if failed, out := runPlanted(t, program, "", test, seed); failed {
				t.Errorf("seed %d also fails with no bug enabled:\n%s", seed, out)
			}
		}
		return
	}
	t.Errorf("none of %d seeds found the bug", len(seeds))
}

// firstFailure selects a line of a failed run for the log. Only the exit code decides the result.
var firstFailure = regexp.MustCompile(`(?m)(violation: |missed deadline: |^panic: |^fatal error: ).*`)

// buildPlanted builds a package's tests with all bugs and returns the path of the binary.
func buildPlanted(t *testing.T, pkg string) string {
	t.Helper()
	files, err := plantAll()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name string, data []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = write(fmt.Sprintf("%d.go", len(replace)), []byte(text))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "simulation")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-overlay", write("overlay.json", overlay), "-o", program)
	cmd.Dir = filepath.Join("../..", pkg)
	// Use the flags of this binary, so that packages without edits come from the build cache.
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			switch s.Key {
			case "-trimpath", "-tags":
				cmd.Args = append(cmd.Args, s.Key+"="+s.Value)
			case "CGO_ENABLED":
				cmd.Env = append(cmd.Environ(), s.Key+"="+s.Value)
			}
		}
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build with planted bugs: %v\n%s", err, out)
	}
	return program
}

// runPlanted runs one test with one bug enabled.
func runPlanted(t *testing.T, program, bug, test string, seed uint64) (failed bool, output string) {
	t.Helper()
	dir := t.TempDir() // also holds the files that a panic leaves behind
	cmd := exec.CommandContext(t.Context(), program, "-test.run", "^"+test+"$")
	if seed != 0 {
		cmd.Args = append(cmd.Args, "-seed", strconv.FormatUint(seed, 10), "-keep", dir)
	}
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), bugVariable+"="+bug, "TMPDIR="+dir)
	out, err := cmd.CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || !exit.Exited()) {
		t.Fatalf("run %s: %v\n%s", test, err, out) // not started, or killed by a signal
	}
	return err != nil, string(out)
}
