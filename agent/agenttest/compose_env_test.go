//go:build kernel

package agenttest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A workDir is a directory with a Compose file, from which a test runs commands against an agent.
type workDir struct {
	*testing.T
	socket, dir string
}

func (c workDir) write(name, text string) {
	c.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600); err != nil {
		c.Fatal(err)
	}
}

// run runs a command that must succeed and print each text in want. It returns the output.
func (c workDir) run(command string, want ...string) string {
	c.Helper()
	args := strings.Fields(command)
	for i := range args {
		args[i] = strings.Replace(args[i], "DIR", c.dir, 1)
	}
	code, out := skein(c.T, append([]string{"--socket", c.socket}, args...)...)
	if code != 0 {
		c.Fatalf("%s: exit code %d:\n%s", command, code, out)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			c.Errorf("%s: output does not contain %q:\n%s", command, text, out)
		}
	}
	return out
}

// A file that spells out its values gives the objects that 0.4.0 created from .env. This test covers
// what the converter's tests cannot: the server's defaults and its merging of env lists.
func TestComposeVariablesMoveOnlyWhenReplaced(t *testing.T) {
	t.Parallel()
	c := workDir{t, startWithRealVolumes(t), t.TempDir()}
	const apply = "apply -f DIR --timeout 30s"
	const project = `name: shop
services:
  migrate: {image: "program:v1", entrypoint: finish, environment: {PASSWORD: "${SHOP_PASSWORD}"}}
  db: {image: "program:v1", environment: {PASSWORD: "${SHOP_PASSWORD}"}}
  web:
    image: program:v1
    environment: {KEY: "${SHOP_KEY}"}
    depends_on: {migrate: {condition: service_completed_successfully}}
`
	c.write("compose.yaml", strings.NewReplacer("${SHOP_PASSWORD}", "hunter22", "${SHOP_KEY}", "live-1234").Replace(project))
	c.run(apply)
	c.run("restart deploy/db -n shop --timeout 30s")
	const templates = "get deployments,jobs -n shop -o jsonpath={.items[*].spec.template}"
	before := c.run(templates, "hunter22", "live-1234")

	c.write("compose.yaml", project)
	c.write(".env", "SHOP_PASSWORD=hunter22\nSHOP_KEY=live-1234\n")
	c.run("diff -f DIR")
	if out := c.run(apply+" --scale db=1", "can still read the variables of db, migrate, web", "secret/compose.env created"); strings.Contains(out, "recorded") {
		t.Errorf("storing the variables has recorded a release:\n%s", out)
	}
	if after := c.run(templates); after != before {
		t.Fatalf("the unchanged project got other templates:\n%s\n%s", before, after)
	}

	c.write(".env", "SHOP_PASSWORD=hunter22\nSHOP_KEY=live-5678\n")
	if out := c.run(apply+" --scale db=1", "deployment/web configured", "deployment/db unchanged"); strings.Contains(out, "deleted") {
		t.Errorf("the migration ran again:\n%s", out)
	}
	if out := c.run("get deployments,revisions,pods,events -n shop -o yaml", "secretKeyRef"); strings.Contains(out, "live-5678") {
		t.Errorf("the new key is visible:\n%s", out)
	}

	if err := os.Remove(filepath.Join(c.dir, ".env")); err != nil {
		t.Fatal(err)
	}
	c.run(apply+" --scale db=1 --env-from-cluster", "project shop unchanged")

	c.run("down -p shop --timeout 30s")
	if out := c.run("get secrets -A -l compose.skein.dev/env -o name"); strings.Contains(out, "secret/") {
		t.Errorf("down left Secrets:\n%s", out)
	}
}

func TestComposeScheduleLifecycle(t *testing.T) {
	t.Parallel()
	c := workDir{t, startWithRealVolumes(t), t.TempDir()}
	const apply = "apply -f DIR --timeout 30s"
	const web = "name: shop\nservices:\n  web: {image: 'program:v1'}\n"
	withTask := func(keys string) {
		c.write("compose.yaml", web+"  task: {image: 'program:v1', profiles: [tasks], "+keys+"}\n")
	}
	const yearly = "x-skein: {schedule: '0 3 1 1 *'}"

	withTask("x-skein: {schedule: 'TZ=Europe/Berlim 0 3 * * *'}")
	if code, out := skein(t, "--socket", c.socket, "apply", "-f", c.dir); code != 2 || !strings.Contains(out, "compose.yaml:4: ") || !strings.Contains(out, "x-skein.schedule: unknown time zone") {
		t.Errorf("with an unknown time zone: exit code %d:\n%s", code, out)
	}

	withTask(yearly)
	c.run(apply, "cronjob/task created")
	c.run(apply, "project shop unchanged")
	if out := c.run("get jobs -n shop -o name"); strings.Contains(out, "task") {
		t.Errorf("apply started a run:\n%s", out)
	}
	c.run("ps -p shop", `task runs on the schedule "0 3 1 1 *" (UTC)`)
	c.run("ps -p shop --services", "web\ntask\n")

	withTask("tty: false")
	c.run(apply+" --dry-run", "cronjob/task deleted (dry run)")
	c.run(apply, "cronjob/task deleted")

	withTask(yearly)
	c.run(apply, "cronjob/task created")
	withTask("tty: false")
	c.run(apply+" --profile tasks", "cronjob/task deleted", "deployment/task created")
	withTask(yearly)
	c.run(apply, "deployment/task deleted", "cronjob/task created")

	c.write("compose.yaml", web)
	c.run(apply, "no longer in the file but are still running: task")
	c.run(apply+" --prune", "cronjob/task pruned")

	withTask(yearly)
	c.run(apply, "cronjob/task created")
	c.run("down -p shop --timeout 30s", "cronjob/task deleted")
}
