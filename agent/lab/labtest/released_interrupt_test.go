//go:build lab

package labtest

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// gatedProject has a migration that ends only when a file exists. Its argument is the version.
const gatedProject = `
services:
  migrate:
    image: shell:1
    command: [sh, -c, 'echo schema-%[1]d >>/data/log; sync -f /data; until rm /data/go 2>/dev/null; do sleep 0.1; done']
    volumes: [data:/data]
  web:
    image: shell:1
    restart: always
    environment: {VERSION: "web-%[1]d"}
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [data:/data]
volumes:
  data:
`

// A pendingApply is an apply of gatedProject whose migration is running.
type pendingApply struct {
	upgradedProject
	cmd    *exec.Cmd
	output strings.Builder
}

func (p upgradedProject) deployHalfway(version int) *pendingApply {
	p.Helper()
	dir := p.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(gatedProject, version)})
	a := &pendingApply{upgradedProject: p, cmd: p.command("skein", "apply", "-f", dir, "-p", p.namespace, "--timeout", mirrorTimeout.String())}
	a.cmd.Stdout = &a.output
	a.cmd.Stderr = &a.output
	p.check(a.cmd.Start())
	p.Cleanup(func() { _ = a.cmd.Process.Kill() }) // it has normally exited

	p.await(mirrorTimeout, "the migration to start", func() string {
		log := p.try("exec", "deploy/web", "-n", p.namespace, "--", "sh", "-c", "cat /data/log")
		if !strings.Contains(log.out, fmt.Sprint("schema-", version)) {
			return "the log has " + log.out + log.err
		}
		return ""
	})
	return a
}

func (a *pendingApply) expectExit(code int, want string) {
	a.Helper()
	err := a.cmd.Wait()
	if a.cmd.ProcessState.ExitCode() != code || !strings.Contains(a.output.String(), want) {
		a.Errorf("apply: %v, want exit code %d and %q\n%s", err, code, want, &a.output)
	}
}

func (a *pendingApply) completeMigration() {
	a.Helper()
	a.skein("exec", "deploy/web", "-n", a.namespace, "--", "sh", "-c", "touch /data/go")
}

func TestReleaseIsInterruptedOnlyOnRequest(t *testing.T) {
	l := startShellLab(t)
	shop := upgradedProject{l, "shop"}
	shop.deploy(1)

	l.step("a closed terminal", func() {
		apply := shop.deployHalfway(2)
		l.check(apply.cmd.Process.Signal(syscall.SIGHUP))
		apply.expectExit(130, "the release continues in the cluster")

		apply.completeMigration()
		shop.run("rollout", "status", "-w")
		shop.expect("web-2 schema-1 schema-2")
	})

	l.step("Ctrl-C", func() {
		apply := shop.deployHalfway(3)
		l.check(apply.cmd.Process.Signal(syscall.SIGINT))
		apply.expectExit(130, "not updated: web")

		apply.completeMigration()
		l.expectError(1, "has canceled the release", "rollout", "status", "-w", "-n", shop.namespace)
		shop.expect("web-2 schema-1 schema-2 schema-3")
	})

	l.step("the deletion of a service", func() {
		apply := shop.deployHalfway(4)
		l.skein("delete", "deployment/web", "-n", shop.namespace)
		apply.expectExit(1, "another command has deleted the service web")

		l.skein("down", "-p", shop.namespace)
		if left := l.skein("get", "deployments,jobs", "-n", shop.namespace, "-o", "name"); left != "" {
			l.Errorf("these workloads exist after down:\n%s", left)
		}

		shop.deploy(5)
		shop.expect("web-5 schema-1 schema-2 schema-3 schema-4 schema-5")
	})
}
