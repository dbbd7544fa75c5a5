//go:build lab && hosts

package labtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The size of the screen on which the status of a healthy server must fit.
const (
	screenColumns = 100
	screenRows    = 30
)

// smallProjects complete the five projects of the lab host to ten. Each has settings that skein warns about.
var smallProjects = map[string]string{
	"wiki":   `{volumes: ["./pages:/pages", "./uploads:/uploads"], ports: ["8083:8080"], networks: [web]}`,
	"photos": `{volumes: ["/srv/media:/media:ro", "thumbnails:/cache"], networks: [web], x-skein: {updates: auto}}`,
	"vault":  `{volumes: ["./data:/data"], ports: ["127.0.0.1:8084:8080"], x-skein: {update: auto}}`,
	"feeds":  `{volumes: ["thumbnails:/cache"], environment: ["TOKEN=${TOKEN}"], x-skein: {update: auto}}`,
	"backup": `{volumes: ["/srv/media:/source:ro", "./archives:/archives"], cpu_shares: 256, labels: {diun.enable: "true"}}`,
}

func (s *dockerServer) startSmallProjects() (names []string) {
	const file = `
x-base: &base {image: registry.test:5000/busybox, restart: always, command: [httpd, -f, -p, "8080"], stop_grace_period: 0s}
services: {app: {<<: *base, %s}
volumes: {thumbnails: {}}
networks: {web: {external: true}}
`
	for name, service := range smallProjects {
		text := fmt.Sprintf(file, strings.TrimPrefix(service, "{"))
		s.sh("mkdir " + name + "; cd " + name + "; cat >compose.yaml <<'END'" + text + "END\ndocker compose --progress quiet up --detach")
		names = append(names, name)
	}
	return names
}

func TestMoveLeavesQuietServer(t *testing.T) {
	projects := append(slices.Clone(storyProjects), "notes")
	s := startDockerServer(t, dockerServerOptions{projects: projects, durableRedis: true})
	projects = append(projects, s.startSmallProjects()...)
	s.run(0, moveInCommand)
	s.expectInSkein(projects...)

	for _, project := range projects {
		got := s.run(0, "cd "+project+" && skein apply")
		if want := "project " + project + " unchanged\n"; got != want {
			t.Errorf("an unchanged apply printed:\n%s\nwant %q", got, want)
		}
	}

	// A new warning appears once, and a dry run lists all.
	s.sh("echo 'x-skien: {}' >>wiki/compose.yaml")
	if got := s.run(0, "cd wiki && skein apply", "did you mean x-skein?"); strings.Count(got, "\n") != 2 {
		t.Errorf("an apply with one new warning printed:\n%s", got)
	}
	if got := s.run(0, "cd wiki && skein apply"); strings.Count(got, "\n") != 1 {
		t.Errorf("the next apply printed:\n%s", got)
	}
	s.run(0, "cd wiki && skein apply --dry-run", "did you mean x-skein?")

	// On a terminal, the CLI wraps long lines.
	status, code := s.start(fmt.Sprintf("stty cols %d; NO_COLOR=1 skein status --check", screenColumns)).wait()
	rows := 1 // for the prompt
	for line := range strings.Lines(status) {
		rows += 1 + (len([]rune(strings.TrimRight(line, "\r\n")))-1)/screenColumns
	}
	if code != 0 || rows > screenRows {
		t.Errorf("the status has the exit code %d and takes %d rows, want 0 and at most %d", code, rows, screenRows)
	}
}
