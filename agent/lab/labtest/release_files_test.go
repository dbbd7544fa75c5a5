//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// localFilesProject mounts code, a settings file and migrations, all without ":ro". Each run of its
// migration appends the names of the files that it sees to a log.
var localFilesProject = map[string]string{
	"compose.yaml": `
name: shop
services:
  migrate:
    image: shell:1
    command: [sh, -c, 'echo "[$$(ls /sql | xargs)]" >>/db/log; sync']
    volumes: [./sql:/sql, db:/db]
  web:
    image: shell:1
    restart: always
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [./app:/app, ./app.conf:/etc/app.conf, db:/db]
  tool: {image: "shell:1", profiles: [tools], volumes: [./sql:/sql, dumps:/dumps]}
volumes: {db: {}, dumps: {}}
`,
	"app/index": "good\n",
	"app.conf":  "v1\n",
	"sql/1":     "create",
}

// A filesShop is a checkout of localFilesProject.
type filesShop struct {
	*lab
	checkout string
}

func (s filesShop) edit(name, text string) {
	s.Helper()
	path := filepath.Join(s.checkout, name)
	s.check(os.MkdirAll(filepath.Dir(path), 0o755))
	s.check(os.WriteFile(path, []byte(text+"\n"), 0o644))
}

func (s filesShop) ship() string {
	s.Helper()
	return s.show("apply", "-f", s.checkout, "--timeout", mirrorTimeout.String())
}

func (s filesShop) undo(flags ...string) string {
	s.Helper()
	return s.show(append([]string{"rollout", "undo", "-p", "shop", "--timeout", mirrorTimeout.String()}, flags...)...)
}

// expect runs a script in the service web, and compares the words that it prints.
func (s filesShop) expect(script, want string) {
	s.Helper()
	out := s.skein("exec", "deploy/web", "-n", "shop", "--", "sh", "-c", script)
	if got := strings.Join(strings.Fields(out), " "); got != want {
		s.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

func TestLocalFilesBelongToRelease(t *testing.T) {
	l := startShellLab(t)
	l.skein("volume", "mirror", "--default")
	s := filesShop{l, l.writeProjectFiles(localFilesProject)}
	const state = "cat /app/index /etc/app.conf /db/log"
	s.ship()
	s.expect("chown -R 33:44 /app", "")

	// An edit of mounted code is a release.
	s.edit("app/index", "broken")
	s.edit("app/lib/new", "new")
	contains(l, "apply", s.ship(), "updated from", "2 files")
	s.expect(state, "broken v1 [1]")
	s.expect("stat -c %u:%g /app/index /app/lib /app/lib/new", "33:44 33:44 33:44")
	s.undo()
	s.expect(state, "good v1 [1]")
	s.expect("ls -A /app", "index")

	// A new migration runs once, and an edited single file keeps the snapshots of its claim.
	s.edit("app.conf", "v2")
	s.edit("sql/2", "alter")
	s.ship()
	s.ship()
	s.expect(state, "broken v2 [1] [1 2]")
	s.undo("--data", "--yes")
	s.expect(state, "good v1 [1]")
	s.ship()
	s.expect(state, "broken v2 [1] [1 2]")

	// The versions reach the volumes' next node, and outlive the previous one.
	owner := strings.TrimSpace(l.skein("get", "pods", "-n", "shop", "-l", "app=web", "-o", "jsonpath={.items[0].spec.nodeName}"))
	l.show("node", "drain", owner, "--timeout", mirrorTimeout.String())
	l.check(os.RemoveAll(filepath.Join(l.dataDir(owner), "files")))
	s.undo()
	s.expect("cat /app/index /etc/app.conf", "good v1")

	// A link that a service has created blocks all files of its directory.
	s.expect("ln -s /etc /app/lib", "")
	contains(l, "apply", s.ship(), "lib/new has also changed in the volume")
	s.expect("cat /app/index /etc/app.conf", "good v2")
}

func TestReleasedCLIKeepsJobsWithLocalFiles(t *testing.T) {
	current := bin
	released := releasedBin(t, previousRelease)
	l := startShellLab(t)
	s := filesShop{l, l.writeProjectFiles(localFilesProject)}
	takeTurns := func() {
		defer func() { bin = current }()
		for _, bin = range []string{released, current, released, current} {
			s.ship()
		}
	}

	takeTurns()
	s.expect("cat /db/log", "[1]")

	// To create its own volume, the tool also updates ./sql. The apply must still run the Job.
	s.edit("sql/2", "alter")
	contains(l, "run", l.show("run", "-f", s.checkout, "--rm", "tool", "--", "sh", "-c", "cat /sql/2"), "alter")
	s.ship()
	takeTurns()
	s.expect("cat /db/log", "[1] [1 2]")

	s.edit("sql/3", "drop")
	s.ship()
	l.check(os.RemoveAll(filepath.Join(s.checkout, "sql")))
	takeTurns()
	s.expect("cat /db/log", "[1] [1 2] [1 2 3]")

	// The Job of the first release had the current Job's name, and another template.
	s.undo("--to-revision", "1")
	s.expect("cat /db/log", "[1] [1 2] [1 2 3]")
}
