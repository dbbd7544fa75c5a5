//go:build lab

package labtest

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// scriptedFile has one service, which runs a script and then serves /data. All projects share a network.
const scriptedFile = `
name: %[1]s
x-skein: {trial: {%[2]s}}
services:
  %[1]s:
    image: %[3]s
    init: true
    deploy: {placement: {constraints: [node.hostname == n1]}}
    restart: always
    command: [sh, -ec, %[4]q]
    expose: [80]
    labels: {skein.dev/host: %[1]s.test, skein.dev/tls: "off"}
    volumes: [%[5]s]
volumes:
  directory:
  mirrored: {x-skein: {mirrored: true, size: 64M}}
networks: {default: {name: shared}}
`

// A scriptedProject is a project whose versions are shell scripts. Its service has the project's name.
type scriptedProject struct {
	*lab
	project string
	image   string
	options string   // of its trials
	mounts  []string // one is at /data
}

func startScriptLab(t *testing.T, nodes int, flags ...string) *lab {
	t.Helper()
	l := startLab(t, nodes, flags...)
	l.pushShellImage("box:1")
	return l
}

func (l *lab) scriptedProject(project string, mounts ...string) *scriptedProject {
	return &scriptedProject{lab: l, project: project, image: "box:1", options: "settle: 1s", mounts: mounts}
}

func (p *scriptedProject) applyArgs(script string, flags ...string) []string {
	p.Helper()
	command := strings.ReplaceAll(script, "$", "$$") + "\nexec httpd -f -p 80 -h /data"
	text := fmt.Sprintf(scriptedFile, p.project, p.options, p.image, command, strings.Join(p.mounts, ", "))
	dir := p.writeProjectFiles(map[string]string{"compose.yaml": text})
	return append([]string{"apply", "-f", dir, "--allow", "--timeout", drillTimeout.String()}, flags...)
}

// deploy applies a version without a trial.
func (p *scriptedProject) deploy(script string) {
	p.Helper()
	p.show(p.applyArgs(script)...)
}

// trial tries a version, and checks the exit code and parts of the output.
func (p *scriptedProject) trial(script string, code int, parts ...string) {
	p.Helper()
	finish := p.startSkein(p.applyArgs(script, "--trial")...)
	finish(code, parts...)
}

func (p *scriptedProject) shell(script string) string {
	p.Helper()
	return p.skein("exec", "-n", p.project, "deploy/"+p.project, "--", "sh", "-ec", script)
}

// fetch requests a file of /data through the router.
func (p *scriptedProject) fetch(file string, timeout time.Duration) (string, error) {
	client := clientVia(p.onHost("switch"), "10.213.0.1:80")
	client.Timeout = timeout
	return getBody(client, "http://"+p.project+".test/"+file)
}

// awaitFile waits until visitors get a file with the given words.
func (p *scriptedProject) awaitFile(file, words string) {
	p.Helper()
	p.await(time.Minute, "the file "+file+" of "+p.project, func() string {
		text, err := p.fetch(file, 10*time.Second)
		if err != nil {
			return err.Error()
		}
		return cmp.Diff(words, strings.Join(strings.Fields(text), " "))
	})
}

// expectRefusal checks that a trial fails before it stops anything.
func (p *scriptedProject) expectRefusal(parts ...string) {
	p.Helper()
	pods := func() string {
		return p.skein("get", "pods", "-n", p.project, "-o", "jsonpath={.items[*].metadata.uid}")
	}
	before := pods()
	p.trial("echo refused >>/data/log", applyFailed, parts...)
	if after := pods(); after != before {
		p.Errorf("the refused trial has replaced the Pod %s with %s", before, after)
	}
}

func (l *lab) awaitServiceLog(project, service, text string) {
	l.Helper()
	l.await(drillTimeout, strconv.Quote(text)+" in the log of "+service, func() string {
		if got := l.try("logs", "deploy/"+service, "-n", project); !strings.Contains(got.out, text) {
			return got.out + got.err + "."
		}
		return ""
	})
}

// expectHostFile checks the words in a file on the host.
func (l *lab) expectHostFile(path, words string) {
	l.Helper()
	text, err := os.ReadFile(path)
	if got := strings.Join(strings.Fields(string(text)), " "); got != words {
		l.Errorf("%s has %q, %v, want %q", path, got, err, words)
	}
}

// recordTree returns a function that checks that nothing in a directory has changed since the call.
func (l *lab) recordTree(dir string) (expectIdentical func()) {
	l.Helper()
	before := l.describeTree(dir)
	return func() {
		l.Helper()
		if diff := cmp.Diff(before, l.describeTree(dir)); diff != "" {
			l.Fatalf("%s has changed (-before +after):\n%s", dir, diff)
		}
		l.Logf("all %d files and directories in %s are identical", len(before), dir)
	}
}

// describeTree returns the metadata and the checksum of each file. The change time also covers extended
// attributes and the targets of links.
func (l *lab) describeTree(dir string) map[string]string {
	l.Helper()
	files := map[string]string{}
	l.check(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}

		var content []byte
		if info.Mode().IsRegular() {
			content, err = os.ReadFile(path)
		}
		stat := info.Sys().(*syscall.Stat_t)
		files[path] = fmt.Sprintf("%v %d:%d changed %d %x", info.Mode(), stat.Uid, stat.Gid, stat.Ctim.Nano(), sha256.Sum256(content))
		return err
	}))
	return files
}
