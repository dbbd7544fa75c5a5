//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/skein-dev/skein/internal/dev/testregistry"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// triedFile logs each run of its migration. A version's web service starts only once /gates has a file
// for it, so the test decides how long a trial lasts.
const triedFile = `
x-skein:
  update: {mode: auto, window: "daily %[1]s", min_age: 1s, interval: %[2]s}
  trial: {settle: 1s}
services:
  migrate:
    image: %[3]s
    command: [sh, -c, 'echo m$$VERSION >>/data/log; sync -f /data']
    volumes: [data:/data]
  web:
    image: %[3]s
    command: [sh, -c, 'echo version $$VERSION; until [ -e /gates/$$VERSION ]; do sleep 0.2; done; $$PROGRAM']
    restart: always
    stop_signal: SIGKILL
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [data:/data, "%[4]s:/gates:ro"]
volumes:
  data:
`

const (
	triedInterval = time.Second // between two checks of the registry

	workingProgram  = "httpd -f -p 7000"
	crashingProgram = "exit 1"
)

func TestUpgradeFromReleaseKeepsTrialsAndRejectedImages(t *testing.T) {
	newCLI := bin
	oldCLI := releasedBin(t, previousRelease)
	bin = oldCLI
	t.Cleanup(func() { bin = newCLI })

	l := startLab(t, 1)
	l.skein("volume", "mirror", "--default")
	registry := debianRegistry(t)
	shop := deployTriedProject(l, registry, "shop")
	wiki := deployTriedProject(l, registry, "wiki")

	t.Log("the previous release rejects an image of the shop, and cannot undo a trial of the wiki")
	shop.appendLine("a")
	shop.beginTrial(2, crashingProgram)
	shop.letStart(2)
	shop.awaitOutput("it failed in release 2", "status")
	shop.applyUnchanged(newCLI, oldCLI)

	wiki.beginTrial(2, crashingProgram)
	wiki.damageSnapshots()
	wiki.letStart(2)
	wiki.awaitOutput("project wiki stays closed", "status")

	t.Log("the upgrade changes neither project")
	before := []triedState{shop.state(), wiki.state()}
	bin = newCLI
	program := filepath.Join(newCLI, "skeind")
	l.reload("n1", program, l.programVersion(program))

	shop.applyUnchanged(oldCLI, newCLI, oldCLI)
	time.Sleep(5 * triedInterval) // enough to try the rejected image again
	if diff := cmp.Diff(before, []triedState{shop.state(), wiki.state()}); diff != "" {
		t.Errorf("the projects have changed (-before +after):\n%s", diff)
	}
	shop.awaitOutput("it failed in release 2", "status")
	shop.expect(1, "m1 a")
	wiki.expectClosed()

	t.Log("the old CLI applies the unchanged file during a bad update")
	shop.appendLine("b")
	shop.beginTrial(3, crashingProgram)
	finish := shop.startWaitingApply(oldCLI)
	shop.letStart(3)
	finish(0)
	shop.awaitOutput("it failed in release 4", "status") // an aborted trial blames no image
	shop.expectReleases(5)
	shop.expect(1, "m1 a b")

	t.Log("both CLIs apply the unchanged file during a good update")
	shop.beginTrial(4, workingProgram)
	tried := shop.workloads()
	finishOld := shop.startWaitingApply(oldCLI)
	finishNew := shop.startWaitingApply(newCLI)
	shop.letStart(4)
	finishOld(0)
	finishNew(0)

	shop.applyUnchanged(oldCLI, newCLI)
	if diff := cmp.Diff(tried, shop.workloads()); diff != "" {
		t.Errorf("the Pods or Jobs have changed since the trial (-before +after):\n%s", diff)
	}
	shop.expectReleases(6)
	shop.expect(4, "m1 a b m4")

	t.Log("an apply opens the wiki")
	wiki.expectClosed()
	for _, cli := range []string{oldCLI, newCLI} { // the earlier image must not return to the migrated data
		contains(l, "dry run", wiki.runWith(cli, "apply", "-f", wiki.checkout, "--dry-run"), "deployment/web unchanged")
	}
	wiki.publish(3, workingProgram)
	wiki.letStart(3)
	wiki.runWith(newCLI, "apply", "-f", wiki.checkout, "--pull")
	wiki.applyUnchanged(oldCLI, newCLI)
	wiki.expect(3, "m1 m2 m3")
	if status := l.try("status").out; strings.Contains(status, "stays closed") {
		t.Errorf("the wiki is still reported:\n%s", status)
	}
}

// A triedProject is triedFile in one namespace.
type triedProject struct {
	sharedProject
	tag             string
	checkout, gates string // directories
}

// deployTriedProject applies version 1.
func deployTriedProject(l *lab, registry, namespace string) *triedProject {
	l.Helper()
	p := &triedProject{tag: registry + "/" + namespace + ":latest", gates: l.TempDir()}
	p.upgradedProject = upgradedProject{l, namespace}

	now := time.Now().UTC()
	window := now.Format("15:04") + "-" + now.Add(2*time.Hour).Format("15:04")
	p.checkout = l.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(triedFile, window, triedInterval, p.tag, p.gates)})

	p.publish(1, workingProgram)
	p.letStart(1)
	p.runWith(bin, "apply", "-f", p.checkout, "--allow")
	return p
}

// publish moves the tag.
func (p *triedProject) publish(version int, program string) {
	p.Helper()
	busybox := hostPrograms(p.T, "busybox")["bin/busybox"]
	image := imageSpec{layers: []v1.Layer{guideLayer(p.T, map[string]string{"bin/sh": busybox})}}
	image.config = v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}}
	image.config.Config.Env = []string{"PATH=/bin", "VERSION=" + strconv.Itoa(version), "PROGRAM=" + program}
	p.pushImage(p.tag, image, testregistry.DockerManifest)
}

// beginTrial publishes a version, and waits until it has migrated the data and its web service waits for
// letStart.
func (p *triedProject) beginTrial(version int, program string) {
	p.Helper()
	p.publish(version, program)
	p.awaitOutput(fmt.Sprintln("version", version), "logs", "deploy/web", "-n", p.namespace)
	p.awaitOutput("Running", "get", "pods", "-l", "app=web", "-n", p.namespace)
}

func (p *triedProject) letStart(version int) {
	p.Helper()
	p.check(os.WriteFile(filepath.Join(p.gates, strconv.Itoa(version)), nil, 0o600))
}

// damageSnapshots empties the files that have the volume's earlier data.
func (p *triedProject) damageSnapshots() {
	p.Helper()
	id := p.skein("get", "pvc", "data", "-n", p.namespace, "-o", "jsonpath={.spec.volumeName}")
	volume := mirrored{lab: p.lab, id: strings.TrimSpace(id)}
	files, err := filepath.Glob(filepath.Join(volume.copyDir("n1"), undo.FilePrefix+"[0-9a-f]*"))
	if len(files) == 0 {
		p.Fatalf("found no snapshot: %v", err)
	}

	for _, file := range files {
		p.check(os.Truncate(file, 0))
	}
}

func (p *triedProject) awaitOutput(want string, args ...string) {
	p.Helper()
	p.await(mirrorTimeout, strconv.Quote(want), func() string {
		if got := p.try(args...); !strings.Contains(got.out, want) {
			return got.out + got.err + "."
		}
		return ""
	})
}

// startWaitingApply returns once an apply of the unchanged file waits for a trial. finish checks its exit
// code, and returns its output.
func (p *triedProject) startWaitingApply(cli string) (finish func(code int) string) {
	p.Helper()
	log, err := os.Create(filepath.Join(p.TempDir(), "output"))
	p.check(err)
	defer log.Close()
	output := func() string {
		text, err := os.ReadFile(log.Name())
		p.check(err)
		return string(text)
	}

	cmd := exec.CommandContext(p.Context(), filepath.Join(cli, "skein"), "apply", "-f", p.checkout, "-p", p.namespace)
	cmd.Env = append(os.Environ(), "SKEIN_CONFIG="+p.config)
	cmd.Stdout = log
	cmd.Stderr = log
	p.check(cmd.Start())
	p.await(time.Minute, "the apply to wait", func() string {
		if text := output(); !strings.Contains(text, "waiting for the trial") {
			return text + "."
		}
		return ""
	})

	return func(code int) string {
		p.Helper()
		err := cmd.Wait()
		p.Logf("$ %s\n%s", cmd, output())
		if cmd.ProcessState.ExitCode() != code {
			p.Fatalf("the apply has ended with %v, want exit code %d", err, code)
		}
		return output()
	}
}

// applyUnchanged checks that an apply with each CLI has no effect.
func (p *triedProject) applyUnchanged(clis ...string) {
	p.Helper()
	before := p.state()
	for _, cli := range clis {
		p.runWith(cli, "apply", "-f", p.checkout)
		if diff := cmp.Diff(before, p.state()); diff != "" {
			p.Fatalf("an unchanged apply has changed the project (-before +after):\n%s", diff)
		}
	}
}

type triedState struct {
	Releases  []map[string]any
	Workloads []string
}

func (p *triedProject) state() triedState {
	p.Helper()
	state := triedState{Workloads: p.workloads()}
	history := p.skein("rollout", "history", "-p", p.namespace, "-o", "json")
	p.check(json.Unmarshal([]byte(history), &state))
	return state
}

func (p *triedProject) expectReleases(want int) {
	p.Helper()
	if got := p.state().Releases; len(got) != want {
		p.Errorf("got %d releases, want %d: %v", len(got), want, got)
	}
}

// expect checks the running version, and the lines in the volume.
func (p *triedProject) expect(version int, lines string) {
	p.Helper()
	got := p.skein("exec", "deploy/web", "-n", p.namespace, "--", "sh", "-c", "echo $VERSION $(cat /data/log)")
	if want := fmt.Sprintln(version, lines); got != want {
		p.Errorf("%s has the version and the data %q, want %q", p.namespace, got, want)
	}
}

// expectClosed checks that a stuck trial is reported, and that neither version runs on its data.
func (p *triedProject) expectClosed() {
	p.Helper()
	contains(p.lab, "status", p.try("status").out, "project "+p.namespace+" stays closed", "the snapshot was lost")

	pods := p.skein("get", "pods", "-l", "app=web", "-n", p.namespace, "-o", "name")
	if pods != "" {
		p.Errorf("the closed project has Pods:\n%s", pods)
	}
}
