//go:build lab

package labtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

// ordinaryProject has each kind of local input. Each run of its migration logs the newest script.
const ordinaryProject = `
x-app: &app
  image: app:1
  environment: {VERSION: "${APP_VERSION}"}
services:
  migrate:
    <<: *app
    command: [sh, -c, 'ls /migrations | tail -1 >>/data/log; sync -f /data']
    volumes: [data:/data, ./migrations:/migrations]
  web:
    <<: *app
    restart: always
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [data:/data, ./settings.conf:/settings.conf, "./shared.conf:/shared.conf:ro"]
  mailer:
    image: app:1
    restart: always
    volumes: ["./shared.conf:/shared.conf:ro"]
volumes:
  data:
`

// importOrdinaryImage imports app:1. The CLI of 0.5.0 runs its "sleep" to write into a volume.
func importOrdinaryImage(l *lab) {
	l.Helper()
	busybox := hostPrograms(l.T, "busybox")["bin/busybox"]
	layer := guideLayer(l.T, map[string]string{"bin/sh": busybox, "bin/sleep": busybox})
	config := v1.Config{Cmd: []string{"sleep", "1d"}, Env: []string{"PATH=/bin"}, StopSignal: "SIGKILL"}
	l.skein("image", "import", saveGuideImage(l.T, "app:1", empty.Image, layer, config))
}

// projectInputs has the version of each input of ordinaryProject.
type projectInputs struct{ env, shared, settings, migrations int }

// A sharedProject is ordinaryProject in one namespace. Its methods take the directory of a CLI.
type sharedProject struct {
	upgradedProject
	inputs projectInputs // that it must run
}

func (p *sharedProject) runWith(cli string, args ...string) string {
	p.Helper()
	defer func(before string) { bin = before }(bin)
	bin = cli

	p.Logf("with the CLI in %s", cli)
	return p.show(append(args, "-p", p.namespace, "--timeout", mirrorTimeout.String())...)
}

// apply applies a new checkout.
func (p *sharedProject) apply(cli string, in projectInputs) string {
	p.Helper()
	files := map[string]string{
		"compose.yaml":  ordinaryProject,
		".env":          fmt.Sprintf("APP_VERSION=%d\n", in.env),
		"shared.conf":   fmt.Sprintln(in.shared),
		"settings.conf": fmt.Sprintln(in.settings),
	}
	for n := 1; n <= in.migrations; n++ {
		files[fmt.Sprintf("migrations/m%d", n)] = fmt.Sprintln(n)
	}

	p.inputs = in
	return p.runWith(cli, "apply", "-f", p.writeProjectFiles(files))
}

// applyUnchanged checks that an apply of the running inputs with each CLI has no effect.
func (p *sharedProject) applyUnchanged(clis ...string) {
	p.Helper()
	for _, cli := range clis {
		before := p.workloads()
		out := p.apply(cli, p.inputs)
		if diff := cmp.Diff(before, p.workloads()); diff != "" {
			p.Errorf("an unchanged apply has changed the Pods or Jobs (-before +after):\n%s", diff)
		}
		if strings.Contains(out, "recorded") {
			p.Error("an unchanged apply has recorded a release")
		}
	}
}

// workloads identifies the project's Jobs and running containers.
func (p *sharedProject) workloads() []string {
	p.Helper()
	jobs := p.skein("get", "jobs", "-n", p.namespace, "-o", "jsonpath={.items[*].metadata.uid}")
	containers := p.skein("get", "pods", "-n", p.namespace, "-l", "app in (web,mailer)", "-o", "jsonpath={.items[*].status.containerStatuses[*].containerID}")
	return strings.Fields(jobs + " " + containers)
}

// undo runs an undo that must return to the given inputs.
func (p *sharedProject) undo(cli string, to projectInputs, flags ...string) string {
	p.Helper()
	p.inputs = to
	return p.runWith(cli, append([]string{"rollout", "undo", "--yes"}, flags...)...)
}

// expectLog checks the inputs that the services see, and the lines in the volume.
func (p *sharedProject) expectLog(lines string) {
	p.Helper()
	web := p.skein("exec", "deploy/web", "-n", p.namespace, "--", "sh", "-c", "echo $VERSION $(cat /shared.conf /settings.conf /data/log)")
	if want := fmt.Sprintln(p.inputs.env, p.inputs.shared, p.inputs.settings, lines); web != want {
		p.Errorf("web has the variable, the files and the data %q, want %q", web, want)
	}

	mailer := p.skein("exec", "deploy/mailer", "-n", p.namespace, "--", "sh", "-c", "cat /shared.conf")
	if want := fmt.Sprintln(p.inputs.shared); mailer != want {
		p.Errorf("mailer has the shared file %q, want %q", mailer, want)
	}
}

func inputsOf(version, settings int) projectInputs {
	return projectInputs{env: version, shared: version, migrations: version, settings: settings}
}

// In 0.5.0 the CLI ran a release, so its history has no runs.
func TestUpgradeFromReleaseKeepsHistoryWithoutRuns(t *testing.T) {
	newCLI := bin
	oldCLI := releasedBin(t, release050)
	bin = oldCLI
	t.Cleanup(func() { bin = newCLI })

	l := startLab(t, 3)
	l.turnOnMirrorDefault()
	importOrdinaryImage(l)
	shop := &sharedProject{upgradedProject: upgradedProject{l, "shop"}}
	shop.apply(oldCLI, inputsOf(1, 1))
	shop.appendLine("a")
	shop.apply(oldCLI, inputsOf(2, 2))
	shop.appendLine("b")
	shop.apply(oldCLI, inputsOf(3, 2))
	shop.expectLog("m1 a m2 b m3")

	bin = newCLI
	l.expectError(1, "the cluster is from a release before 0.7.0", "rollout", "undo", "--yes", "-p", shop.namespace)
	l.upgrade(release050, threeNodes...)
	l.awaitCluster()

	if out := shop.apply(newCLI, shop.inputs); strings.Contains(out, "recorded") { // it also waits for the restarted Pods
		t.Error("an unchanged apply has recorded a release")
	}
	shop.expectLog("m1 a m2 b m3")

	refused := l.command("skein", "apply", "-f", l.writeProjectFiles(map[string]string{"compose.yaml": `services: {web: {image: "app:1"}}`}), "-p", "refused")
	refused.Path = filepath.Join(oldCLI, "skein")
	if got := l.do(refused); got.code == 0 || !strings.Contains(got.err, "from a release before 0.7.0") {
		t.Errorf("apply with the CLI of 0.5.0: exit code %d, want a refusal\n%s%s", got.code, got.out, got.err)
	}

	shop.undo(newCLI, inputsOf(2, 2), "--data")
	shop.expectLog("m1 a m2 b")

	// 0.5.0 has kept no earlier version of the file that it edited.
	contains(l, "undo", shop.undo(newCLI, inputsOf(1, 2), "--data", "--to-revision", "1"), "settings.conf keeps its newer version")
	shop.expectLog("m1 a")
	shop.apply(newCLI, inputsOf(1, 1))
	shop.expectLog("m1 a m1")
}

func TestUpgradeFromReleaseLetsBothCLIsDeploy(t *testing.T) {
	newCLI := bin
	oldCLI := releasedBin(t, previousRelease)
	bin = oldCLI
	t.Cleanup(func() { bin = newCLI })

	l := startLab(t, 3)
	l.turnOnMirrorDefault()
	importOrdinaryImage(l)
	turns := &sharedProject{upgradedProject: upgradedProject{l, "turns"}}

	t.Log("before the upgrade")
	turns.apply(newCLI, inputsOf(1, 1))
	turns.applyUnchanged(oldCLI)
	turns.apply(oldCLI, inputsOf(2, 2))
	turns.applyUnchanged(newCLI)
	turns.apply(newCLI, inputsOf(3, 2))
	turns.applyUnchanged(oldCLI, newCLI)
	turns.expectLog("m1 m2 m3")
	turns.undo(newCLI, inputsOf(2, 2), "--data")
	turns.expectLog("m1 m2")

	// The first apply after an undo with data runs the migration again.
	turns.apply(oldCLI, turns.inputs)
	turns.expectLog("m1 m2 m2")

	t.Log("during the upgrade")
	bin = newCLI
	program := filepath.Join(newCLI, "skeind")
	build := l.programVersion(program)
	last := upgradeAllButOneFollower(l, program, build)

	turns.apply(newCLI, inputsOf(4, 2))
	turns.applyUnchanged(oldCLI)
	turns.apply(oldCLI, inputsOf(5, 2))
	turns.applyUnchanged(newCLI)
	turns.expectLog("m1 m2 m2 m4 m5")
	turns.undo(oldCLI, inputsOf(4, 2))
	turns.expectLog("m1 m2 m2 m4 m5")
	turns.undo(newCLI, inputsOf(4, 2), "--data")
	turns.expectLog("m1 m2 m2 m4")
	turns.apply(newCLI, inputsOf(5, 2))

	t.Log("after the upgrade")
	l.reload(last, program, build)
	l.awaitCluster()
	turns.applyUnchanged(newCLI, oldCLI)
	turns.expectLog("m1 m2 m2 m4 m5")

	turns.apply(newCLI, projectInputs{env: 5, shared: 5, settings: 6, migrations: 6})
	turns.applyUnchanged(oldCLI, newCLI)
	turns.expectLog("m1 m2 m2 m4 m5 m6")
	turns.undo(oldCLI, inputsOf(5, 2), "--data")
	turns.expectLog("m1 m2 m2 m4 m5")

	turns.apply(newCLI, inputsOf(7, 7))
	turns.apply(oldCLI, inputsOf(8, 8))
	turns.applyUnchanged(newCLI)
	turns.expectLog("m1 m2 m2 m4 m5 m7 m8")
	turns.undo(newCLI, inputsOf(7, 7))
	turns.expectLog("m1 m2 m2 m4 m5 m7 m8")
}

// upgradeAllButOneFollower returns the node that keeps its version.
func upgradeAllButOneFollower(l *lab, program, version string) string {
	l.Helper()
	_, last := l.leader()
	for _, node := range threeNodes {
		if node != last {
			l.reload(node, program, version)
		}
	}

	l.await(recoveryTimeout, "an upgraded leader", func() string {
		if l.awaitCluster() != last {
			return ""
		}
		l.lab("stop", last)
		l.lab("start", last)
		return last + " is the leader"
	})
	l.awaitCluster()
	return last
}
